"""Checks the definition of a floating address."""

import re
from ipaddress import IPv6Address

from cluster.errors import InvalidArgument
from cluster.objects import FloatingAddress
from cluster.seams import SECOND
from cluster.values.addresses import address

MAX_FLOATING_ADDRESSES = 16
_MAX_COMMAND, _MAX_CONSTRAINTS, _MAX_TIMEOUT = 4096, 16, 120 * SECOND
_INTERFACE = re.compile(r"[A-Za-z0-9_.@-]{1,15}")


def floating_ip(text: str) -> str:
    """Return an address in its usual form. Raises InvalidArgument unless clients could reach a node at it."""
    bare, slash, _ = text.partition("/")
    parsed = address(bare)
    if slash:
        raise InvalidArgument(f"a floating address has no prefix length: write {parsed}")
    mapped = isinstance(parsed, IPv6Address) and parsed.ipv4_mapped is not None
    local = parsed.is_loopback or parsed.is_link_local or parsed.is_unspecified
    if mapped or local or parsed.is_multicast or parsed.is_reserved:
        raise InvalidArgument(
            f"{parsed} can't be a floating address: give a unicast address that clients reach"
        )
    return str(parsed)


def check_floating_address(wanted: FloatingAddress) -> None:
    """Raise InvalidArgument for an option that no node could carry out."""
    if wanted.interface and not _INTERFACE.fullmatch(wanted.interface):
        raise InvalidArgument(f"{wanted.interface[:40]!r} is no name of a network interface, such as eth0")
    if wanted.command and not wanted.command.strip():
        raise InvalidArgument("the command is blank: leave it out for an address on a LAN")
    if len(wanted.command) > _MAX_COMMAND or "\0" in wanted.command:
        raise InvalidArgument(f"a command has at most {_MAX_COMMAND} characters, and no NUL: use a script")
    if not SECOND <= wanted.timeout <= _MAX_TIMEOUT:
        raise InvalidArgument("the command's timeout must be between 1s and 2m")
    if len(wanted.constraints) > _MAX_CONSTRAINTS or any(len(each) > 1024 for each in wanted.constraints):
        raise InvalidArgument(f"an address has at most {_MAX_CONSTRAINTS} constraints of 1024 characters")
