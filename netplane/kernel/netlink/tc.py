"""Builds the messages that attach a program to a link's tc(8) hooks. Constants are those of
linux/pkt_sched.h, linux/rtnetlink.h and linux/pkt_cls.h."""

import socket
import struct

from netplane.kernel.netlink.wire import CREATE, REPLACE, message, nested, text, u32

INGRESS, EGRESS = 0xFFFFFFF2, 0xFFFFFFF3

_NEWQDISC, _DELQDISC, _NEWTFILTER = 36, 37, 44
_CLSACT = 0xFFFFFFF1
_KIND, _OPTIONS = 1, 2
_FD, _NAME, _FLAGS = 6, 7, 8  # TCA_BPF_…
_DIRECT_ACTION = 1
_ETH_P_ALL = 3
_PRIORITY = 1


def _header(index: int, handle: int, parent: int, info: int = 0) -> bytes:
    return struct.pack("=BxxxiIII", socket.AF_UNSPEC, index, handle, parent, info)


def clsact(index: int) -> bytes:
    """Add the clsact qdisc, which provides the hooks, to a link that lacks it."""
    return message(_NEWQDISC, CREATE | REPLACE, _header(index, 0xFFFF0000, _CLSACT) + text(_KIND, "clsact"))


def no_clsact(index: int) -> bytes:
    """Delete a link's clsact qdisc, with all programs at its hooks."""
    return message(_DELQDISC, 0, _header(index, 0xFFFF0000, _CLSACT))


def program(index: int, hook: int, descriptor: int, name: str) -> bytes:
    """Run a program for each frame that comes in by a link (INGRESS), or leaves by it (EGRESS)."""
    info = _PRIORITY << 16 | socket.htons(_ETH_P_ALL)
    options = nested(_OPTIONS, u32(_FD, descriptor), text(_NAME, name), u32(_FLAGS, _DIRECT_ACTION))
    return message(
        _NEWTFILTER, CREATE | REPLACE, _header(index, 1, hook, info) + text(_KIND, "bpf") + options
    )
