"""Replicated volumes reach `worker.sync_volumes`, which is loaded on first use, through this interface."""

from collections.abc import Collection
from contextlib import AbstractAsyncContextManager
from typing import Protocol

from cluster.objects import SetAside


class Mirrors(Protocol):
    """Mirrors keeps this node's copies of sync volumes as the managers order."""

    async def run(self) -> None:
        """Keep the copies until cancelled."""

    def follow(self, names: Collection[str]) -> None:
        """Report on these volumes now, and from now on."""

    def include(self, names: Collection[str]) -> None:
        """Begin to report on those of these volumes that are not followed yet."""

    def folder(self, name: str, labels: Collection[tuple[str, str]]) -> None:
        """Make a volume's folder, so that a container can be created with it. Raises ShoalError, OSError."""

    def usable(self, name: str) -> bool:
        """Tell whether this node is a volume's primary, and has it mounted."""

    async def mounted(self, name: str) -> None:
        """Return once a volume is usable. Raises ShoalError if it does not become so soon."""

    def serving(self, name: str) -> AbstractAsyncContextManager[None]:
        """Wait like `mounted`, and keep the volume mounted for the block."""

    def fenced(self, name: str, container: str) -> str:
        """Say why a container was killed, if that was for this volume; else ""."""

    def set_aside(self, name: str) -> tuple[SetAside, ...]:
        """Return what this node has set aside of a volume. This blocks."""

    async def remove(self, name: str) -> None:
        """Stop a volume's device and delete its files, for a user. Raises ShoalError, OSError."""
