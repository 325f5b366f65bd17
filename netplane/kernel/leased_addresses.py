"""Gives the host addresses with a lifetime, which the kernel removes unless they are renewed.

Each has a full-length prefix, so that it brings no route, and is deprecated, so that IPv6 never chooses it as
a source. IPv4 falls back on a link's first address, so it is kept behind the link's own.
"""

import errno
import fcntl
import socket
import struct
from collections.abc import Collection, Iterator, Sequence
from contextlib import closing
from ipaddress import IPv4Interface, IPv6Interface, ip_address, ip_interface
from typing import NamedTuple

from cluster.networks.drivers import is_own_link
from netplane.errors import NetworkError
from netplane.kernel.netlink.wire import (
    CREATE,
    REPLACE,
    ROUTE,
    NetlinkSocket,
    attribute,
    attributes,
    message,
    u32,
)

_NEWADDR, _DELADDR, _GETADDR, _DELNEIGH = 20, 21, 22, 29
_IFA_ADDRESS, _IFA_LOCAL, _IFA_CACHEINFO, _IFA_FLAGS, _IFA_RT_PRIORITY = 1, 2, 6, 8, 9
_NDA_DST = 1
_MARK = 2377
"""This metric tells Shoal's addresses from others that look alike, as DHCPv6's can. No route has it."""
_SECONDARY, _NODAD, _DEPRECATED, _PERMANENT, _NOPREFIXROUTE = 0x01, 0x02, 0x20, 0x80, 0x200
_SIOCGIFFLAGS, _RUNNING = 0x8913, 0x40
_HEADER = struct.Struct("=BBBBi")


class HostAddress(NamedTuple):
    """The link with the index `link` has this address. `leased`: it looks like one that `hold` gave.
    `marked`: it is known to be one. `secondary`: the link has an earlier IPv4 address in the same subnet."""

    link: int
    address: IPv4Interface | IPv6Interface
    leased: bool = False
    marked: bool = False
    secondary: bool = False


def is_leased(prefix: int, max_prefix: int, flags: int) -> bool:
    """Return whether an address with this prefix length and these IFA_F_* flags is as `hold` makes them."""
    return prefix == max_prefix and flags & (_DEPRECATED | _PERMANENT) == _DEPRECATED


def host_addresses() -> list[HostAddress]:
    """Return the host's addresses in the kernel's order. Raises NetworkError."""
    with closing(NetlinkSocket(ROUTE)) as kernel:
        return list(_parsed(kernel.dump(message(_GETADDR, 0, _HEADER.pack(0, 0, 0, 0, 0)))))


def _parsed(replies: Sequence[bytes]) -> Iterator[HostAddress]:
    for reply in replies:
        family, prefix, flags, _, index = _HEADER.unpack_from(reply)
        if family in (socket.AF_INET, socket.AF_INET6):
            fields = attributes(reply[_HEADER.size :])
            packed = fields.get(_IFA_LOCAL) or fields[_IFA_ADDRESS]
            leased = is_leased(prefix, 8 * len(packed), flags)
            marked = leased and fields.get(_IFA_RT_PRIORITY) == struct.pack("=I", _MARK)
            secondary = family == socket.AF_INET and bool(flags & _SECONDARY)
            yield HostAddress(index, ip_interface((packed, prefix)), leased, marked, secondary)


def link_for(address: str, present: Sequence[HostAddress], interface: str = "", beside: str = "") -> int:
    """Return the link for an address: `interface`, else the one with its subnet, else the one that has the
    address `beside`. Raises NetworkError if there is none, it is down, or it is one of Shoal's own."""
    wanted, own = ip_address(address), [each for each in present if not each.leased]
    if any(each.address.ip == wanted for each in own):
        raise NetworkError("the address is configured on it permanently: take it out of its network settings")
    near = [each.link for each in own if wanted in each.address.network]
    near += [each.link for each in own if str(each.address.ip) == beside]
    if not interface and not near:
        raise NetworkError("none of its interfaces is in the address's subnet: give --interface or --command")
    try:
        name = interface or socket.if_indextoname(near[0])
        if is_own_link(name):
            raise NetworkError(f"its interface {name} belongs to a container network")
        index = socket.if_nametoindex(name)
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as any_socket:
            reply = fcntl.ioctl(any_socket, _SIOCGIFFLAGS, struct.pack("40s", name.encode()))
    except OSError as error:
        raise NetworkError(f"it has no interface {interface}".strip()) from error
    if not struct.unpack_from("H", reply, 16)[0] & _RUNNING:
        raise NetworkError(f"its interface {name} is down")
    return index


