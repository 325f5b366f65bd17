"""A lease on a replicated volume is the managers' promise that no copy takes over for a time. Pure."""

from msgspec.structs import replace

from cluster.objects import Node, ReplicatedVolume
from cluster.volumes.leases import Grant, Held, Holder
from manager.replicated_volumes.decide import with_error
from manager.replicated_volumes.nodes import address, host
from manager.store import View

SIZE_STEP = 0.05
"""A size is written when it has changed by this share."""


def renewed(volume: ReplicatedVolume, delay: int, held: Held | None) -> ReplicatedVolume:
    """Return the record as it must be before its owner gets a lease of this delay.

    `leased` falls only when the owner shows that it has the shorter lease, and has not been granted another.
    """
    if held is None or held.generation != volume.generation:
        return replace(volume, leased=max(volume.leased, delay))
    leased = max(delay, held.delay if held.version == volume.version else volume.leased)
    changed = held.size >= 0 and abs(held.size - volume.size) > SIZE_STEP * volume.size
    size = held.size if changed else volume.size
    volume = with_error(volume, volume.node_id, held.error)
    return replace(
        volume, leased=leased, size=size, storage=held.storage[:16] or volume.storage, in_use=held.in_use
    )


def grant(view: View, volume: ReplicatedVolume, delay: int) -> Grant:
    """Return the lease, with the nodes that could take the volume over."""
    nodes = view.by_id(Node)
    ids = sorted({*volume.receivers, *(copy.node_id for copy in volume.copies)} - {volume.node_id})
    holders = tuple(Holder(id, host(nodes, id), address(nodes, id)) for id in ids)
    has_copies = bool(volume.copies)
    return Grant(volume.id, volume.generation, delay, volume.version, holders, has_copies, volume.capacity)
