"""Reads the kernel's state for a trace. Reads are slow and rare, so each has a thread."""

import asyncio
import errno
import os
import re
import socket
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from pathlib import Path
from typing import TypeVar

from netplane.errors import NetworkError
from netplane.kernel import links, netns
from netplane.kernel.libnftables import LibNftables
from netplane.kernel.links import Link
from netplane.kernel.listening import listening

T = TypeVar("T")

CONNECT_SECONDS = 3.0
_TABLE = "shoal"


class SystemKernel:
    """This class implements `netplane.trace.model.Kernel` for this machine."""

    def __init__(self, at_connect: Callable[[str, str], Awaitable[Sequence[str] | None]]) -> None:
        self._at_connect = at_connect

    async def at_connect(self, network_id: str, address: str) -> Sequence[str] | None:
        """Return a virtual IP's backends in the eBPF maps for connect(), or None."""
        return await self._at_connect(network_id, address)

    async def links(self) -> Mapping[str, Link]:
        """Return the host's links by name."""
        return await asyncio.to_thread(links.list_links)

    async def addresses(self) -> Collection[str]:
        """Return the host's own addresses."""
        return await asyncio.to_thread(links.own_addresses)

    async def mtu_of(self, address: str) -> int:
        """Return the MTU of the host's link that holds an address."""
        return await asyncio.to_thread(links.mtu_of_address, address)

    async def backends(self, netns: Path, address: str) -> Sequence[str] | None:
        """Return a virtual IP's backends in a sandbox's rules, or None if they lack it."""
        family = "ip6" if ":" in address else "ip"

        def read() -> Sequence[str] | None:
            sizes = _list(f"map {family} {_TABLE} sizes")
            if sizes is None or not re.search(rf"\b{re.escape(address)} : ", sizes):
                return None
            return slots(_list(f"map {family} {_TABLE} backends") or "", address)

        return await _within(netns, read)

    async def published(self, protocol: str, port: int, *, ipv6: bool = False) -> Sequence[str] | None:
        """Return a published port's backends in the host's rules, or None if they lack it."""
        family = "ip6" if ipv6 else "ip"

        def read() -> Sequence[str] | None:
            ports = _list(f"map {family} {_TABLE} ports") or ""
            led = re.search(rf"\b{protocol} \. {port} : goto (\w+)", ports)
            text = _list(f"chain {family} {_TABLE} {led[1]}") if led else None
            return destinations(text) if text is not None else None

        return await asyncio.to_thread(read)

    async def tunnels(self, index: int) -> Mapping[str, str]:
        """Return a VXLAN device's forwarding entries: address in the network → its node's address."""
        return await asyncio.to_thread(links.tunnel_entries, index)

    async def listening(self, netns: Path | None, protocol: str, port: int) -> Collection[str] | None:
        """Return the addresses that listen on a port in a namespace, or None if that is unknown."""

        return await _within(netns, lambda: listening(protocol, port))

    async def connect(self, netns: Path | None, address: str, port: int) -> str:
        """Open and close a TCP connection; return "" on success, else the error."""

        def attempt() -> str:
            family = socket.AF_INET6 if ":" in address else socket.AF_INET
            with socket.socket(family, socket.SOCK_STREAM) as sock:
                sock.settimeout(CONNECT_SECONDS)
                try:
                    sock.connect((address, port))
                except TimeoutError:
                    return f"no answer within {CONNECT_SECONDS:.0f} s"
                except OSError as error:
                    return os.strerror(error.errno or errno.EIO)
            return ""

        return await _within(netns, attempt)


async def _within(path: Path | None, work: Callable[[], T]) -> T:
    return await (netns.inside(path, work) if path is not None else asyncio.to_thread(work))


def _list(what: str) -> str | None:
    rules = LibNftables()
    try:
        return rules.list(what)
    except NetworkError:  # there is no such thing
        return None
    finally:
        rules.close()


def slots(text: str, address: str) -> tuple[str, ...]:
    """Parse a virtual IP's distinct backends from the output of `nft list map … backends`."""
    targets = re.findall(rf"(?<![\d.:a-f]){re.escape(address)} \. \S+ : ([\da-f.:]+)", text)
    return tuple(dict.fromkeys(targets))


def destinations(text: str) -> tuple[str, ...]:
    """Parse the DNAT targets from the listing of a chain."""
    places = "\n".join(line.partition("dnat")[2] for line in text.splitlines())
    # Elements are "0 : ADDRESS . PORT" or "0 : ADDRESS", the rule for one alone is "to ADDRESS:PORT" or "to
    # [ADDRESS]:PORT" or "to ADDRESS".
    pattern = r"\d+ : ([\da-f.:]+)|\[([\da-f.:]+)\]:|to (\d+\.\d+\.\d+\.\d+|[\da-f]+:[\da-f:]+)"
    return tuple(dict.fromkeys("".join(groups) for groups in re.findall(pattern, places)))
