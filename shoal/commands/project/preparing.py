"""`shoal compose create` and `run` write services from the files without starting them.

Both make a partial deployment, in which those services are stopped. So the builds, the plan and the guards
are those of `shoal deploy`. Neither command changes or stops a service that is running.
"""

import os
from collections.abc import Collection, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import click

from cluster.api.deployments import Releases
from cluster.errors import Conflict, InvalidArgument, ShoalError
from shoal.cli.forms import Command, flag, many, one
from shoal.cli.output import eprint, print_warnings
from shoal.cli.seconds import wait_option
from shoal.cli.session import Session, pass_session
from shoal.cli.signals import exit_on_signals
from shoal.client.engine.errors import Denied
from shoal.client.observing import list_tasks
from shoal.client.stacks import deployments
from shoal.commands import here
from shoal.commands.bound_files.changed_files import changed_files
from shoal.commands.compose_advice import compose_line
from shoal.commands.project.deployed import Deployed
from shoal.commands.project.unsupported import refused
from shoal.commands.stacks.deploy import deploy
from shoal.compose.project.building import UNBUILT
from shoal.compose.project.loading import Project
from shoal.deploy.following import print_failure
from shoal.deploy.preparation import Choices
from shoal.deploy.releasing import Releasing, is_safe
from shoal.deploy.result import Result
from shoal.deploy.selection import replica_counts
from shoal.stack.images import ALWAYS, CHANGED, NEVER

PULLS = {"always": ALWAYS, "missing": CHANGED, "policy": CHANGED, "never": NEVER}
pull_option = one(
    "--pull", "When to check the registry for a newer image", click.Choice(list(PULLS)), default="policy"
)
_NOT_FOR_CREATE = ("detach", "timeout", "resolve", "as_json", "force_recreate", "prune", "upgrade_database")
_NOT_FOR_ONE_OFFS = ("restarts", "deploy.replicas", "deploy.update_config", "healthcheck", "ports")
_ONLY_CHANGES = "a service is written only if it is new, or is stopped and has changed"


@click.command(cls=Command, params=[each for each in deploy.params if each.name not in _NOT_FOR_CREATE])
@wait_option("--wait-timeout timeout", "How long to wait for the images", "10m")
@flag("--build", "Build the images, as this command always does", expose_value=False)
@pull_option
@flag("--quiet-pull", "No effect: pull progress is never printed", expose_value=False)
@many("--scale", "Create a service with this number of replicas", metavar="SERVICE=REPLICAS")
@refused("--force-recreate --no-recreate", _ONLY_CHANGES)
@refused("--no-build", "unchanged images are not built again")
@refused("--remove-orphans", "`shoal compose up --remove-orphans` removes them")
@pass_session
def create(session: Session, /, pull: str, scale: tuple[str, ...], **chosen: Any) -> int:
    """Build the project and create its services, or these with their dependencies, without starting them.

    Stopped services are updated from the files. Running services stay as they are.
    """
    return create_services(session, resolve=PULLS[pull], scale=replica_counts(scale), **chosen)


def create_services(session: Session, /, services: Sequence[str], **chosen: Any) -> int:
    """Write services without starting them, and return the exit code. `chosen` are `shoal deploy`'s."""
    if chosen.get("prune") or chosen.get("force_recreate"):
        raise InvalidArgument("--no-start cannot be used with --remove-orphans or --force-recreate")
    session.project.services, session.project.deploying = tuple(services), True
    project, no_deps = here.load(session), chosen.pop("no_deps", False)
    deployed = Deployed.named(session, project.name)
    names = list(services) if no_deps and services else _with_dependencies(project, services)
    if running := [name for name in names if not _is_at_rest(deployed, name)]:
        eprint(f"Not stopped, and left as deployed: {', '.join(running)}")
    if not (names := [name for name in names if name not in running]):
        return 0
    assert deploy.callback is not None
    chosen |= {"prune": False, "force_recreate": False, "no_deps": True, "no_start": frozenset(names)}
    code: int = deploy.callback(services=tuple(names), asks_scripts=False, **chosen)
    if not (code or chosen["dry_run"]):
        eprint(f"Not started: {', '.join(names)}. `{compose_line(session, 'up', '-d')}` starts the project.")
    return code


@dataclass(frozen=True)
class Asked:
    """These flags of `shoal compose run` are about the preparation."""

    no_deps: bool
    yes: bool
    resolve: str
    allow_commands: bool
    new_image: bool
    """The command must get a newly built or pulled image, even if the service runs another."""


class Prepared(NamedTuple):
    """`code` is the exit code of a deployment that has failed. An `image` replaces the deployed one."""

    code: int = 0
    image: str = ""


def prepare_run(deployed: Deployed, key: str, asked: Asked) -> Prepared:
    """Bring a service in line with the files for a one-off, and start its dependencies. Raises ShoalError.

    A deployed service is run even by a user who may not deploy. Mistakes in the files do not hinder the
    command of a running service either, unless the user has asked for the files' image.
    """
    session, image = deployed.session, ""
    if key in deployed.services and not (asked.new_image or _has_files(session)):
        return Prepared()
    releases = deployments.releases(session.engine, deployed.namespace.name)
    session.project.services = (key,)
    is_written = _is_at_rest(deployed, key)
    may_do_without = key in deployed.services and not asked.new_image
    try:
        project = here.load(session)
        project = here.load(session, safe=True) if is_safe(project, releases, whole=False) else project
        if key not in project.service_keys or not (is_written or key in deployed.services):
            return Prepared()  # the service is an orphan, or the caller says that it is missing
        if not is_written:
            image = _compare(deployed, project, releases, key, asked)
    except ShoalError as error:
        if not may_do_without or (is_written and not isinstance(error, Denied)):
            raise
        _warn_of_doubt(key, error)
        return Prepared()
    needed = () if asked.no_deps else _with_dependencies(project, [key])
    names = [name for name in needed if name != key and _is_at_rest(deployed, name)]
    try:
        return Prepared(_deploy(session, project, releases, asked, names, [key] if is_written else []), image)
    except Denied as error:
        if not may_do_without:
            raise
        _warn_of_doubt(key, error)
        return Prepared()


