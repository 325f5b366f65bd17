"""`shoal compose exec`, `run` and `cp` are `shoal exec`, `run` and `cp` with Compose's names and flags."""

import os
import shlex
import time
from collections.abc import Mapping
from contextlib import nullcontext
from pathlib import Path

import click

from cluster.errors import Conflict, InvalidArgument, NotFound
from cluster.extensions.depends_on import COMPLETED, depends_on
from shoal.cli.forms import Command, Count, flag, many, one, options
from shoal.cli.output import eprint, print_warnings
from shoal.cli.session import Session, environment_option, pass_session
from shoal.client.engine.requests import Json
from shoal.commands.compose_advice import compose_line
from shoal.commands.here import load
from shoal.commands.project.deployed import Deployed
from shoal.commands.project.fetch import tell_written
from shoal.commands.project.preparing import PULLS, Asked, prepare_run, pull_option
from shoal.commands.project.unsupported import no_dry_run, refused
from shoal.commands.service_names import services_of
from shoal.commands.stack_logs import replica_of
from shoal.commands.tasks.cp import Copy, copy
from shoal.commands.tasks.exec import check_no_environment, run_in_task, variables
from shoal.commands.tasks.idle_task import has_running_task, idle_task
from shoal.commands.tasks.run import run_one_off
from shoal.commands.tasks.terminal import has_terminal
from shoal.stack.secret_commands import commands_option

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


def _deployed(deployed: Deployed, key: str, *, for_one_off: bool = False) -> Json:
    """Return a service of the project. No other name or id counts here. Raises NotFound."""
    if not deployed.chosen([key]):
        advice = _how_to_deploy(deployed.session, key, for_one_off=for_one_off)
        raise NotFound(f"service {key} is not deployed in {deployed.namespace.name}: {advice}")
    return dict(deployed.services[key])


def _how_to_deploy(session: Session, key: str, *, for_one_off: bool) -> str:
    """A service with a profile may seed or reset data, so for a one-off it must get no task of its own."""
    session.project.services = ()
    if not session.project.profiles and key not in load(session).inactive:
        return f"run `{compose_line(session, 'up')}`"
    up = ("--profile", "*", "up", "-d")
    if not for_one_off:
        return f"run `{compose_line(session, *up, key)}`"
    line = compose_line(session, *up, "--scale", f"{key}=0", key)
    return f"run `{line}` to deploy the service with no tasks. Then run this command again"


def _targets(session: Session, key: str, service: Json, index: int, *, every: bool = False) -> dict[str, str]:
    """Return what the manager is to enter, with Compose's name of each: replica `index`, else `every` running
    task, else the service, of whose tasks the manager picks one."""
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
    deployed = _deployed(Deployed.of(session), service)
    [target] = _targets(session, service, deployed, index)
    terminal = not no_tty and tty is not False and has_terminal()  # as in Compose, -t forces none
    began = time.monotonic()
    code = run_in_task(
        session, target, command, variables(env), user, workdir, terminal=terminal, stdin=interactive
    )
    tell_written(session, service, deployed, began, target=target)
    return code


@click.command(cls=Command, context_settings=_BEFORE_THE_SERVICE)
@_process_options
@many("--env-from-file env_files", "A file of variables", click.Path(path_type=Path))
@one("--entrypoint", "Run this in place of the service's entrypoint; '' for none")
@flag("--no-deps", "Don't start the services that SERVICE depends on")
@flag("-y --yes", "Don't ask before creating SERVICE or starting its dependencies")
@flag("--build", "Use the image that the files give, even if the service is running another")
@pull_option
@commands_option
@flag("--rm", "No effect: the container is always removed", expose_value=False)
@flag("-q --quiet --quiet-pull --quiet-build", "No effect: no progress is shown", expose_value=False)
@one("--index", "Use the volumes of this replica", Count(1), default=1)
@flag("--no-volumes", "Leave the service's named volumes out")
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
    yes: bool,
    build: bool,
    pull: str,
    allow_commands: bool,
) -> int:
    """Run COMMAND once in a new container of SERVICE, and exit with its exit code.

    A service that is new or stopped is first built and written from the files, without being started, and
    its dependencies are started. A service that is running keeps its deployed settings, and a warning says
    if the files differ. The container is removed afterwards.
    """
    if tty and no_tty:
        raise InvalidArgument("--tty cannot be used with --no-tty")
    check_no_environment(env)
    program, arguments = _program(entrypoint, command[1:] if command[:1] == ("--",) else command)
    given = _read_variables(env_files) | dict(each.split("=", 1) for each in variables(env))
    asked = Asked(
        no_deps=no_deps,
        yes=yes,
        resolve=PULLS[pull],
        allow_commands=allow_commands,
        new_image=build or pull == "always",
    )
    prepared = prepare_run(Deployed.of(session), service, asked)
    if prepared.code:
        return prepared.code
    project = Deployed.of(session)
    deployed, stack = _deployed(project, service, for_one_off=True), project.namespace.name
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
        **({"Image": prepared.image} if prepared.image else {}),
    }
    terminal = not no_tty and has_terminal() if tty is None else tty
    began = time.monotonic()
    code = run_one_off(
        session.engine, deployed["Spec"]["Name"], request, terminal=terminal, stdin=interactive
    )
    if not no_volumes:
        tell_written(session, service, deployed, began, slot=index)
    return code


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
    or output. Of a service that is stopped or has no running task, only the volumes can be reached.
    """
    wanted = Copy.parse(source, destination)
    upload = not wanted.download
    key, service = wanted.target, _deployed(Deployed.of(session), wanted.target)
    slots: dict[str, int] = {}
    if has_running_task(session.engine, service):
        targets = _targets(session, key, service, index, every=upload)
    else:
        count = max(service["Spec"]["Mode"].get("Replicated", {}).get("Replicas", 1), 1) if upload else 1
        slots = {f"{key}-{slot}": slot for slot in ([index] if index else range(1, count + 1))}
        targets = {replica: replica for replica in slots}
    if wanted.source == "-" and len(targets) > 1:
        raise InvalidArgument(
            f"{wanted.target} has {len(targets)} replicas, but standard input can be copied to only one: "
            "add --index"
        )
    for target, replica in targets.items():
        with idle_task(session.engine, service, slots[replica]) if slots else nullcontext(target) as task:
            copy(session, wanted._replace(target=task), archive=archive, follow_link=follow_link)
        if wanted.download:
            eprint(f"{replica} Copied {replica}:{wanted.source} to {wanted.destination}")
        else:
            eprint(f"{replica} Copied {wanted.source} to {replica}:{wanted.destination}")
