"""Every command learns here which project, environment and stack it is about."""

import os
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from cluster.errors import Conflict, InvalidArgument
from shoal.cli.forms import many, one, options
from shoal.cli.session import Session, environment_option
from shoal.client.stacks.namespace import Namespace

if TYPE_CHECKING:
    from cluster.api.stacks.checkout import Checkout, NameSource, Purpose
    from shoal.compose.project.environments import Environment
    from shoal.compose.project.loading import Project


class NoEnvironment(InvalidArgument):
    """The project's files ask for an environment, and none is named."""

    def __init__(self, message: str, choices: list[str]) -> None:
        super().__init__(message)
        self.choices = choices


def _choose(context: click.Context, parameter: click.Parameter, given: Any) -> None:
    if given:
        setattr(context.ensure_object(Session).project, parameter.name or "", given)


_STORED: dict[str, Any] = {"expose_value": False, "callback": _choose}
stack_option = one(
    "-p --project-name name",
    "The stack's name (default: the file's, or its folder's)",
    metavar="STACK",
    **_STORED,
)
project_options = options(
    environment_option,
    many("-f --file files", "A Compose file", **_STORED),
    stack_option,
    many("--profile profiles", "Also take this profile, * for all", **_STORED),
    many("--env-file env_files", "Variables for ${…} in the files, in place of .env", **_STORED),
)


def environment(session: Session) -> "Environment | None":
    """Return the environment that the user has named. Raises InvalidArgument if other flags contradict it."""
    chosen = session.project
    if not chosen.environment:
        return None
    from shoal.compose.project.environments import Environments

    named = Environments(Path.cwd(), chosen.files, _environ(session)).get(chosen.environment)
    if chosen.name and chosen.name != named.stack:
        raise InvalidArgument(
            f"environment {named.name} is stack {named.stack}, not {chosen.name}. To name the project, "
            "write `name:` in its file, or set COMPOSE_PROJECT_NAME"
        )
    if chosen.env_files:
        raise InvalidArgument(
            f"environment {named.name} has its own values, so leave out --env-file: they are in "
            f".env.{named.name}, or in the cluster by `shoal env set`"
        )
    return named


def stack_name(session: Session, *, patterns: bool = False) -> str:
    """Return the stack of the folder's project. With `patterns`, `-e 'pr-*'` gives the name under which its
    values are kept. Raises InvalidArgument outside a project, and where the name is in doubt; Conflict if
    the stack of that name is another project's."""
    stack = own_name(session, patterns=patterns)
    if not session.project.name and session.project.checked != stack:
        from cluster.api.stacks.checkout import Purpose

        check_owner(session, stack, Purpose.USE, lambda checkout: with_services(session, checkout))
        session.project.checked = stack
    return stack


def own_name(session: Session, *, patterns: bool = False) -> str:
    """Return the name as `stack_name` does, without asking the cluster."""
    chosen = session.project
    if named := environment(session):
        if not patterns:
            _check_single(named)
        return named.stack
    if chosen.name:
        return Namespace(chosen.name).name
    from shoal.compose.project import stack_name as names

    _check_declared(session)
    return Namespace(names.stack_name(Path.cwd(), _environ(session), chosen.files, chosen.env_files)).name


def load(session: Session, *, safe: bool = False) -> "Project":
    """Load the folder's project with its environment's files and values. Raises ShoalError."""
    from cluster.api.stacks.checkout import Purpose
    from shoal.client.stacks import deployments, variables
    from shoal.compose.project.loading import load_project
    from shoal.deploy.implied import base_domain, implied_file
    from shoal.deploy.inputs import last_specs

    chosen = session.project
    if named := environment(session):
        _check_single(named)
    else:
        _check_declared(session)

    def kept(stack: str) -> dict[str, str]:
        shared = variables.read(session.engine, named.shared)[0] if named and named.shared else {}
        values = shared | variables.read(session.engine, stack)[0]
        if values and not (chosen.name or chosen.deploying or chosen.checked == stack):
            check_owner(session, stack, Purpose.READ_VALUES)
        if named and not (
            named.declared or named.is_production or named.override or named.env_files or values
        ):
            releases = deployments.releases(session.engine, stack)
            if not (releases and releases.exists):
                raise InvalidArgument(
                    f"there is no environment {named.name} yet. Create it with the file .env.{named.name} "
                    f"or compose.{named.name}.yaml, or with `shoal env set -e {named.name} NAME=VALUE`"
                )
        return values

    return load_project(
        Path.cwd(),
        chosen.files,
        name=chosen.name,
        profiles=chosen.profiles,
        env_files=chosen.env_files,
        environ=_environ(session),
        safe=safe,
        environment=named,
        kept=kept,
        imply=lambda dockerfile, stack: implied_file(session.engine, dockerfile, stack),
        deployed=lambda stack: last_specs(session.engine, stack),
        domain=lambda stack: base_domain(session.engine, stack),
        named=chosen.services,
    )


