"""This module reads from the cluster what a backup stores."""

from collections.abc import AsyncIterator

from shoal.daemon.backup.manifest import Missing
from shoal.daemon.backup.run import Inventory
from shoal.daemon.swarm.parts import SwarmParts

_NO_DATA = Missing("data", "volumes and images", "a scheduled backup has only the cluster's state")


class ClusterContents:
    """These are the contents of the cluster that this node manages."""

    def __init__(self, swarm: SwarmParts) -> None:
        self._swarm = swarm

    def state(self, passphrase: str) -> AsyncIterator[bytes]:
        """Yield the managers' state, as `shoal cluster backup` writes it."""
        return self._swarm.proxy.download("/shoal/cluster/backup", {"Passphrase": passphrase})

    async def inventory(self) -> Inventory:
        """Return what a backup has beside the state, and what it lacks."""
        return Inventory(sources=[], failed=[], left_out=[_NO_DATA])
