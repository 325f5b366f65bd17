"""Replicated volumes reach the rest of the cluster through this interface."""

from contextlib import AbstractAsyncContextManager
from typing import Protocol

from cluster.volumes.calls import Transport
from cluster.volumes.leases import Holder, Promise
from worker.replicated_volumes.copying.pipes import Stream


class Managers(Transport, Protocol):
    """The managers know where a volume's data is, and connect this node to others."""

    @property
    def present(self) -> bool:
        """Tell whether this node is in a cluster."""

    def copy(self, volume: str, source: str, *, address: str = "") -> AbstractAsyncContextManager[Stream]:
        """Connect to a node about a volume: at its address, or else through the leader. Raises ShoalError."""

    def give(self, transfer: str) -> AbstractAsyncContextManager[Stream]:
        """Connect to the node that waits at the leader. Raises ShoalError."""

    async def promise(self, holder: Holder, asked: Promise) -> None:
        """Get a holder's promise. Raises ShoalError."""
