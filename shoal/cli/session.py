"""Every command of `shoal` shares a session, which connects to the engine and resolves names."""

import importlib
import os
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING

import click

from cluster.api.consistency import CONFIRMED, parse
from cluster.errors import InvalidArgument, NotFound, Unavailable
from cluster.volumes.empty_volumes import FLAG
from shoal.cli.forms import flag, one
from shoal.cli.output import FORMATS, eprint, show_progress
from shoal.client.engine.endpoint import (
    Endpoint,
    choose,
    connect,
    on_a_node,
)
from shoal.client.engine.requests import Engine, Json, segment

if TYPE_CHECKING:
    from shoal.client.api import Client

ID_WIDTH = 12
ARGUMENTS = "shoal.arguments"
"""Under this key, click's `Context.meta` has the words that were typed after `shoal`."""
_Check = Callable[[str, Mapping[str, object], object], None]
_OF_THE_CLUSTER = frozenset(
    {
        *("audit", "certificate", "config", "cp", "deploy", "exec", "forward", "history", "ingress", "node"),
        *("plan", "quota", "rollback", "run", "secret", "service", "stack", "task", "top", "user"),
        *("cluster backup", "cluster finalize", "swarm ca", "swarm join-token", "swarm unlock-key"),
        *("swarm update", "volume acknowledge", "volume export", "volume failover", "volume import"),
        *("volume inspect", "volume ls", "volume repair", "volume resize"),
        *("volume verify", "restore set-aside", "cancel", "releases", "compose", "env", "status"),
        *("maintenance", "canary", "notify"),
        *("backup cancel", "backup check", "backup now", "backup rm", "backup status"),
    }
)
"""Any manager may answer these commands. Every other one is about the node that the user has named."""


@dataclass
class ProjectChoice:
    """These flags say which project a command is about."""

    environment: str = field(default_factory=lambda: os.environ.get("SHOAL_ENVIRONMENT", "").strip())
    name: str | None = None
    files: tuple[str, ...] = ()
    profiles: tuple[str, ...] = ()
    env_files: tuple[str, ...] = ()
    checked: str = ""
    """This stack has been found to be the project's."""
    deploying: bool = False
    """The command is `shoal deploy`, which checks by itself whether it may take the stack over."""
    former_name: str = ""
    """A dry run uses this name for the project, which `--take-over` would write into its file."""
    services: tuple[str, ...] = ()
    """The command names these services, which activates their profiles."""


