"""Compares the links that Shoal made with their current state. It does no I/O."""

from collections.abc import Collection
from dataclasses import dataclass

from netplane.kernel.links import Link


@dataclass(frozen=True)
class MadeLink:
    """This is the desired state of a link that Shoal made; "" and 0 match any value."""

    name: str
    index: int
    mac: str = ""
    mtu: int = 0
    master: int = 0
    addresses: tuple[str, ...] = ()
    shared: bool = False  # a user's own, unless it says that Shoal made it


def flaw(made: MadeLink, actual: Link | None, addresses: Collection[str] | None = None) -> str:
    """Describe how others changed a link; return "" if it is intact.

    Args: found: the link with that index; addresses: its current addresses, or None to skip that check.
    """
    name = made.name
    if actual is None:
        return f"{name} is gone"
    if not actual.up:
        return f"{name} is down"
    if made.mac and actual.mac != made.mac:
        return f"{name} has the MAC address {actual.mac} instead of {made.mac}"
    if made.mtu and actual.mtu != made.mtu:
        return f"{name} has an MTU of {actual.mtu} instead of {made.mtu}"
    if made.master and actual.master != made.master:
        return f"{name} is no port of its bridge any more"
    missing = [each for each in made.addresses if addresses is not None and each not in addresses]
    return f"{name} lost the address {missing[0]}, or the route to it" if missing else ""
