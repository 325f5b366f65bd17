"""Subscribes to changes of the links, addresses, neighbours and sysctls of a network namespace.

The kernel tells of Shoal's own changes, too, and there are many with each container that starts and each task
that moves. So a filter in the kernel keeps back what can't take anything away, and what is left is compared
with what should be.
"""

import ctypes
import errno
import socket
import struct
from dataclasses import dataclass, field

from cluster.networks.encryption import TUNNELS
from netplane.kernel.netlink.wire import ROUTE, attributes

PORTS = 0x40000000
"""This bit is set only in the indexes of sandboxes' bridge ports (netplane.kernel.interfaces)."""

# linux/rtnetlink.h: groups, and types of messages
_GROUPS = {"LINK": 1, "NEIGH": 3, "IPV4_IFADDR": 5, "IPV4_ROUTE": 7, "IPV6_IFADDR": 9, "IPV6_ROUTE": 11}
_SYSCTL_GROUPS = {"IPV4_NETCONF": 24, "IPV6_NETCONF": 25}
_NEWLINK, _DELLINK, _DELADDR, _DELROUTE, _DELNEIGH, _NEWNETCONF = 16, 17, 21, 25, 29, 80
_NDA_DST, _NDA_LLADDR = 1, 2
_RTA_DST, _RTA_OIF = 1, 4
_HEADER = struct.Struct("=IHHII")
_KERNEL = 2  # RTPROT_KERNEL: a route that comes with an address
_UP = 1  # IFF_UP
_SOL_NETLINK, _ADD_MEMBERSHIP = 270, 1
_SO_ATTACH_FILTER, _SO_RCVBUFFORCE = 26, 33
_BUFFER = 4 << 20


@dataclass
class Changes:
    """This class collects the changes that anybody made. Links are identified by their indexes."""

    links: set[int] = field(default_factory=set)
    """These links were changed or deleted."""
    stripped: set[int] = field(default_factory=set)
    """These links lost an address or its connected route."""
    forgotten: set[tuple[int, bytes]] = field(default_factory=set)
    """These neighbour and forwarding entries were deleted: the link, and the address's last four bytes."""
    switches: bool = False
    """Sysctls below /proc/sys/net were changed."""
    tunnels: bool = False
    """Routes of the tunnels between nodes are gone."""
    unknown: bool = False
    """Events were lost, so anything may have changed."""

    def __bool__(self) -> bool:
        return bool(
            self.links or self.stripped or self.forgotten or self.switches or self.tunnels or self.unknown
        )


