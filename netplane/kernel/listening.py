"""Finds the addresses and programs that listen on a port.

It reads /proc/net of the calling thread's namespace.
"""

import ipaddress
import socket
from collections.abc import Iterable
from pathlib import Path

from pyroute2.netlink.diag import DiagSocket
from pyroute2.netlink.exceptions import NetlinkError

_LISTEN, _UNCONNECTED = "0A", "07"
_PER_PROTOCOL = {"tcp": _LISTEN, "udp": _UNCONNECTED}
_SCTP_LISTEN = "10"
_MAPPED = bytes(10) + b"\xff\xff"


def listening(protocol: str, port: int) -> dict[str, int] | None:
    """Return the local addresses that listen on a port, 0.0.0.0 and :: included, each with its socket's inode
    (0: unknown). Return None if the kernel does not say."""
    here = Path("/proc/thread-self/net")
    if protocol == "sctp":
        try:
            return dict.fromkeys(associations(here.joinpath("sctp/eps").read_text(), port), 0)
        except OSError:  # without the module there is no such file, and no such socket
            return {} if not here.joinpath("sctp").exists() else None
    sockets: dict[str, int] = {}
    for name in (protocol, f"{protocol}6"):
        try:
            sockets |= listeners(here.joinpath(name).read_text(), port, _PER_PROTOCOL[protocol])
        except FileNotFoundError:  # IPv6 may be off
            continue
    if "::" in sockets and not _ipv6_only(protocol, port):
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


def _ipv6_only(protocol: str, port: int) -> bool:
    """Whether what listens on a port at :: takes no IPv4; False, the usual, where the kernel can't tell."""
    with DiagSocket() as diag:
        try:
            sockets = diag.get_sock_stats(
                family=socket.AF_INET6,
                protocol=getattr(socket, f"IPPROTO_{protocol.upper()}"),
                states=1 << int(_PER_PROTOCOL[protocol], 16),
            )
        except NetlinkError:
            return False
        flags = [
            each.get_attr("INET_DIAG_SKV6ONLY")
            for each in sockets
            if each["idiag_sport"] == port and each["idiag_src"] == "::"
        ]
    return bool(flags) and all(flags)


def listeners(text: str, port: int, state: str) -> dict[str, int]:
    """Parse /proc/net/tcp or the like: return the local addresses of a port's sockets in `state` ("" for
    any), with their inodes."""
    sockets: dict[str, int] = {}
    for line in text.splitlines()[1:]:
        fields = line.split()
        address, _, number = fields[1].partition(":")
        if int(number, 16) == port and state in ("", fields[3]):
            # As the kernel prints them: 32-bit words in the machine's order.
            packed = b"".join(
                int(address[at : at + 8], 16).to_bytes(4, "little") for at in range(0, len(address), 8)
            )
            if packed[:12] == _MAPPED:  # an IPv6 socket that was bound to an IPv4 address
                packed = packed[12:]
            family = socket.AF_INET6 if len(packed) == 16 else socket.AF_INET
            sockets[socket.inet_ntop(family, packed)] = int(fields[9])
    return sockets


def associations(text: str, port: int) -> set[str]:
    """Parse /proc/net/sctp/eps: return the addresses of the endpoints that listen on a port."""
    addresses: set[str] = set()
    for line in text.splitlines()[1:]:
        fields = line.split()
        if fields[3] == _SCTP_LISTEN and fields[5] == str(port):
            addresses.update(str(ipaddress.ip_address(each.lstrip("*"))) for each in fields[8:])
    return addresses | {"0.0.0.0"} if "::" in addresses else addresses
