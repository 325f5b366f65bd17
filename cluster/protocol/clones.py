"""A machine asks the leader whether another one has its node's identity: POST /machines/{node_id}."""

import msgspec

from cluster.protocol.messages import ManagerAddress


class Claim(msgspec.Struct, frozen=True):
    """A machine claims its node's identity. `instance` and `address` are those of its agent's hello."""

    instance: str
    address: str
    refused: bool = False
    """It was refused earlier, and only reports that it still exists."""
    choice: int = 0
    watched_for: int = 0
    """A manager that asks at a former address tells its `Membership.choice`, and how long (ns) it has run."""


class Verdict(msgspec.Struct, frozen=True):
    """`holder` is the address of another machine that is connected as this node, or ""."""

    holder: str = ""
    managers: tuple[ManagerAddress, ...] = ()
    choice: int = 0
    """This is the `Membership.choice` of the connected machine."""
    followed: bool = False
    """Other nodes are connected to this leader."""


def clone_advice(where: str, holder: str) -> str:
    """Return what to do on a refused machine. `where` names that machine, and `holder` is the other's IP."""
    return (
        f"If the machine at {holder} is the clone, or is gone for good, make sure that it is off and run "
        f"`shoal swarm reclaim` {where}. Otherwise run `shoal swarm leave` {where}, give it its own "
        "hostname, and join it as a new node."
    )
