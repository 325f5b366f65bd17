"""Opens connections to an engine's address, and says what to do when that fails.

TLS and ssh are imported only for an address that needs them, so that other commands start sooner.
"""

import os
import socket
import sys
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit

from cluster.defaults import API_PORT, API_TLS_PORT
from cluster.errors import InvalidArgument, Unavailable
from shoal.client.engine.errors import ASK_FOR_TLS, CERTIFICATES, Unreachable
from shoal.client.engine.keepalive import keep_alive
from shoal.client.engine.plain_http import BadAnswer

if TYPE_CHECKING:
    import ssl

    from shoal.client.engine.ssh_tunnel import Tunnel
    from shoal.client.engine.tls import TLSFiles

DEFAULT_HOST = "unix:///var/run/docker.sock"
CONNECT_SECONDS = 10.0
"""A machine has this long to accept a TCP connection, however long its engine may take to answer."""
_NAME_ONE = "set SHOAL_HOST=ssh://USER@MANAGER, or create a cluster with `shoal node add USER@HOST`"


def default_host(environment: Mapping[str, str] = os.environ) -> str:
    """Return the engine to use when none is named: SHOAL_HOST, DOCKER_HOST, or the local socket."""
    return environment.get("SHOAL_HOST") or environment.get("DOCKER_HOST") or DEFAULT_HOST


def _unix_socket(path: str, timeout: float | None) -> socket.socket:
    if sys.platform == "win32":
        raise FileNotFoundError(path)
    connection = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        connection.settimeout(timeout)
        connection.connect(path)
    except OSError:
        connection.close()
        raise
    return connection


def _parse(host: str) -> tuple[bool, str, int]:
    """Whether it is a unix socket, its path or the host's name, and the port (0 when there is none)."""
    advice = "write unix:///path/shoal.sock, ssh://user@host or tcp://host:2376"
    try:
        url = urlsplit(host)
        name, port = url.hostname or "", url.port or 0
    except ValueError as error:
        raise InvalidArgument(f"engine address {host!r} is not understood ({error}): {advice}") from error
    if url.scheme == "unix" and url.netloc:
        raise InvalidArgument(
            f"engine address {host!r} lacks a slash: write unix:///{host.removeprefix('unix://')}"
        )
    if url.scheme == "unix" and url.path:
        return True, url.path, 0
    if url.scheme == "npipe":
        raise InvalidArgument(f"{host} is Docker's own engine on Windows: {_NAME_ONE}")
    if url.scheme in ("tcp", "http", "https") and name:
        return False, name, port
    raise InvalidArgument(f"engine address {host!r} is not understood: {advice}")


def _right_to(path: str) -> str:
    """What gives this user the right to a socket."""
    if sys.platform == "win32":
        return "check the firewall"
    import getpass
    import grp

    try:
        group, user = grp.getgrgid(os.stat(path).st_gid), getpass.getuser()
    except (OSError, KeyError):
        return "run the command with sudo"
    if group.gr_gid == 0:
        return "only root may use it: run the command with sudo"
    if user in group.gr_mem:
        return f"you are in the group {group.gr_name} from your next login on: log in again"
    return (
        f"you are not in the group {group.gr_name}: run the command with sudo, or have root add you "
        f"(`usermod -aG {group.gr_name} {user}`, which gives you root's power) and log in again"
    )


class Transport:
    """A transport leads to the engine at one address. `known_only` and `login` are for ssh's `Login`.

    Raises:
        InvalidArgument: the address is of no kind that we know, or the TLS files can't be used.
    """

    def __init__(self, host: str, tls: "TLSFiles | None", *, known_only: bool = False, **login: Any) -> None:
        self.host = host
        self.tunnel: Tunnel | None = None
        self._tls: ssl.SSLContext | None = None
        if host.startswith("ssh://"):
            from shoal.client.engine import ssh, ssh_tunnel

            there = ssh.Destination.parse(host)
            self.tunnel = ssh_tunnel.Tunnel(ssh.Login(there, known_only=known_only, **login))
            self._unix, self._address, self._port = False, "localhost", 80
            return
        self._tls = tls.context() if tls else None
        self._unix, self._address, port = _parse(host)
        if host.startswith("https:") and self._tls is None:
            from cluster.pki import tls_files

            self._tls = tls_files.client_context()
        self._port = port or (API_TLS_PORT if self._tls else API_PORT)

    @property
    def authority(self) -> str:
        """Return the Host header of requests."""
        name, port = ("localhost", 80) if self._unix else (self._address, self._port)
        if ":" in name:
            name = f"[{name.partition('%')[0]}]"
        elif not name.isascii():
            name = name.encode("idna").decode()
        return name if port == 80 else f"{name}:{port}"

    def open(self, timeout: float) -> socket.socket:
        """Return a new connection, or one that the tunnel has kept. Raises Unreachable."""
        waited = timeout
        try:
            if self.tunnel:
                return self.tunnel.connect(timeout)
            if self._unix:
                return _unix_socket(self._address, timeout)
            waited = min(timeout, CONNECT_SECONDS)
            plain = socket.create_connection((self._address, self._port), waited)
            plain.settimeout(waited := timeout)
            keep_alive(plain)
            plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            return self._tls.wrap_socket(plain, server_hostname=self._address) if self._tls else plain
        except Unavailable as error:
            raise Unreachable(str(error)) from error
        except (OSError, UnicodeError) as error:  # the latter for a name that DNS can't have
            raise Unreachable(self.advice(error, waited)) from error

    def close(self) -> None:
        """End the ssh login, if there is one."""
        if self.tunnel:
            self.tunnel.close()

    def advice(self, error: Exception, waited: float) -> str:
        """Return why no engine answers and what to do; `waited` is the timeout in seconds."""
        what = f"no engine answers at {self.host}"
        if self.host == DEFAULT_HOST and sys.platform != "linux":
            return f"no cluster is named: {_NAME_ONE}"
        if isinstance(error, FileNotFoundError | ConnectionRefusedError):
            return (
                f"{what}: is shoald running there? Start it, or name another engine with --host or SHOAL_HOST"
            )
        if isinstance(error, PermissionError):
            return f"permission denied at {self.host}: {_right_to(self._address)}"
        if self._tls:
            import ssl

            if isinstance(error, ssl.SSLError):
                return f"{what}: TLS failed ({error}); check {CERTIFICATES}"
        elif not (self._unix or self.tunnel) and isinstance(error, BadAnswer | ConnectionError):
            return f"{what} without TLS ({error}): if the port takes TLS, as Shoal's does, {ASK_FOR_TLS}"
        if isinstance(error, TimeoutError) and error.errno is None:
            return f"{what}: no answer in {waited:.0f} s; it may be overloaded or without managers"
        return f"{what}: {str(error) or type(error).__name__}"
