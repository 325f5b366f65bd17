"""What a cluster is used for besides plain services. A seed has some of it, so that many seeds stay cheap."""

from random import Random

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
}
"""In how many of the seeds each has its client."""


def parts_of(seed: int) -> frozenset[str]:
    """Those of one seed."""
    return frozenset(name for name, share in SHARES.items() if Random(f"{seed} has {name}").random() < share)
