"""What a cluster is used for besides plain services. A seed has some of it, so that many seeds stay cheap."""

from random import Random

from cluster.objects import SYNC_VOLUMES
from cluster.objects.formats import KNOWS_NEWEST

SHARES = {
    "jobs": 0.4,
    "load": 0.3,
    "stacks": 0.3,
    "traveller": 0.3,
    "periodic": 0.25,
    "priorities": 0.25,
    "devices": 0.2,
    "csi": 0.25,
    "following": 0.25,
    "local": 0.2,
    "http": 0.25,
    "moves": 0.25,
    "hooks": 0.3,
    "sync": 0.2,
    "deployments": 0.2,
}
"""In how many of the seeds each has its client."""
FIRST_SEED = {"sync": 101, "deployments": 101}
"""Earlier seeds lack these parts, which have tests of their own."""
RECOVERY = "recovery"
"""This part runs alone, as its restores of the managers undo what other clients were promised."""


def parts_of(seed: int) -> frozenset[str]:
    """Those of one seed."""
    chosen = (name for name, share in SHARES.items() if Random(f"{seed} has {name}").random() < share)
    return frozenset(name for name in chosen if seed >= FIRST_SEED.get(name, seed))


def features(parts: frozenset[str]) -> tuple[str, ...]:
    """Return what the nodes of a run with these parts announce."""
    more = (SYNC_VOLUMES,) if "sync" in parts else ()
    return (KNOWS_NEWEST, *more)