def without_tools(deployed: Deployed, names: Sequence[str]) -> list[str]:
    """Return the services but those of inactive profiles that have never had a task.

    `run` has created such a service for one command. It may seed or reset data, so it must not start with
    the others.
    """
    stopped = {name: deployed.services[name]["ID"] for name in names if _is_at_rest(deployed, name)}
    tasks = list_tasks(deployed.session.engine, {"service": list(stopped.values())}) if stopped else ()
    had_tasks = {task["ServiceID"] for task in tasks}
    unstarted = {name for name, id in stopped.items() if id not in had_tasks}
    if unstarted and _has_files(deployed.session):
        unstarted &= set(here.load(deployed.session).inactive)
    elif unstarted:
        eprint(f"Left out, because they have never been started: {', '.join(sorted(unstarted))}")
    return [name for name in names if name not in unstarted]


def _is_at_rest(deployed: Deployed, name: str) -> bool:
    """Return whether a service is stopped, or is not deployed at all."""
    return name not in deployed.services or deployed.services[name].get("Stopped", False)


def _has_files(session: Session) -> bool:
    """Return False if the user has only named a stack with -p, outside any project."""
    from shoal.compose.project.discovery import discover
    from shoal.compose.project.stack_name import readable_variables
    from shoal.compose.syntax.node import Remarks

    try:
        discover(Path.cwd(), session.project.files, (), os.environ, Remarks(), readable_variables)
    except InvalidArgument:
        return False
    return True


def _with_dependencies(project: Project, names: Collection[str]) -> list[str]:
    """Return these services of the files and all that they need; without names, all services."""
    services = {each.name: each for each in project.stack(dict.fromkeys(project.builds, UNBUILT)).services}
    closed = list(names or services)
    for name in closed:  # it grows meanwhile
        needed = services[name].depends_on if name in services else ()
        closed += [each for each in needed if each in services and each not in closed]
    return closed


def _releasing(
    session: Session,
    project: Project,
    releases: Releases,
    result: Result,
    asked: Asked,
    started: Sequence[str],
    unstarted: Sequence[str],
) -> Releasing:
    """Return a deployment that prints to standard error: standard output belongs to the command."""
    choices = Choices(
        yes=asked.yes,
        dry_run=False,
        prune=False,
        take_over=False,
        allow_commands=asked.allow_commands,
        allow_empty_volumes=False,
        resolve=asked.resolve,
        timeout=0,
        services=(*started, *unstarted),
        no_deps=asked.no_deps,
        no_start=frozenset(unstarted),
        only_changes=True,
        asks_scripts=False,
        name_source=here.name_source(session),
    )
    check = partial(changed_files, session)
    return Releasing(session.engine, project, choices, result, eprint, print_warnings, releases, check)


def _deploy(
    session: Session,
    project: Project,
    releases: Releases,
    asked: Asked,
    started: Sequence[str],
    unstarted: Sequence[str],
) -> int:
    if not (started or unstarted):
        return 0
    result = Result(stack=project.name)
    try:
        with exit_on_signals():
            _releasing(session, project, releases, result, asked, started, unstarted).deploy()
    except ShoalError as error:
        if flags := [each for each in error.overrides if each != "--allow-commands"]:  # `run` lacks them
            line = compose_line(session, "create", *flags, *started, *unstarted)
            raise Conflict(f"{error}. Run `{line}`, and then repeat this command") from error
        raise
    if code := result.status.exit_code:
        print_failure(result)
        eprint("The command was not run.")
    return code


def _compare(deployed: Deployed, project: Project, releases: Releases, key: str, asked: Asked) -> str:
    """Warn of the changes in the files that a running service's one-off does not get.

    Returns the files' image if it is not the deployed one; otherwise "". As under Compose, an image that the
    project builds is new only if the user has asked for that.
    """
    session, name = deployed.session, deployed.namespace.scope(key)
    preview = _releasing(
        session, project, releases, Result(), replace(asked, no_deps=False), [key], []
    ).preview()
    steps = [step for step in preview.steps if (step.kind, step.name) == ("service", name)]
    changed = dict.fromkeys(change.field for step in steps for change in step.changes)
    fields = [field for field in changed if not field.startswith(_NOT_FOR_ONE_OFFS)]
    follows_files = asked.new_image or key not in project.builds
    image = steps[-1].image if follows_files and "image" in fields else ""
    if stale := [field for field in fields if not (image and field == "image")]:
        way = (
            "add --build"
            if stale == ["image"]
            else f"deploy them with `{compose_line(session, 'up', '-d', key)}`, or stop the service first "
            f"with `{compose_line(session, 'stop', key)}`"
        )
        print_warnings(
            f"this command gets the deployed {', '.join(stale)} of service {key}, although the files have "
            f"changed. To use the files, {way}"
        )
    return image


def _warn_of_doubt(key: str, error: ShoalError) -> None:
    cause = str(error).partition("\n")[0]
    print_warnings(
        f"this command runs with the deployed settings of service {key}, which could not be compared with "
        f"the files: {cause}"
    )