class RouteWatch:
    """This class subscribes to rtnetlink events in its creator's namespace, and pins that until closed."""

    def __init__(self) -> None:
        self._socket = socket.socket(
            socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_CLOEXEC | socket.SOCK_NONBLOCK, ROUTE
        )
        try:
            self._socket.bind((0, 0))
            self._socket.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, _BUFFER)
            code = ctypes.create_string_buffer(_filter())
            # A struct sock_fprog: how many instructions, and where they are.
            pointer = struct.pack("@HP", (len(code) - 1) // 8, ctypes.addressof(code))
            self._socket.setsockopt(socket.SOL_SOCKET, _SO_ATTACH_FILTER, pointer)
            for group in (*_GROUPS.values(), *_SYSCTL_GROUPS.values()):
                self._socket.setsockopt(_SOL_NETLINK, _ADD_MEMBERSHIP, group)
        except OSError:
            self._socket.close()
            raise

    def fileno(self) -> int:
        """Return the file descriptor to poll."""
        return self._socket.fileno()

    def close(self) -> None:
        """Close the socket, which releases the namespace."""
        self._socket.close()

    def changed(self, changes: Changes) -> None:
        """Add the events since the last call to `changes`."""
        while True:
            try:
                data = self._socket.recv(1 << 16)
            except BlockingIOError:
                return
            except OSError as error:
                if error.errno != errno.ENOBUFS:
                    raise
                changes.unknown = True
                continue
            read(data, changes)


def read(data: bytes, changes: Changes) -> None:
    """Add the events in a datagram to `changes`."""
    offset = 0
    while offset + _HEADER.size <= len(data):
        length, kind, *_ = _HEADER.unpack_from(data, offset)
        if length < _HEADER.size:
            return
        body = data[offset + _HEADER.size : offset + length]
        offset += (length + 3) & ~3
        if kind in (_NEWLINK, _DELLINK):
            changes.links.add(struct.unpack_from("=i", body, 4)[0])
        elif kind == _DELADDR:
            changes.stripped.add(struct.unpack_from("=i", body, 4)[0])
        elif kind == _DELNEIGH:
            _read_neighbour(body, changes)
        elif kind == _DELROUTE:
            _read_route(body, changes)
        elif kind == _NEWNETCONF:
            changes.switches = True


def _read_neighbour(body: bytes, changes: Changes) -> None:
    """Addresses of a network and their MACs end alike (cluster.dataplane.mac_for, address6_for)."""
    fields = attributes(body[12:])
    key = fields.get(_NDA_LLADDR if body[0] == socket.AF_BRIDGE else _NDA_DST, b"")
    changes.forgotten.add((struct.unpack_from("=i", body, 4)[0], key[-4:]))


def _read_route(body: bytes, changes: Changes) -> None:
    fields = attributes(body[12:])
    if body[0] == socket.AF_INET6 and fields.get(_RTA_DST, b"")[:8] == TUNNELS.network_address.packed[:8]:
        changes.tunnels = True
    elif _RTA_OIF in fields:
        changes.stripped.add(struct.unpack("=i", fields[_RTA_OIF])[0])


def _filter() -> bytes:
    """The program that the kernel asks of each message (linux/filter.h): 1 to keep it, 0 to leave it out.

    It loads numbers as if they were in network order. A sandbox's port on a bridge that is up is as it should
    be, or the bridge tells that it left; it has no addresses or neighbours that matter. Of routes, those
    count that come with an address, and the tunnels'.
    """
    steps: list[tuple[str, int, int, str, str]] = [
        ("", 0x28, 4, "", ""),  # the message's type
        ("", 0x15, socket.htons(_DELLINK), "keep", ""),
        ("", 0x15, socket.htons(_DELADDR), "entry", ""),
        ("", 0x15, socket.htons(_DELNEIGH), "entry", ""),
        ("", 0x15, socket.htons(_NEWLINK), "link", ""),
        ("", 0x15, socket.htons(_DELROUTE), "route", ""),
        ("", 0x15, socket.htons(_NEWNETCONF), "switch", "leave out"),
        ("entry", 0x20, 20, "", ""),  # ifa_index, ndm_ifindex
        ("", 0x45, socket.htonl(PORTS), "leave out", "keep"),
        ("link", 0x20, 20, "", ""),  # ifi_index
        ("", 0x45, socket.htonl(PORTS), "", "keep"),
        ("", 0x20, 24, "", ""),  # ifi_flags
        ("", 0x45, socket.htonl(_UP), "leave out", "keep"),
        ("switch", 0x20, 24, "", ""),  # NETCONFA_IFINDEX, the first attribute; -1 for all
        ("", 0x15, 0xFFFFFFFF, "keep", ""),
        ("", 0x45, socket.htonl(PORTS), "leave out", "keep"),
        ("route", 0x30, 21, "", ""),  # rtm_protocol
        ("", 0x15, _KERNEL, "keep", ""),
        ("", 0x20, 40, "", ""),  # RTA_DST, the second attribute
        ("", 0x15, int.from_bytes(TUNNELS.network_address.packed[:4], "big"), "keep", "leave out"),
        ("keep", 0x06, 0xFFFFFFFF, "", ""),
        ("leave out", 0x06, 0, "", ""),
    ]
    places = {label: number for number, (label, *_) in enumerate(steps) if label}

    def distance(number: int, label: str) -> int:
        return places[label] - number - 1 if label else 0

    return b"".join(
        struct.pack("=HBBI", code, distance(number, yes), distance(number, no), value)
        for number, (_, code, value, yes, no) in enumerate(steps)
    )
