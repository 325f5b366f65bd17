"""A back end replicates a volume: by periodic copies, or by DRBD. The controllers, the API and the reports
use either through this one interface. Pure."""

from collections.abc import Iterator, Mapping
from typing import Protocol

from cluster.objects import Failover, ReplicatedVolume
from cluster.values.problem import Problem
from manager.replicated_volumes.copies import Copies
from manager.replicated_volumes.drbd.backend import Drbd
from manager.store import View


class Backend(Protocol):
    """A back end decides about one volume. `now` is Unix time in ns."""

    def settled(self, view: View, volume: ReplicatedVolume, now: int) -> ReplicatedVolume | None:
        """Return the record up to date with nodes and services; None: nothing is left of a removed volume."""

    def settle_at(self, view: View, volume: ReplicatedVolume) -> int | None:
        """Return the time from which `settled` says otherwise though nothing has changed, if there is one."""

    def orders(self, view: View, volume: ReplicatedVolume) -> Mapping[str, object]:
        """Return what the nodes are to do, by node id."""

    def due(self, view: View, volume: ReplicatedVolume, now: int) -> list[ReplicatedVolume]:
        """Return the records after a failover that the controller is to write now."""

    def by_hand(
        self, view: View, volume: ReplicatedVolume, node_id: str, user: str, now: int, *, force: bool
    ) -> tuple[ReplicatedVolume, Failover]:
        """Fail over to a node that a user names ("": the best one). The new record lists the failover only if
        that may lose writes. Raises FailedPrecondition."""

    def problems(self, view: View, volume: ReplicatedVolume, now: int) -> Iterator[Problem]:
        """Yield the problems of the owner and the replicas."""

    def status(self, view: View, volume: ReplicatedVolume, now: int) -> dict[str, str]:
        """Return the replicas' lines of `docker volume inspect`."""

    def summary(self, view: View, volume: ReplicatedVolume, now: int) -> str:
        """Say in a few words where the replicas are."""


def backend_of(volume: ReplicatedVolume) -> Backend:
    """Return a volume's back end."""
    if volume.sync is None:
        return Copies()
    return Drbd()
