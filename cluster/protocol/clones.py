"""A machine asks the leader whether another one has its node's identity: POST /machines/{node_id}."""

import msgspec

from cluster.protocol.messages import ManagerAddress


class Claim(msgspec.Struct, frozen=True):
    """A machine claims its node's identity. `instance` and `address` are those of its agent's hello."""

    instance: str
    address: str
    refused: bool = False
    """It was refused earlier, and only reports that it still exists."""


class Verdict(msgspec.Struct, frozen=True):
    """`holder` is the address of another machine that is connected as this node, or ""."""

    holder: str = ""
    managers: tuple[ManagerAddress, ...] = ()


def clone_advice(where: str, holder: str) -> str:
    """Return what to do on a refused machine. `where` names that machine, and `holder` is the other's IP."""
    return (
        f"To make it a new node, run `shoal swarm leave` {where}, give it its own hostname, and join it "
        f"again. If the machine at {holder} is gone for good, run `shoal swarm reclaim` {where} instead."
    )
