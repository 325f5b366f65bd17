"""`shoal compose exec`, `run` and `cp` are `shoal exec`, `run` and `cp` with Compose's names and flags."""

import os
import shlex
from collections.abc import Mapping
from pathlib import Path

import click

from cluster.errors import Conflict, InvalidArgument, NotFound
from cluster.extensions.depends_on import COMPLETED, depends_on
from shoal.cli.forms import Command, Count, flag, many, one, options
from shoal.cli.output import eprint, print_warnings
from shoal.cli.session import Session, pass_session
from shoal.client.engine.requests import Json
from shoal.commands.here import environment_option, load
from shoal.commands.project.advice import compose_line
from shoal.commands.project.deployed import Deployed
from shoal.commands.project.unsupported import no_dry_run, refused
from shoal.commands.service_names import services_of
from shoal.commands.stack_logs import replica_of
from shoal.commands.tasks.cp import Copy, copy
from shoal.commands.tasks.exec import check_no_environment, run_in_task, variables
from shoal.commands.tasks.run import run_one_off
from shoal.commands.tasks.terminal import has_terminal

_BEFORE_THE_SERVICE = {"allow_interspersed_args": False}
_IN_THE_FILE = "a one-off container uses its service's settings. Set this in the Compose file and deploy it"
_NO_TRAFFIC = "a one-off container receives no traffic. Use `shoal forward` to reach a port of a task"

_process_options = options(
    click.argument("service", metavar="SERVICE"),
    click.argument("command", metavar="[COMMAND…]", nargs=-1, type=click.UNPROCESSED),
    many("-e --env", "Set an environment variable: NAME=VALUE, or NAME to use your shell's value"),
    one("-u --user", "Run as this user: NAME or UID, with an optional :GROUP", default=""),
    one("-w --workdir", "Run in this directory", default=""),
    flag(
        "-T --no-tty --no-TTY no_tty",
        "Don't allocate a terminal (default: allocate one if input and output are terminals)",
    ),
    click.option("-t", "--tty/--without-tty", default=None, hidden=True),
    click.option("-i", "--interactive/--no-interactive", default=True, help="Pass input on (the default)."),
    refused(
        "-d --detach",
        "the command stops when the client exits. To run it in the background, use a job: `deploy.mode: "
        "replicated-job`",
    ),
    no_dry_run,
)


def _deployed(session: Session, key: str, *, for_one_off: bool = False) -> tuple[Json, str]:
    """Return a service of the project, and its stack. No other name or id counts here. Raises NotFound."""
    deployed = Deployed.of(session)
    if not deployed.chosen([key]):
        advice = _how_to_deploy(session, key, for_one_off=for_one_off)
        raise NotFound(f"service {key} is not deployed in {deployed.namespace.name}: {advice}")
    return dict(deployed.services[key]), deployed.namespace.name


def _how_to_deploy(session: Session, key: str, *, for_one_off: bool) -> str:
    """A service with a profile may seed or reset data, so for a one-off it must get no task of its own."""
    if not session.project.profiles and key not in load(session).inactive:
        return f"run `{compose_line(session, 'up')}`"
    up = ("--profile", "*", "up", "-d")
    if not for_one_off:
        return f"run `{compose_line(session, *up, key)}`"
    line = compose_line(session, *up, "--scale", f"{key}=0", key)
    return f"run `{line}` to deploy the service with no tasks. Then run this command again"


def _targets(session: Session, key: str, index: int, *, every: bool = False) -> dict[str, str]:
    """Return what the manager is to enter, with Compose's name of each: replica `index`, else `every` running
    task, else the service, of whose tasks the manager picks one."""
    service, _ = _deployed(session, key)
    name = service["Spec"]["Name"]
    if service.get("Stopped"):
        raise Conflict(f"service {key} is stopped: `{compose_line(session, 'start', key)}` starts it")
    if index:
        mode = service["Spec"]["Mode"]
        if mode.keys() & {"Global", "GlobalJob"}:
            raise InvalidArgument(
                f"{key} is global, so it has no --index: `shoal exec {name}.NODE` picks a node"
            )
        return {f"{name}.{index - ('ReplicatedJob' in mode)}": f"{key}-{index}"}
    wanted = {"service": [service["ID"]]}
    running = {
        task["ID"]: replica_of(session, key, service, task)
        for task in (session.engine.get("/tasks", filters=wanted) if every else ())
        if task["Status"]["State"] == "running" and task["DesiredState"] in ("running", "complete")
    }
    return dict(sorted(running.items(), key=lambda pair: pair[1])) or {name: key}


@click.command(name="exec", cls=Command, context_settings=_BEFORE_THE_SERVICE)
@_process_options
@one("--index", "Use this replica", Count(0), default=0)
@refused("--privileged", "a command has its task's privileges; `-u root` may be enough")
@pass_session
def execute(
    session: Session,
    service: str,
    command: tuple[str, ...],
    env: tuple[str, ...],
    user: str,
    workdir: str,
    no_tty: bool,
    tty: bool | None,
    interactive: bool,
    index: int,
) -> int:
    """Run COMMAND, or a shell, in a running task of SERVICE, and exit with its exit code."""
    check_no_environment(env)
    [target] = _targets(session, service, index)
    terminal = not no_tty and tty is not False and has_terminal()  # as in Compose, -t forces none
    return run_in_task(
        session, target, command, variables(env), user, workdir, terminal=terminal, stdin=interactive
    )


