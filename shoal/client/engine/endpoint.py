"""Decides which engine the command or a `Client` talks to, by flags, variables or contexts, and connects."""

import os
import re
from collections.abc import Callable, Mapping
from contextlib import suppress
from enum import Enum, auto
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from cluster.errors import InvalidArgument
from shoal.client.engine.credentials import Credentials
from shoal.client.engine.requests import Engine
from shoal.client.engine.transport import DEFAULT_HOST

if TYPE_CHECKING:
    from shoal.client.engine.tls import TLSFiles

_OF_A_NODE = ("/run/shoald.pid", "/opt/shoal/current", "/var/lib/shoal")
"""One of these is there on a node, also while its daemon is down."""
_LOCAL = ("unix:", "npipe:")
_DEFAULT_CONTEXT = "default"


class Source(Enum):
    """A source says how an endpoint was chosen."""

    NAMED = auto()
    SAVED = auto()
    """`shoal node add` has saved it."""
    LOCAL = auto()
    """Nothing names an engine on another machine."""


class Endpoint(NamedTuple):
    """An endpoint has an engine's addresses in the order to try, and what to tell the user of the choice."""

    hosts: tuple[str, ...]
    source: Source = Source.NAMED
    tls: "TLSFiles | None" = None
    """These are a context's own files."""
    remark: str = ""


def on_a_node() -> bool:
    """Return whether this machine has Shoal's daemon."""
    return any(os.path.exists(path) for path in _OF_A_NODE)


def docker_folder(environ: Mapping[str, str] = os.environ) -> Path:
    """Return the folder of the docker command's configuration."""
    return Path(environ.get("DOCKER_CONFIG") or Path.home() / ".docker")


def certificates_folder(environ: Mapping[str, str] = os.environ) -> Path:
    """Return the usual folder of TLS files: `~/.docker` if it has any; else docker's."""
    home = Path.home() / ".docker"
    return home if any(home.glob("*.pem")) else docker_folder(environ)


def choose(host: str | None, context: str | None, environ: Mapping[str, str], *, node: bool) -> Endpoint:
    """Return the endpoint for the flags `--host` and `--context`, in docker's order of precedence.

    One thing differs: a `node` does not follow Docker's current context, so that its operator's commands
    and scripts can't go to another cluster unnoticed.

    Raises:
        InvalidArgument: the flags conflict, or a context is unknown or can't be read.
    """
    if host and context:
        raise InvalidArgument("--host and --context both name an engine: give one of them")
    if context:
        return _of_context(context, environ)
    if hosts := host or environ.get("SHOAL_HOST") or environ.get("DOCKER_HOST"):
        return Endpoint(tuple(re.split(r"\s*,\s*(?=\w+://)", hosts.strip().rstrip(", "))))
    if name := environ.get("DOCKER_CONTEXT"):
        named = _of_context(name, environ)
        elsewhere = (node or _has_socket()) and named.hosts != (DEFAULT_HOST,)
        return named._replace(remark=f"Using {named.hosts[0]}, as DOCKER_CONTEXT says" if elsewhere else "")
    return _on_a_node(environ) if node else _on_a_client(environ)


def tls_is_asked_for() -> bool:
    """Return whether DOCKER_TLS_VERIFY asks for TLS, as the command's `--tlsverify` reads it."""
    return os.environ.get("DOCKER_TLS_VERIFY", "").strip().lower() not in (
        "",
        "0",
        "f",
        "false",
        "n",
        "no",
        "off",
    )


def connect(
    endpoint: Endpoint,
    *,
    on_warning: Callable[[str], None],
    tls: bool = False,
    folder: Path | None = None,
    ca: Path | None = None,
    cert: Path | None = None,
    key: Path | None = None,
    token: str | None = None,
    any_manager: bool = True,
    **options: Any,
) -> Engine:
    """Return the endpoint's engine; with `any_manager`, one that turns to another manager while that is away.

    `ca`, `cert` and `key` come before a context's files, and those before the ones in `folder`. `options` are
    `Engine`'s. Raises InvalidArgument if the address or the TLS files can't be used.
    """
    headers: dict[str, str] = {}
    with suppress(InvalidArgument):  # what needs credentials says what is wrong with the file
        headers = Credentials.usual().headers()
    # A token is never on a command line, where others could read it.
    if token := (os.environ.get("SHOAL_TOKEN", "") if token is None else token).strip():
        from cluster.rbac import is_token

        if not is_token(token):  # shoald would take it for a proxy's, and give the socket's own rights
            raise InvalidArgument("the token (SHOAL_TOKEN) must begin with `shoal-`, without quotes")
        headers["Authorization"] = f"Bearer {token}"
    hosts, source, files, remark = endpoint
    if remark:
        on_warning(remark)
    if ca or cert or key or (tls and not files):
        from shoal.client.engine.tls import TLSFiles

        usual = TLSFiles.in_folder(
            folder or Path(os.environ.get("DOCKER_CERT_PATH") or certificates_folder())
        )
        token_only = token and usual.cert is not None and not usual.cert.exists()
        files = TLSFiles(ca or usual.ca, cert or (None if token_only else usual.cert), key or usual.key)
    options |= {"tls": files, "headers": headers, "on_warning": on_warning}
    # Nobody has named a remembered manager, so it must prove who it is: by host key or certificate.
    proven = hosts[0].startswith("ssh:") or (files is not None and not hosts[0].startswith("unix:"))
    if not (any_manager and (proven or len(hosts) > 1)):
        return Engine(hosts[0], **options)
    from shoal.client.engine.any_manager import AnyManager
    from shoal.client.engine.known_clusters import KnownClusters

    known = KnownClusters(docker_folder())
    return AnyManager(hosts, known, remembered=proven, of_cluster=source is Source.SAVED, **options)


def _on_a_node(environ: Mapping[str, str]) -> Endpoint:
    try:
        name = Credentials.usual(environ).current_context()
    except InvalidArgument:
        name = ""  # commands that need the file say what is wrong with it
    remark = (
        f"Using this node, not docker's current context: choose with --context {name} or --context default"
    )
    return Endpoint((DEFAULT_HOST,), Source.LOCAL, remark="" if name in ("", _DEFAULT_CONTEXT) else remark)


def _on_a_client(environ: Mapping[str, str]) -> Endpoint:
    """Return the current context; a saved cluster comes before a local one, such as Docker Desktop's."""
    from shoal.client.engine.known_clusters import KnownClusters

    name = Credentials.usual(environ).current_context() or _DEFAULT_CONTEXT
    current = _of_context(name, environ)
    if current.hosts[0].startswith(_LOCAL):
        saved = KnownClusters(docker_folder(environ)).default()
        current = Endpoint((saved,), Source.SAVED) if saved else current._replace(source=Source.LOCAL)
    if current.source is Source.SAVED or current.hosts == (DEFAULT_HOST,):
        return current
    if _has_socket():
        return current._replace(remark=f"Using docker's current context {name} ({current.hosts[0]})")
    return current


def _has_socket() -> bool:
    """Return whether there is a local engine, which the user may have meant in place of the context."""
    return os.path.exists(DEFAULT_HOST.removeprefix("unix://"))


def _of_context(name: str, environ: Mapping[str, str]) -> Endpoint:
    if name == _DEFAULT_CONTEXT:
        return Endpoint((environ.get("DOCKER_HOST") or DEFAULT_HOST,))
    from shoal.client.engine.docker_context import engine_of

    host, tls = engine_of(name, environ)
    return Endpoint((host,), tls=tls)