def folder(session: Session) -> Path:
    """Return the project's folder; outside a project, the current one."""
    from shoal.compose.project.discovery import discover
    from shoal.compose.project.stack_name import readable_variables
    from shoal.compose.syntax.node import Remarks

    try:
        return discover(
            Path.cwd(), session.project.files, (), _environ(session), Remarks(), readable_variables
        ).folder
    except InvalidArgument:
        return Path.cwd()


def name_source(session: Session) -> "NameSource":
    """Return what gives the stack its name. Raises InvalidArgument."""
    from cluster.api.stacks.checkout import NameSource
    from shoal.compose.project.discovery import PROJECT_NAME, discover
    from shoal.compose.project.stack_name import documents, readable_variables
    from shoal.compose.syntax.node import Remarks

    chosen, named = session.project, environment(session)
    if chosen.name or (named and named.stack not in (named.project, f"{named.project}-{named.name}")):
        return NameSource.USER
    discovered = discover(
        Path.cwd(), chosen.files, chosen.env_files, _environ(session), Remarks(), readable_variables
    )
    if discovered.variables.get(PROJECT_NAME):
        return NameSource.USER
    is_named = any("name" in root.items for path in discovered.files for root in documents(path))
    return NameSource.FILE if is_named else NameSource.FOLDER


def check_owner(
    session: Session,
    stack: str,
    purpose: "Purpose",
    completed: "Callable[[Checkout], Checkout]" = lambda checkout: checkout,
) -> None:
    """Raise Conflict or NoEnvironment if the managers object to this folder's acting on a stack.

    `completed` adds the facts that they need if the folder's marks leave a doubt.
    """
    from shoal.deploy.checkout import ownership

    place = folder(session)
    checkout = ownership.checkout_of(place, stack, environment(session))
    _, verdict = ownership.judged(session.engine, stack, place, checkout, purpose, completed)
    if verdict.needs_environment:
        raise NoEnvironment(verdict.objections[0], ["NAME"])  # the objection has the name
    ownership.check(verdict)


def cluster_of(session: Session) -> tuple[str | None, str | None]:
    """Return the host and the context that count, given the session's environment. Raises InvalidArgument."""
    named = environment(session)
    if named is None or not (named.host or named.context):
        return session.host, session.context
    own = named.host or None, named.context or None
    if (session.host or session.context) and (session.host, session.context) != own:
        raise InvalidArgument(
            f"environment {named.name} is at {named.host or named.context}: leave out --host and --context"
        )
    from shoal.cli.advised import note_cluster

    note_cluster(*own)
    return own


def with_services(session: Session, checkout: "Checkout") -> "Checkout":
    """Return a checkout with the project's services, if its files can be loaded."""
    from msgspec.structs import replace

    from shoal.client.engine.errors import Denied
    from shoal.compose.project.merged import images_of

    try:
        project = load(session)
        return replace(checkout, services=images_of(project), named=project.has_name)
    except (InvalidArgument, Denied):  # broken files, or values that a viewer may not read, hinder nobody
        return checkout


def _environ(session: Session) -> Mapping[str, str]:
    from shoal.compose.project.discovery import PROJECT_NAME

    name = session.project.former_name
    return {**os.environ, PROJECT_NAME: name} if name else os.environ


def _check_single(named: "Environment") -> None:
    if named.name.endswith("*"):
        raise InvalidArgument(
            f"{named.name} is a pattern, not a single environment: specify one, such as {named.name[:-1]}12"
        )


def _check_declared(session: Session) -> None:
    """Raise if the files declare the environment that a command without one would act on."""
    from shoal.compose.project.environments import PRODUCTION, Environments

    chosen = session.project
    try:
        declared = Environments(Path.cwd(), chosen.files, _environ(session)).declared
    except InvalidArgument:
        return  # what reads the files says more
    if not chosen.name and declared.keys() & PRODUCTION:
        raise NoEnvironment(
            f"specify one of these environments with -e or SHOAL_ENVIRONMENT: {', '.join(declared)}",
            [name for name in declared if not name.endswith("*")],
        )
    for name in (Path(each).name.removeprefix(".env.") for each in chosen.env_files):
        if name in declared or f"{name}-*" in declared:
            raise Conflict(f".env.{name} has the values of an environment: name that with -e instead")
