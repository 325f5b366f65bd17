"""Answers users' requests, sent by nodes, to mount, replace, remove or inspect a volume."""

from msgspec.structs import replace

from cluster.errors import Conflict, Forbidden
from cluster.objects import Node, ReplicatedVolume
from cluster.volumes import calls
from cluster.volumes.backup import CopyMarks, RestoredCopy, Survey
from cluster.volumes.calls import Recorded
from cluster.volumes.catalog import Claimed, Removed
from cluster.volumes.holdings import holdings
from cluster.volumes.replicated import (
    Folder,
    Locate,
    Located,
    Mounted,
    Mounting,
    Named,
    Replace,
    Replaced,
    Status,
    Storage,
    options,
)
from cluster.volumes.sync import Refill, Refilling
from manager.api.access import Access
from manager.backup.holds import restored_mark
from manager.local_volumes import by_hand
from manager.local_volumes.catalog import Uses
from manager.replicated_volumes import operations, rediscovery
from manager.replicated_volumes.adoption import adopt
from manager.replicated_volumes.drbd.refill import refilled
from manager.replicated_volumes.status import status
from manager.replicated_volumes.survey import survey
from manager.replicated_volumes.sync_admission import check_possible, check_replication, check_size
from manager.replicated_volumes.tickets import check_ticket, ticket
from manager.replicated_volumes.users import services_naming
from manager.restores import way_back
from manager.rpc.storage import sync_volumes
from manager.rpc.storage import volume_records as records
from manager.rpc.storage.volume_calls import serves
from manager.store import Transaction


@serves(calls.MOUNT)
async def mount(access: Access, node_id: str, asked: Mounting) -> Mounted:
    """Tell a node whether it may mount a volume, and create the volume if asked to."""
    view = await access.confirmed()
    volume = view.get(ReplicatedVolume, asked.volume)
    if volume is not None and operations.exists(volume):
        if asked.options and not asked.create:  # a user's; with `create` they may be a folder's old ones
            check_replication(volume, wanted := options(asked.options))
            check_size(volume, wanted.size or wanted.capacity)
            if wanted.capacity > volume.capacity:
                raise Conflict(f"volume {volume.id} exists: `shoal volume resize` gives it another size")
        return operations.mounted(view, volume, node_id)
    if asked.options and options(asked.options).size:
        check_possible(view, asked.volume, node_id=node_id)
    if not asked.create:
        return Mounted()
    if options(asked.options).size or (volume is not None and volume.sync is not None):
        return await sync_volumes.create(access, node_id, asked)

    def create(tx: Transaction) -> Mounted:
        before = tx.get(ReplicatedVolume, asked.volume)
        if before is not None and operations.exists(before):
            return operations.mounted(tx, before, node_id)
        folder = Folder(asked.volume, options=asked.options, labels=asked.labels)
        if before is not None:
            after = operations.created(before, folder, node_id, access.clock.now())
        elif obstacle := rediscovery.obstacle(tx, asked.volume, node_id):
            return Mounted(exists=True, refusal=obstacle.wait)
        else:
            after = rediscovery.founded(tx, folder, node_id, access.clock.now())
        records.put(tx, before, after)
        emptied = before is not None and node_id in before.folders
        return replace(operations.mounted(tx, after, node_id), empty=emptied)

    return await access.store.update_retrying(create)


@serves(calls.STORAGE)
async def storage(access: Access, node_id: str, asked: Named) -> Storage:
    """Tell a node of 0.5.0, which asks, that it may keep volumes in disk images."""
    return Storage(images=True)


@serves(calls.LOCATE)
async def locate(access: Access, node_id: str, asked: Locate) -> Located:
    """Locate a volume for a manager, with a ticket unless it is for an export."""
    view = await access.confirmed()
    if not operations.is_manager(view, node_id):
        raise Forbidden("this node is not a manager: type the command on one")
    location = operations.located(view, asked)
    if asked.action != "export":
        location = replace(location, ticket=ticket(view, asked.volume, location.node_id, access.clock.now()))
    return location


