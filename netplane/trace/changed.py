"""Reports where a packet's path meets devices or sysctls that another program changed."""

from netplane.firewalls.ruleset import Verdict
from netplane.networks.devices import SYSCTLS
from netplane.trace.progress import Walk

_ADVICE = (
    "shoald puts it back by itself, ever later if it comes again and again: its log says so, and "
    "docs/how-to/host-network.md which program does such things and how to stop it"
)


def as_made(walk: Walk, *parts: str) -> bool:
    """Return whether parts (netplane.networks.devices) are intact, and record a failed step if not."""
    for part in parts:
        if how := walk.scene.flaws.get(part):
            walk.bad("way", f"somebody else changed what Shoal made on this node: {how}", _ADVICE)
            return False
    return True


def bridged(walk: Walk) -> bool:
    """Return whether frames within a network bypass the host's firewall, or are allowed by it."""
    chains = (chain for table in walk.scene.firewalls for chain in table.at("forward"))
    drops = any(chain.policy is Verdict.DROP for chain in chains)
    return not drops or "net.bridge." not in walk.scene.flaws.get(SYSCTLS, "") or as_made(walk, SYSCTLS)
