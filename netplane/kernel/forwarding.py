"""Who turned on a host's IP forwarding decides whether it routes for others than its containers. Pure."""

from enum import StrEnum

import msgspec
from msgspec.structs import replace

SWITCHES = {"ip": "ipv4/ip_forward", "ip6": "ipv6/conf/all/forwarding"}
"""These sysctls below `net` turn on each family's forwarding."""
SETTING = "ip-forward-no-drop"


class Origin(StrEnum):
    """This says who turned forwarding on."""

    OFF = "off"
    SHOAL = "shoal"
    HOST = "host"


class Forwarding(msgspec.Struct, frozen=True):
    """This is what is known of one family's forwarding since the host booted."""

    origin: Origin = Origin.OFF
    links: tuple[str, ...] = ()
    """These links had forwarding of their own when Shoal turned it on for all."""
    overruled: bool = False
    """The host's files asked for forwarding while it was off, so they are not what sets this kernel."""

    def is_shoals(self, *, configured: bool) -> bool:
        """Return whether forwarding is on for Shoal alone. Args: configured: the host's files ask for it."""
        return self.origin is Origin.SHOAL and (self.overruled or not configured)

    def drops(self, *, configured: bool) -> bool:
        """Return whether the rules are to drop transit. They stand ready while forwarding is off."""
        return self.origin is Origin.OFF or self.is_shoals(configured=configured)


def while_off(before: Forwarding, links: tuple[str, ...], *, needed: bool, configured: bool) -> Forwarding:
    """Return what holds for forwarding that is off, once Shoal has turned it on if it is `needed`."""
    if not needed:
        return Forwarding(links=links)
    if configured and before.origin is not Origin.OFF and not before.overruled:
        return Forwarding(Origin.HOST)  # a router that somebody turned off for a moment
    return Forwarding(Origin.SHOAL, links or before.links, overruled=configured)


def while_on(before: Forwarding, *, configured: bool) -> Forwarding:
    """Return what holds for forwarding that is on."""
    if before.origin is Origin.SHOAL:
        return replace(before, overruled=before.overruled and configured)
    return Forwarding(Origin.HOST)