@serves(calls.SURVEY)
async def surveyed(access: Access, node_id: str, asked: Named) -> Survey:
    """Tell a manager which volumes a backup takes."""
    view = await access.confirmed()
    if not operations.is_manager(view, node_id):
        raise Forbidden("this node is not a manager: type the command on one")
    return survey(view)


@serves(calls.COPY_MARKS)
async def copy_marks(access: Access, node_id: str, asked: RestoredCopy) -> CopyMarks:
    """Tell a manager which mark a restored local volume gets, and which its node has reported."""
    view = await access.confirmed()
    if not operations.is_manager(view, node_id):
        raise Forbidden("this node is not a manager: type the command on one")
    restore, now = cluster.restore if (cluster := view.cluster()) else None, access.clock.now()
    if restore is not None and restore.returns_to is not None:
        new, refused = way_back.mark_for(view, restore.returns_to, asked.name, asked.node_id, now)
    else:
        new, refused = restored_mark(view, asked.name, asked.node_id, asked.origin, now), False
    options = by_hand.device_options(Uses(view).mounts[asked.name].values()) if asked.origin else {}
    return CopyMarks(new, holdings(view.get(Node, asked.node_id))[asked.name].mark, options, refused)


@serves(calls.REPLACE)
async def replace_data(access: Access, node_id: str, asked: Replace) -> Replaced:
    """Replace a volume's data, for the node that got a manager's ticket."""
    check_ticket(await access.confirmed(), asked.ticket, asked.volume, node_id, access.clock.now())

    def write(tx: Transaction) -> Replaced:
        before = tx.get(ReplicatedVolume, asked.volume)
        after, answer = operations.replaced(tx, before, asked, node_id, access.clock.now())
        if after is not None:
            records.put(tx, before, after, by=asked.user if asked.commit else None)
        return answer

    return await access.store.update_retrying(write)


@serves(calls.REFILL)
async def refill(access: Access, node_id: str, asked: Refill) -> Refilling:
    """Let the node that got a manager's ticket fill a sync volume, or convert a volume."""
    await access.confirmed()

    def write(tx: Transaction) -> Refilling:
        before, now = tx.get(ReplicatedVolume, asked.volume), access.clock.now()
        check_ticket(tx, asked.ticket, asked.volume, node_id, now)
        after, answer = refilled(tx, before, asked, node_id, now)
        if asked.step != "check":
            records.put(tx, before, after, by=asked.user)
            for service in services_naming(tx, asked.volume) if asked.convert else ():
                adopt(tx, service, any_mode=True)
        return replace(answer, ticket=ticket(tx, asked.volume, node_id, now))

    return await access.store.update_retrying(write)


@serves(calls.REMOVE)
async def remove(access: Access, node_id: str, asked: Named) -> Recorded:
    """Remove a volume. An unknown volume is no error: no service ever used it."""

    def write(tx: Transaction) -> None:
        if (known := tx.get(ReplicatedVolume, asked.volume)) is not None:
            records.put(tx, known, operations.removed(tx, known, node_id, force=asked.force), by=asked.user)

    await access.store.update_retrying(write)
    return Recorded()


@serves(calls.CLAIMED)
async def claimed(access: Access, node_id: str, asked: Named) -> Claimed:
    """Say which of the node's local volumes guarded services have claimed."""
    return by_hand.claimed(access.store.view(), node_id)


@serves(calls.REMOVED)
async def removed_local(access: Access, node_id: str, removed: Removed) -> Recorded:
    """Record that the node has removed local volumes."""
    await access.store.update_retrying(lambda tx: by_hand.drop_claims(tx, node_id, removed.names))
    return Recorded()


@serves(calls.STATUS)
async def told(access: Access, node_id: str, asked: Named) -> Status:
    """Return a volume's status."""
    view = access.store.view()
    volume = view.get(ReplicatedVolume, asked.volume)
    return Status(status(view, volume, access.clock.now()) if volume is not None else {})
