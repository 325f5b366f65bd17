"""Replicated volumes reach the rest of the cluster through this interface."""

from contextlib import AbstractAsyncContextManager
from typing import Protocol, TypeVar

import msgspec

from cluster.volumes.leases import Holder, Promise
from worker.replicated_volumes.copying.pipes import Stream

T = TypeVar("T")
Nothing = dict[str, object]


class Managers(Protocol):
    """The managers know where a volume's data is, and connect this node to others."""

    @property
    def present(self) -> bool:
        """Tell whether this node is in a cluster."""

    async def ask(self, path: str, request: msgspec.Struct, kind: type[T], *, patient: bool = True) -> T:
        """Ask the managers. Raises ShoalError, OlderManagers among them; if `patient`, only after waiting for
        a new leader."""

    def copy(
        self, volume: str, source: str, *, still: bool, address: str = ""
    ) -> AbstractAsyncContextManager[Stream]:
        """Connect to a node about a volume: at its address, or else through the leader. Raises ShoalError."""

    def give(self, transfer: str) -> AbstractAsyncContextManager[Stream]:
        """Connect to the node that waits at the leader. Raises ShoalError."""

    async def promise(self, holder: Holder, asked: Promise) -> None:
        """Get a holder's promise. Raises ShoalError."""