@click.command(cls=Command, context_settings=_BEFORE_THE_SERVICE)
@_process_options
@many("--env-from-file env_files", "A file of variables", click.Path(path_type=Path))
@one("--entrypoint", "Run this in place of the service's entrypoint; '' for none")
@flag("--no-deps", "Run even if the service's dependencies are not running")
@flag("--rm", "No effect: the container is always removed", expose_value=False)
@flag("-q --quiet --quiet-pull --quiet-build", "No effect: no progress is shown", expose_value=False)
@one("--index", "Use the volumes of this replica", Count(1), default=1)
@flag("--no-volumes", "Leave the service's named volumes out")
@refused(
    "--build --pull",
    "a one-off container uses the deployed image. Update the image with `shoal compose up SERVICE`",
)
@refused("--cap-add --cap-drop", _IN_THE_FILE)
@refused("-l --label", _IN_THE_FILE)
@refused("-v --volume", _IN_THE_FILE)
@refused("-p --publish", _NO_TRAFFIC)
@refused("-P --service-ports --use-aliases", _NO_TRAFFIC)
@refused("--name", "a one-off container is removed when it exits, and needs no name")
@refused("--remove-orphans", "`shoal compose up --remove-orphans` removes them")
@pass_session
def run(
    session: Session,
    service: str,
    command: tuple[str, ...],
    env: tuple[str, ...],
    user: str,
    workdir: str,
    no_tty: bool,
    tty: bool | None,
    interactive: bool,
    env_files: tuple[Path, ...],
    entrypoint: str | None,
    no_deps: bool,
    index: int,
    no_volumes: bool,
) -> int:
    """Run COMMAND once in a new container of SERVICE as it is deployed, and exit with its exit code.

    The dependencies of SERVICE must already be running. The container is removed afterwards.
    """
    if tty and no_tty:
        raise InvalidArgument("--tty cannot be used with --no-tty")
    check_no_environment(env)
    program, arguments = _program(entrypoint, command[1:] if command[:1] == ("--",) else command)
    given = _read_variables(env_files) | dict(each.split("=", 1) for each in variables(env))
    deployed, stack = _deployed(session, service, for_one_off=True)
    if not no_deps and (idle := ", ".join(idle_dependencies(service, services_of(session.engine, stack)))):
        raise Conflict(
            f"{service} depends on services that are not running: {idle}. Run "
            f"`{compose_line(session, 'up')}`, or add --no-deps"
        )
    request = {
        "Command": arguments,
        "Entrypoint": program,
        "Env": [f"{name}={value}" for name, value in given.items()],
        "User": user,
        "WorkingDir": workdir,
        "Slot": index,
        "NoVolumes": no_volumes,
    }
    terminal = not no_tty and has_terminal() if tty is None else tty
    return run_one_off(
        session.engine, deployed["Spec"]["Name"], request, terminal=terminal, stdin=interactive
    )


def _program(entrypoint: str | None, command: tuple[str, ...]) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return a one-off's entrypoint (none: the service's) and its arguments. Raises InvalidArgument."""
    if entrypoint is None:
        return (), command
    try:
        program = tuple(shlex.split(entrypoint))
    except ValueError as error:
        raise InvalidArgument(f"--entrypoint {entrypoint!r}: {str(error).lower()}") from error
    if not program and not command:
        raise InvalidArgument("an empty --entrypoint needs a command")
    return (program, command) if program else (command, ())


def _read_variables(files: tuple[Path, ...]) -> dict[str, str]:
    if not files:
        return {}
    from shoal.compose.project.variables import read_env
    from shoal.compose.syntax.node import Remarks

    read: dict[str, str] = {}
    remarks = Remarks()
    for path in files:
        read |= read_env(path, os.environ, remarks, read)
    print_warnings(*remarks.warnings)
    return read


def idle_dependencies(key: str, services: Mapping[str, Json]) -> list[str]:
    """Return the services that one needs running, also through others, and that have no running task."""
    idle, seen, waiting = [], {key}, [key]
    while waiting:
        for needed in depends_on(services[waiting.pop()]["Spec"].get("Labels") or {}):
            if needed.name in seen or not needed.required or needed.condition == COMPLETED:
                continue
            seen.add(needed.name)
            if (service := services.get(needed.name)) is None:
                idle.append(needed.name)
            elif not service["Spec"]["Mode"].keys() & {"ReplicatedJob", "GlobalJob"}:
                waiting.append(needed.name)
                if not service["ServiceStatus"]["RunningTasks"]:
                    idle.append(needed.name)
    return sorted(idle)


@click.command(cls=Command)
@click.argument("source")
@click.argument("destination")
@flag("-a --archive", "Keep the files' owners and groups")
@flag("-L --follow-link", "If SOURCE is a symbolic link, copy what it points to")
@one("--index", "Use this replica", Count(0), default=0)
@refused("--all", "one-off containers are skipped. Use `shoal cp` to copy to a task by its id")
@environment_option
@no_dry_run
@pass_session
def cp(session: Session, source: str, destination: str, archive: bool, follow_link: bool, index: int) -> None:
    """Copy files into all running replicas of a service, or out of one.

    One of SOURCE and DESTINATION is SERVICE:PATH. The other is a local path, or - for a tar on standard input
    or output.
    """
    wanted = Copy.parse(source, destination)
    upload = not wanted.download
    targets = _targets(session, wanted.target, index, every=upload)
    if wanted.source == "-" and len(targets) > 1:
        raise InvalidArgument(
            f"{wanted.target} has {len(targets)} replicas, but standard input can be copied to only one: "
            "add --index"
        )
    for target, replica in targets.items():
        copy(session, wanted._replace(target=target), archive=archive, follow_link=follow_link)
        if wanted.download:
            eprint(f"{replica} Copied {replica}:{wanted.source} to {wanted.destination}")
        else:
            eprint(f"{replica} Copied {wanted.source} to {replica}:{wanted.destination}")
