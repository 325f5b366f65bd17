"""Answers the nodes' requests about sync volumes (`manager.replicated_volumes.drbd`)."""

from collections.abc import Callable

from cluster.errors import Conflict
from cluster.objects import ReplicatedVolume
from cluster.rbac import SHOAL
from cluster.volumes.calls import Reply
from cluster.volumes.replicated import Answer, Mounted, Mounting, Use, options
from cluster.volumes.sync import Order, Report
from manager.api.access import Access
from manager.replicated_volumes import operations
from manager.replicated_volumes import sync_records as records
from manager.replicated_volumes.drbd import foreign, restored, tasks
from manager.replicated_volumes.drbd.orders import no_order
from manager.replicated_volumes.drbd.refill import after_conversion
from manager.replicated_volumes.drbd.reports import reported
from manager.replicated_volumes.sync_admission import check_possible
from manager.rpc.storage import volume_records
from manager.store import Transaction, View

Decision = tuple[ReplicatedVolume | None, Reply]


async def report(access: Access, node_id: str, received: Report) -> Order:
    """Record a node's report, and return its order."""

    def decide(view: View, volume: ReplicatedVolume | None) -> Decision[Order]:
        now, report = access.clock.now(), received if volume else restored.as_brought(view, received)
        if volume is None and not records.unsupported(view, report.volume, node_id):
            volume = restored.adopted(view, node_id, report, now)
        if volume is None:
            return volume, no_order(report.volume)
        if foreign.is_foreign(view, volume, node_id, report):
            return foreign.answered(view, volume, node_id, report, now)
        if volume.sync is None:
            volume = restored.converted(view, volume, node_id, report, now)
        if volume.sync is None:
            return volume, after_conversion(volume, node_id, report)
        return reported(view, volume, node_id, report, now)

    return await _decided(access, received.volume, decide)


async def use(access: Access, node_id: str, asked: Use, *, starts: bool) -> Answer:
    """Answer a task that is being prepared, or that `starts`. Raises Conflict."""

    def decide(view: View, volume: ReplicatedVolume | None) -> Decision[Answer]:
        task, wants = volume_records.asking_task(view, node_id, asked)
        now = access.clock.now()
        known = tasks.admitted(view, volume, asked.volume, wants, task, now)
        if isinstance(known, Answer):
            return volume, known
        if why := tasks.no_room(view, known, task, asked.spare, new=volume is None):
            return volume, Answer(wait=why, sync=True)
        return (tasks.take if starts else tasks.find)(view, known, task, now)

    return await _decided(access, asked.volume, decide)


async def create(access: Access, node_id: str, asked: Mounting) -> Mounted:
    """Create a volume for a container that is no task. Raises ShoalError."""

    def decide(view: View, volume: ReplicatedVolume | None) -> Decision[Mounted]:
        if volume is None:
            check_possible(view, asked.volume, node_id=node_id)
            wants = options(asked.options)._replace(labels=tuple(sorted(asked.labels.items())))
            volume = records.created(view, asked.volume, wants, node_id, access.clock.now())
        elif not operations.exists(volume):
            raise Conflict(f"volume {asked.volume} is being removed: try again when that is done")
        return volume, operations.mounted(view, volume, node_id)

    return await _decided(access, asked.volume, decide)


async def _decided(
    access: Access, name: str, decide: Callable[[View, ReplicatedVolume | None], Decision[Reply]]
) -> Reply:
    """Answer from a confirmed state; if the record changes, only once Raft has committed that."""
    view = await access.confirmed()
    known = view.get(ReplicatedVolume, name)
    after, reply = decide(view, known)
    if after == known:
        return reply

    def write(tx: Transaction) -> Reply:
        before = tx.get(ReplicatedVolume, name)
        after, reply = decide(tx, before)
        if after is not None:
            volume_records.put(tx, before, after, by=SHOAL)
        return reply

    return await access.store.update_retrying(write)
