"""These records describe a log driver: its options, its files and its server."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple, TypeVar

from cluster.api.support import Support, no_effect
from cluster.errors import InvalidArgument
from cluster.values.ports import host_and_port

_T = TypeVar("_T")
Options = Mapping[str, str]

WAITS_ON_DISK = no_effect("lines wait in files on the node, and are sent again until the server takes them")
"""This is the entry for options of buffers and retries."""


def option_value(name: str, text: str, parse: Callable[[str], _T]) -> _T:
    """Parse an option's text. Raises InvalidArgument, which names the option."""
    try:
        return parse(text)
    except InvalidArgument as error:
        raise InvalidArgument(f"invalid value for {name}: {error}") from error


class Target(NamedTuple):
    """A target is a log server's address. `network` is udp, tcp, tls, http(s), or (with a `path`) unix or
    unixgram."""

    network: str
    host: str = ""
    port: int = 0
    path: str = ""

    def __str__(self) -> str:
        return f"{self.network}://{self.path or f'{self.host}:{self.port}'}"


@dataclass(frozen=True)
class Files:
    """These are a driver's defaults for log rotation: bytes per file (0: no limit), the number of files, and
    whether rotated files are compressed."""

    size: int = 20 << 20
    count: int = 5
    compressed: bool = True


@dataclass(frozen=True)
class Server:
    """A server record says which addresses a log driver accepts. `networks`: as addresses name them; `plain`:
    the one of an address without any; `usual`: where they go without an address, None if one is required."""

    networks: tuple[str, ...]
    port: int = 0
    plain: str = ""
    usual: Target | None = None


def _nothing_to_check(_: Options) -> None:
    return


@dataclass(frozen=True)
class Driver:
    """A driver record describes one log driver.

    Args:
        options: those of its own, besides the ones that all have.
        check: refuses values of them that can't be meant, by InvalidArgument.
        files: how its lines are kept for `docker logs`; None: not at all.
        journal: whether they also go to the machine's journal.
        server: where else they go; None: nowhere.
        not_honoured: the options that have no effect with this driver or are refused, with the reason.
    """

    name: str
    options: frozenset[str] = frozenset()
    check: Callable[[Options], None] = _nothing_to_check
    files: Files | None = Files()
    journal: bool = False
    server: Server | None = None
    not_honoured: Mapping[str, Support] = field(default_factory=dict, hash=False)

    @property
    def address_option(self) -> str:
        """Return the name of the option that has the server's address."""
        return f"{self.name}-address"

    def target(self, options: Options) -> Target:
        """Return the address of the log server that the options name. Raises InvalidArgument."""
        assert self.server is not None
        name = self.address_option
        text = options.get(name, "")
        if not text:
            if self.server.usual is None:
                raise InvalidArgument(f"{name} is a required parameter")
            return self.server.usual
        network, separator, rest = text.partition("://")
        if not separator and self.server.plain:
            network, rest = self.server.plain, text
        if network not in self.server.networks:
            raise InvalidArgument(
                f"{name} should be in form proto://address, got {text}: "
                f"proto is one of {', '.join(self.server.networks)}"
            )
        if network.startswith("unix"):
            if not rest.startswith("/"):
                raise InvalidArgument(f"invalid {name} {text}: write {network}:///PATH")
            return Target(network, path=rest)
        try:
            host, port = host_and_port(rest.rstrip("/"))
        except InvalidArgument as error:
            raise InvalidArgument(f"invalid {name} {text}: {error}") from error
        port = port or self.server.port
        if not host or not port:
            raise InvalidArgument(f"please provide {name} as proto://host:port, not {text}")
        return Target(network.removeprefix("tcp+"), host, port)
