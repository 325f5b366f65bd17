"""Parses ports: alone, after a host, as a range, and as the value of `--publish`.

The forms are those of ParsePortSpec in docker/go-connections/nat, which docker's flags and Compose files use.
"""

import socket
from collections.abc import Iterator
from dataclasses import dataclass
from enum import StrEnum

from cluster.errors import InvalidArgument
from cluster.values.addresses import is_ip
from cluster.values.quantities import whole

_LAST = 65535


class Protocol(StrEnum):
    """A port can be published with these transport protocols."""

    TCP = "tcp"
    UDP = "udp"
    SCTP = "sctp"

    @property
    def number(self) -> int:
        """Return the IP protocol number. Packet rules use it because nft looks names up in /etc/protocols,
        which minimal systems lack."""
        return int(getattr(socket, f"IPPROTO_{self.name}"))


def port(text: str, *, least: int = 1) -> int:
    """Parse a port number. Raises InvalidArgument."""
    number = whole(text, _LAST)
    if number is None or number < least:
        raise InvalidArgument(f"invalid port {text!r}: choose from {least} to {_LAST}")
    return number


def host_and_port(text: str) -> tuple[str, int]:
    """Parse `HOST`, `HOST:PORT` or `:PORT` into host and port (0 when there is none).

    An IPv6 address has brackets before a port; they are taken off. Raises InvalidArgument.
    """
    if text.startswith("[") or text.count(":") < 2:
        host, colon, number = text.rpartition(":")
        if colon and not text.endswith("]"):
            try:
                return host.strip("[]"), port(number)
            except InvalidArgument as error:
                raise InvalidArgument(f"invalid address {text!r}: {error}") from error
    return text.strip("[]"), 0


def port_range(text: str) -> range:
    """Parse `8080` or `8000-8010`; 0 stands for a port that is chosen later. Raises InvalidArgument."""
    first, dash, last = text.partition("-")
    ports = range(port(first, least=0), port(last if dash else first, least=0) + 1)
    if not ports:
        raise InvalidArgument(f"invalid ports {text}: the range runs backwards")
    return ports


def protocol(text: str) -> Protocol:
    """Parse tcp, udp or sctp in any case; tcp when it is left out. Raises InvalidArgument."""
    try:
        return Protocol(text.lower() or Protocol.TCP)
    except ValueError:
        raise InvalidArgument(f"protocol {text!r} is not one of {', '.join(Protocol)}") from None


def container_port(text: str) -> tuple[range, Protocol]:
    """Parse `80`, `53/udp` or `8000-8010/tcp`. Raises InvalidArgument."""
    numbers, _, word = text.partition("/")
    try:
        return port_range(numbers), protocol(word)
    except InvalidArgument as error:
        raise InvalidArgument(f"invalid port {text!r}: {error}") from error


@dataclass(frozen=True)
class Published:
    """A mapping has a container's ports and their published ports; an empty range lets Shoal choose."""

    target: range
    published: range
    protocol: Protocol
    address: str = ""

    def __iter__(self) -> Iterator[tuple[int, int]]:
        """Published (0: any) and target port, in pairs. Several published ports may lead to one target."""
        for number in range(max(len(self.target), len(self.published))):
            target = self.target[number] if len(self.target) > 1 else self.target[0]
            yield self.published[number] if self.published else 0, target


def published(text: str) -> Published:
    """Parse `[[ADDRESS:][PORT[-PORT]]:]PORT[-PORT][/PROTOCOL]`, an IPv6 address in brackets or without.

    Raises:
        InvalidArgument: it is none, or the two ranges don't fit together.
    """
    outside, _, inside = text.rpartition(":")
    address, _, outer = outside.rpartition(":")
    target, kind = container_port(inside)
    host_ports = port_range(outer) if outer else range(0)
    if host_ports and len(target) not in (1, len(host_ports)):
        raise InvalidArgument(f"{len(host_ports)} published ports for {len(target)} ports of the container")
    address = address.removeprefix("[").removesuffix("]")
    if address and not is_ip(address):
        raise InvalidArgument(f"{address!r} is no IP address")
    return Published(target, host_ports, kind, address)