@dataclass
class Session:
    """A session holds the global options, which come before the command's name."""

    host: str | None = None
    tls_verify: bool = False
    tls_folder: Path | None = None
    tls_ca: Path | None = None
    tls_cert: Path | None = None
    tls_key: Path | None = None
    stale: bool = False
    planning: bool = False
    """Commands that change services only say what that would do (`shoal plan service`)."""
    allow_empty_volumes: bool = False
    """A change goes on although a service would start on an empty volume in place of its data."""
    context: str | None = None
    """This is the name of a Docker context."""
    _names: dict[str, str] = field(default_factory=dict)
    project: ProjectChoice = field(default_factory=ProjectChoice)
    prompts: bool = True
    """ssh may ask for a password, or about a host's key."""
    timeout_seconds: float = 60.0
    """The engine has this long for each answer."""

    @cached_property
    def endpoint(self) -> Endpoint:
        """Return where the engine is. Raises InvalidArgument."""
        host, context = self.host, self.context
        if self.project.environment:
            host, context = importlib.import_module("shoal.commands.here").cluster_of(self)
        return choose(host, context, os.environ, node=on_a_node())

    @cached_property
    def engine(self) -> Engine:
        """Return the engine that the flags or the environment name, or another manager while that is away.

        Raises:
            InvalidArgument: the address or the TLS files can't be used.
        """
        show_progress()
        engine = connect(
            self.endpoint,
            on_warning=eprint,
            tls=self.tls_verify,
            folder=self.tls_folder,
            ca=self.tls_ca,
            cert=self.tls_cert,
            key=self.tls_key,
            any_manager=not self.stale and _is_about_the_cluster(),
            stale=self.stale,
            prompts=self.prompts,
            timeout=self.timeout_seconds,
        )
        engine.check_write = self._check_write
        return engine

    def _check_write(self, path: str, query: Mapping[str, object], body: object) -> None:
        if self.project.environment:
            self._guard(path, query, body)

    @cached_property
    def _guard(self) -> _Check:
        guard: _Check = importlib.import_module("shoal.commands.boundary.guard").Guard(self)
        return guard

    @cached_property
    def client(self) -> "Client":
        """Return the Python client, on this session's engine."""
        from shoal.client.api import Client

        return Client(engine=self.engine)

    def print_staleness(self) -> None:
        """Print how stale the answers were, if any read was not confirmed by the leader."""
        if not self.stale or "engine" not in vars(self):
            return
        reads = [parse(label) for label in self.engine.labels]
        unconfirmed = [fields for word, fields in reads if word != CONFIRMED]
        if not unconfirmed:
            return
        ages = [fields.get("age", "unknown") for fields in unconfirmed]
        age = "unknown" if "unknown" in ages else f"{max(float(age.rstrip('s')) for age in ages):.3f} s"
        lost = any(fields.get("leader") == "none" for fields in unconfirmed)
        remark = f"not confirmed by the leader; age at most: {age}"
        eprint(remark + ("; this manager knows of no leader at present" if lost else ""))

    def service(self, name: str) -> Json:
        """Return the service of that name or id (or its unambiguous beginning).

        Raises:
            EngineError: there is none.
        """
        return dict(self.engine.get(f"/services/{segment(name, 'service')}"))

    def node_id(self, name: str) -> str:
        """Return the id of the node that a user means; `self` is the engine's own.

        Raises:
            NotFound: there is none.
            ShoalError: several bear the name.
        """
        if name == "self":
            own = str(self.engine.get("/info").get("Swarm", {}).get("NodeID", ""))
            if self.engine.host != (named_host := self.endpoint.hosts[0]):
                raise Unavailable(f"`self` is the node at {named_host}, which is away: give the node's name")
            if not own:
                raise NotFound("this engine is in no cluster: run `shoal swarm init` or `shoal swarm join`")
            return own
        nodes = self.engine.get("/nodes")
        named = [n for n in nodes if n["Description"]["Hostname"] == name]
        matches = named or [n for n in nodes if n["ID"].startswith(name)]
        if not matches:
            raise NotFound(f"no node {name!r}: `shoal node ls` shows them")
        if len(named) > 1:
            with suppress(NotFound):
                self.engine.get(f"/nodes/{name}")  # the managers refuse that, and name the ids to use
        if len(matches) > 1:
            raise InvalidArgument(f"{name!r} means {len(matches)} nodes: use an id from `shoal node ls`")
        return str(matches[0]["ID"])

    def node_name(self, node: str) -> str:
        """Return the hostname of the node with that id; the id itself when it is gone."""
        if node not in self._names:
            for listed in self.engine.get("/nodes"):
                self._names[listed["ID"]] = listed["Description"]["Hostname"]
        return self._names.get(node, node)


def _is_about_the_cluster() -> bool:
    """Return whether any manager may answer the command that is running."""
    names: list[str] = []
    context = click.get_current_context(silent=True)
    while context is not None and context.parent is not None:
        names.insert(0, context.command.name or "")
        context = context.parent
    return any(" ".join(names[:length]) in _OF_THE_CLUSTER for length in (1, 2))


pass_session = click.make_pass_decorator(Session, ensure=True)


def _allow_empty_volumes(context: click.Context, _: click.Parameter, given: bool) -> None:
    context.ensure_object(Session).allow_empty_volumes = given


empty_volumes_option = flag(
    FLAG,
    "Go on although a service would start on an empty volume in place of its data",
    expose_value=False,
    callback=_allow_empty_volumes,
)


def _choose_environment(context: click.Context, _: click.Parameter, names: tuple[str, ...]) -> None:
    for given in names:
        if not given.strip():  # an unset variable of a script must not mean production
            raise click.BadParameter("the name is empty")
        if (first := context.meta.setdefault("shoal.environment", given)) != given:
            raise click.BadParameter(f"the command names two environments, {first} and {given}: give one")
        context.ensure_object(Session).project.environment = given


environment_option = one(
    "-e --environment",
    "The project's environment, such as staging (default SHOAL_ENVIRONMENT)",
    metavar="ENVIRONMENT",
    multiple=True,  # or click would silently take the last of two
    expose_value=False,
    callback=_choose_environment,
)


format_option = one(
    "--format form", "Output format", click.Choice(FORMATS), default="table", show_default=True
)
"""This adds `--format table|json` to a command that lists."""
