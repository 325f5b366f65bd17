"""Defines the interface of a network driver, and the drivers that have no devices here.

Drivers keep no state: `open` makes a network's devices or finds them, and `sweep` removes what no known
network has.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from typing import Protocol

from cluster.errors import Forbidden
from cluster.objects.claims import Claim
from cluster.seams import Random
from cluster.spec import NetworkSpec
from netplane.model import LocalNetwork, Segment
from netplane.networks.pool import Pool


@dataclass(frozen=True)
class Draft:
    """A draft describes a network to be created. `others` are the node's existing networks; `pools` are the
    operator's default address pools, for networks that name no subnet. No container may get one of the
    `floating` addresses."""

    id: str
    spec: NetworkSpec
    driver: str
    created_at: int
    rng: Random
    others: Collection[LocalNetwork] = field(default=())
    predefined: bool = False
    pools: Collection[Pool] = field(default=())
    floating: Collection[str] = field(default=())
    claims: Collection[Claim] = field(default=())
    """A chosen subnet avoids these, as far as the pools allow."""


class Driver(Protocol):
    """A driver serves all networks of its kind. It is stateless: the kernel and the list of networks hold the
    state. Its methods block, and raise NetworkError or InvalidArgument with a message for the user.

    `netplane.kernel.interfaces` attaches sandboxes to the segment that `open` returns, by two kinds of links.
    """

    def plan(self, draft: Draft) -> LocalNetwork:
        """Validate the draft and fill in what it leaves open. Nothing is created."""

    def open(self, network: LocalNetwork) -> Segment | None:
        """Create the network's devices, or update those of an earlier run, and return its segment.

        None means that sandboxes don't attach to such networks. On failure the caller closes the network.
        """

    def check(self, segment: Segment) -> None:
        """Check that sandboxes can attach to a new network, and leave no trace."""

    def close(self, network: LocalNetwork, others: Collection[LocalNetwork]) -> None:
        """Remove what `open` created, unless `others` need it too. A missing device is no error."""

    def sweep(self, known: Collection[LocalNetwork]) -> None:
        """Remove the devices of unknown networks, which a crashed earlier run left."""

    def describe(self, network: LocalNetwork) -> Mapping[str, str]:
        """Return the options as `docker network inspect` shows them."""


class Plain:
    """This driver serves networks that have no devices: `host`, `none` and config-only networks."""

    def plan(self, draft: Draft) -> LocalNetwork:
        """Return the network as requested."""
        return LocalNetwork(
            draft.id,
            draft.spec.name,
            draft.driver,
            draft.created_at,
            draft.spec,
            predefined=draft.predefined,
        )

    def open(self, network: LocalNetwork) -> Segment | None:
        """Return None: such a network is a sandbox's mode and has no segment."""
        return None

    def check(self, segment: Segment) -> None:
        """Do nothing: there is no segment to check."""

    def close(self, network: LocalNetwork, others: Collection[LocalNetwork]) -> None:
        """Do nothing: there is no device to remove."""

    def sweep(self, known: Collection[LocalNetwork]) -> None:
        """Do nothing: this driver leaves no devices behind."""

    def describe(self, network: LocalNetwork) -> Mapping[str, str]:
        """Return the options as given."""
        return dict(network.spec.options or {})


class OverlayNetworks(Plain):
    """This driver refuses to create overlay networks locally: their devices follow the managers' records
    (netplane.networks.overlay)."""

    def plan(self, draft: Draft) -> LocalNetwork:
        """Raise Forbidden: only the managers create overlay networks."""
        raise Forbidden("networks of driver overlay are the cluster's: this node is no swarm manager")
