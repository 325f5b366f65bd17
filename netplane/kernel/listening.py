"""Finds the addresses and programs that listen on a port.

It looks into the calling thread's namespace.
"""

import ipaddress
import socket
from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import islice, takewhile
from pathlib import Path
from typing import NamedTuple

from pyroute2.netlink.diag import DiagSocket
from pyroute2.netlink.exceptions import NetlinkError

from netplane.kernel.netlink import tcp_diag, wire

_LISTEN, _UNCONNECTED = "0A", "07"
_SCTP_LISTEN = "10"
_MAPPED = bytes(10) + b"\xff\xff"


class Bound(NamedTuple):
    """A socket is bound to a local address and port. `state` is as /proc/net prints it."""

    address: str
    port: int
    state: str
    inode: int
    waiting: int = 0
    """A listener has yet to accept so many connections."""


def tcp_listeners() -> list[Bound]:
    """Return all TCP listeners. One at :: that takes IPv4 is there as 0.0.0.0, too."""
    try:
        found = tcp_diag.listeners()
    except (OSError, wire.NetlinkError):
        sockets, only6 = _tcp_listeners_in_proc(), set()
    else:
        sockets = [Bound(_text(each.address), each.port, _LISTEN, each.inode, each.waiting) for each in found]
        only6 = {each.inode for each in found if each.ipv6_only}
    dual_stack = [each for each in sockets if each.address == "::" and each.inode not in only6]
    return sockets + [each._replace(address="0.0.0.0") for each in dual_stack]


def _tcp_listeners_in_proc() -> list[Bound]:
    """For kernels without tcp_diag. Each read walks the connections of all namespaces, for milliseconds."""
    sockets: list[Bound] = []
    for name in ("tcp", "tcp6"):
        # IPv6 may be off. Listeners come first (Documentation/networking/proc_net_tcp.rst).
        with suppress(FileNotFoundError), Path("/proc/thread-self/net", name).open() as lines:
            sockets += takewhile(lambda each: each.state == _LISTEN, _bound(lines))
    return sockets


def udp_listeners() -> list[Bound]:
    """Return all UDP sockets that are not connected."""
    sockets: list[Bound] = []
    for name in ("udp", "udp6"):
        with suppress(FileNotFoundError), Path("/proc/thread-self/net", name).open() as lines:
            sockets += (each for each in _bound(lines) if each.state == _UNCONNECTED)
    return sockets


def listening(protocol: str, port: int) -> dict[str, int] | None:
    """Return the local addresses that listen on a port, 0.0.0.0 and :: included, each with its socket's inode
    (0: unknown). Return None if the kernel does not say."""
    if protocol == "tcp":
        return {each.address: each.inode for each in tcp_listeners() if each.port == port}
    here = Path("/proc/thread-self/net")
    if protocol == "sctp":
        try:
            return dict.fromkeys(associations(here.joinpath("sctp/eps").read_text(), port), 0)
        except OSError:  # without the module there is no such file, and no such socket
            return {} if not here.joinpath("sctp").exists() else None
    sockets: dict[str, int] = {}
    for name in (protocol, f"{protocol}6"):
        try:
            sockets |= listeners(here.joinpath(name).read_text(), port, _UNCONNECTED)
        except FileNotFoundError:  # IPv6 may be off
            continue
    if "::" in sockets and port not in _ipv6_only_udp():
        sockets.setdefault("0.0.0.0", sockets["::"])
    return sockets


def program_of(inodes: Iterable[int]) -> str:
    """Return the first program with one of these sockets, as "nginx (process 123)"; "" if none is seen."""
    wanted = {f"socket:[{inode}]" for inode in inodes if inode}
    for process in Path("/proc").iterdir() if wanted else ():
        if not process.name.isdigit():
            continue
        try:
            if any(str(each.readlink()) in wanted for each in process.joinpath("fd").iterdir()):
                return (
                    f"{process.joinpath('comm').read_text(errors='replace').strip()} (process {process.name})"
                )
        except OSError:  # it ended, or closed a file meanwhile
            continue
    return ""


def _ipv6_only_udp() -> set[int]:
    """The ports on which what listens at :: takes no IPv4; none, the usual, where the kernel can't tell."""
    with DiagSocket() as diag:
        try:
            sockets = diag.get_sock_stats(
                family=socket.AF_INET6,
                protocol=socket.IPPROTO_UDP,
                states=1 << int(_UNCONNECTED, 16),
            )
        except NetlinkError:
            return set()
        flags = [
            (each["idiag_sport"], each.get_attr("INET_DIAG_SKV6ONLY"))
            for each in sockets
            if each["idiag_src"] == "::"
        ]
    return {port for port, _ in flags} - {port for port, only in flags if not only}


def listeners(text: str, port: int, state: str) -> dict[str, int]:
    """Parse /proc/net/tcp or the like: return the local addresses of a port's sockets in `state` ("" for
    any), with their inodes."""
    sockets = _bound(text.splitlines())
    return {each.address: each.inode for each in sockets if each.port == port and state in ("", each.state)}


def _bound(lines: Iterable[str]) -> Iterator[Bound]:
    for line in islice(lines, 1, None):
        fields = line.split()
        address, _, port = fields[1].partition(":")
        # As the kernel prints them: 32-bit words in the machine's order.
        packed = b"".join(
            int(address[at : at + 8], 16).to_bytes(4, "little") for at in range(0, len(address), 8)
        )
        waiting = int(fields[4].partition(":")[2], 16) if fields[3] == _LISTEN else 0
        yield Bound(_text(packed), int(port, 16), fields[3], int(fields[9]), waiting)


def _text(packed: bytes) -> str:
    if packed[:12] == _MAPPED:  # an IPv6 socket that was bound to an IPv4 address
        packed = packed[12:]
    return socket.inet_ntop(socket.AF_INET6 if len(packed) == 16 else socket.AF_INET, packed)


def associations(text: str, port: int) -> set[str]:
    """Parse /proc/net/sctp/eps: return the addresses of the endpoints that listen on a port."""
    addresses: set[str] = set()
    for line in text.splitlines()[1:]:
        fields = line.split()
        if fields[3] == _SCTP_LISTEN and fields[5] == str(port):
            addresses.update(str(ipaddress.ip_address(each.lstrip("*"))) for each in fields[8:])
    return addresses | {"0.0.0.0"} if "::" in addresses else addresses