def source_for(address: str, present: Sequence[HostAddress]) -> str:
    """Return the host's own address from which to connect to a leased one, which the kernel would make the
    source: one of its subnet, else of its link, else any. Return "" for other addresses, or without one."""
    wanted = ip_address(address)
    links = {each.link for each in present if each.leased and each.address.ip == wanted}
    own = [
        each
        for each in present
        if links and not each.leased and each.address.version == wanted.version
        if not each.address.ip.is_loopback and not each.address.ip.is_link_local
    ]
    own.sort(key=lambda each: (wanted not in each.address.network, each.link not in links))
    return str(own[0].address.ip) if own else ""


def hold(address: str, index: int, seconds: int, present: Sequence[HostAddress]) -> None:
    """Add an address to a link or renew it, for so many seconds. Raises NetworkError."""
    wanted = ip_address(address)
    on_link = [each for each in present if each.link == index and each.address.version == 4]
    behind = on_link[next((n for n, each in enumerate(on_link) if each.address.ip == wanted), len(on_link)) :]
    first_own = next((each for each in on_link if not each.leased), None)
    release(address, [each for each in present if each.link != index or first_own in behind])
    lifetimes = attribute(_IFA_CACHEINFO, struct.pack("=IIII", 0, seconds, 0, 0))
    flags = u32(_IFA_FLAGS, _NOPREFIXROUTE | (_NODAD if wanted.version == 6 else 0))
    body = _body(address, index) + lifetimes + flags + u32(_IFA_RT_PRIORITY, _MARK)
    with closing(NetlinkSocket(ROUTE)) as kernel:
        kernel.execute([message(_NEWADDR, CREATE | REPLACE, body)], "adding the address")


def forget_holder(address: str, index: int) -> None:
    """Remove the neighbour entry of an address that this host has taken. Raises NetworkError.

    At the next handover the entry would lead late packets to the former holder, which sends them back until
    their TTL ends. Without it they wait here until the next holder answers.
    """
    ip = ip_address(address)
    header = struct.pack("=BxxxiHBB", socket.AF_INET if ip.version == 4 else socket.AF_INET6, index, 0, 0, 0)
    with closing(NetlinkSocket(ROUTE)) as kernel:
        request = message(_DELNEIGH, 0, header + attribute(_NDA_DST, ip.packed))
        kernel.execute([request], "forgetting the former holder", ignore=(errno.ENOENT,))


def release(address: str, present: Sequence[HostAddress]) -> None:
    """Remove a leased address from the links that have it. Raises NetworkError."""
    links = [each.link for each in present if each.leased and str(each.address.ip) == address]
    if links:
        with closing(NetlinkSocket(ROUTE)) as kernel:
            requests = [message(_DELADDR, 0, _body(address, index)) for index in links]
            kernel.execute(requests, "removing the address", ignore=(errno.EADDRNOTAVAIL, errno.ENODEV))


def release_others(kept: Collection[str], present: Sequence[HostAddress]) -> None:
    """Remove the addresses that `hold` gave, except those in `kept`. Raises NetworkError."""
    for address in {str(each.address.ip) for each in present if each.marked}.difference(kept):
        release(address, present)


def _body(address: str, index: int) -> bytes:
    ip = ip_address(address)
    header = _HEADER.pack(
        socket.AF_INET if ip.version == 4 else socket.AF_INET6, ip.max_prefixlen, 0, 0, index
    )
    return header + attribute(_IFA_ADDRESS, ip.packed) + attribute(_IFA_LOCAL, ip.packed)
