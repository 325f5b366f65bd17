"""Answers the nodes' requests about replicated volumes (`manager.replicated_volumes`)."""

from collections.abc import Callable
from functools import partial

from aiohttp import web

from cluster.errors import Conflict, Forbidden, InvalidArgument, NotFound, Unavailable
from cluster.objects import Node, ReplicatedVolume, Task
from cluster.protocol.messages import VolumeWanted
from cluster.rbac import Caller
from cluster.volumes import calls
from cluster.volumes.calls import Recorded
from cluster.volumes.catalog import Doomed, Leftovers
from cluster.volumes.holdings import holdings, without_replica
from cluster.volumes.leases import LeaseRequest, Leases, Release
from cluster.volumes.moves import MoveReport
from cluster.volumes.replicated import (
    Allowed,
    Answer,
    Ask,
    Copied,
    CopyAssignments,
    CopyError,
    Disown,
    Folder,
    Named,
    Peer,
    Use,
    Verdict,
    options,
    volumes_of,
)
from cluster.volumes.sync import Order, Report
from manager.api.access import ACCESS, Access
from manager.api.app import Handler, not_done, on_the_leader
from manager.data_moves import nodes as moves
from manager.dispatcher.channel import Sessions
from manager.removals import nodes as removals
from manager.replicated_volumes import decide, failover, leases, operations, rediscovery
from manager.replicated_volumes.failover import delay_of
from manager.replicated_volumes.nodes import reached
from manager.replicated_volumes.transfers import Transfers
from manager.rpc.storage import (
    sync_volumes,
    volume_users,  # noqa: F401  (it declares handlers)
)
from manager.rpc.storage import volume_records as records
from manager.rpc.storage.volume_calls import HANDLERS, serves
from manager.rpc.websocket import connected
from manager.store import Transaction, View

TRANSFERS: web.AppKey[Transfers] = web.AppKey("volume_transfers", Transfers)
SESSIONS: web.AppKey[Callable[[], Sessions]] = web.AppKey("volume_sessions")


def routes(
    app: web.Application,
    own_node: Callable[[Handler], Handler],
    forwarded: str,
    sessions: Callable[[], Sessions],
) -> None:
    """Add the handlers, for nodes and, under the prefix `forwarded`, for managers that pass them on."""
    app[TRANSFERS] = Transfers(app[ACCESS].rng)
    app[SESSIONS] = sessions
    for path, handler in HANDLERS.items():
        there = on_the_leader(handler)
        app.router.add_post(f"/following/{{node_id}}{path}", own_node(there))
        app.router.add_post(f"{forwarded}/following/{{node_id}}{path}", there)
    # These two go through the leader itself, not through another manager as well.
    app.router.add_get("/following/{node_id}/copy", own_node(copy))
    app.router.add_get("/following/{node_id}/give", own_node(give))


@serves(calls.FIND)
async def find(access: Access, node_id: str, asked: Use) -> Answer:
    """Tell a node where to copy a volume from, or that it must wait."""
    view = access.store.view()
    if _is_sync(view, asked):
        return await sync_volumes.use(access, node_id, asked, starts=False)
    volume = view.get(ReplicatedVolume, asked.volume)
    if volume is None and (wait := rediscovery.obstacle(view, asked.volume)):
        return wait
    if volume is None or not operations.exists(volume):
        return Answer(wait=decide.hides_data(view, asked.volume, view.get(Task, asked.task_id)))
    return decide.find(view, volume, node_id)


@serves(calls.TAKE)
async def take(access: Access, node_id: str, asked: Use) -> Answer:
    """Decide whether a task's node may take ownership of a volume, and record that."""
    if _is_sync(access.store.view(), asked):
        return await sync_volumes.use(access, node_id, asked, starts=True)

    def write(tx: Transaction) -> Answer:
        if _is_sync(tx, asked):
            raise Unavailable(f"volume {asked.volume} has just been created as a sync volume")
        task, wants = records.asking_task(tx, node_id, asked)
        before = tx.get(ReplicatedVolume, asked.volume)
        if before is None and (wait := rediscovery.obstacle(tx, asked.volume)):
            return wait
        known = decide.wanted(before, asked.volume, wants, access.clock.now())
        after, answer = decide.take(tx, known, task, access.clock.now(), asked.copied)
        records.put(tx, before, after)
        return answer

    return await access.store.update_retrying(write)


def _is_sync(view: View, asked: Use) -> bool:
    """Tell whether a volume is a sync volume, or a task wants it to be one."""
    volume, task = view.get(ReplicatedVolume, asked.volume), view.get(Task, asked.task_id)
    wants = volumes_of(task).get(asked.volume) if task is not None else None
    return (volume is not None and volume.sync is not None) or (wants is not None and wants.size > 0)


@serves(calls.SYNC)
async def sync(access: Access, node_id: str, asked: Report) -> Order:
    """Record a node's report on a sync volume, and answer with its order."""
    return await sync_volumes.report(access, node_id, asked)


@serves(calls.ASSIGNMENTS)
async def assignments(access: Access, node_id: str, asked: Ask) -> CopyAssignments:
    """Record a node's volume folders, and return what it must do with them."""
    view, now = await access.confirmed(), access.clock.now()

    def note(tx: Transaction, folder: Folder) -> None:
        if (after := _with_report(tx, folder, node_id, now)) is not None:
            records.put(tx, tx.get(ReplicatedVolume, folder.volume), after, by=Caller("shoal"))

    lacking = [
        Folder(each.id, blank=True)
        for each in view.all(ReplicatedVolume)
        if each.id not in asked.names and operations.lists_data(each, node_id)
    ]
    news = [each for each in (*asked.folders, *lacking) if _with_report(view, each, node_id, now) is not None]
    if news:
        await access.store.batch([partial(note, folder=each) for each in news])
        view = access.store.view()
    volumes = list(view.all(ReplicatedVolume))
    there = [each for each in volumes if node_id in (*each.receivers, *each.folders)]
    copies = (decide.assignment(view, volume, node_id) for volume in there)
    unknown = (each.volume for each in asked.folders if view.get(ReplicatedVolume, each.volume) is None)
    return CopyAssignments(
        duties=tuple(each for each in copies if each is not None),
        owned={each.id: each.generation for each in volumes if _owns(node_id, each)},
        sync=tuple(each.id for each in volumes if each.sync is not None and node_id in each.folders),
        names=tuple(each.id for each in volumes if operations.exists(each)),
        moves=moves.orders(view, node_id),
        removed_stacks=removals.orders(view, node_id),
        ask_again=any(rediscovery.obstacle(view, name) for name in unknown),
        database_runs=tuple(each.database_run for each in there if each.database_run is not None),
    )


@serves(calls.MOVED)
async def moved(access: Access, node_id: str, report: MoveReport) -> Recorded:
    """Record how far a node is with the move of local volumes."""
    await access.store.update_retrying(lambda tx: moves.record(tx, node_id, report, access.clock.now()))
    return Recorded()


@serves(calls.LEFTOVERS)
async def leftovers(access: Access, node_id: str, report: Leftovers) -> Doomed:
    """Record what a node still has of a removed stack, and say which volumes it is to delete."""
    await access.confirmed()
    return await access.store.update_retrying(
        lambda tx: removals.record(tx, node_id, report, access.rng, access.clock.now())
    )


def _owns(node_id: str, volume: ReplicatedVolume) -> bool:
    """Tell whether a node owns an asynchronously replicated volume."""
    return volume.node_id == node_id and volume.sync is None


def _with_report(view: View, folder: Folder, node_id: str, now: int) -> ReplicatedVolume | None:
    """Return the record with what a node says of its folder; None if that is nothing new."""
    if not reached(view.by_id(Node), node_id):  # its address may not be known yet; it asks again
        return None
    known = before = view.get(ReplicatedVolume, folder.volume)
    if known is None:
        has_data = folder.present or rediscovery.newest_holder(view, folder.volume) is not None
        if not has_data or rediscovery.obstacle(view, folder.volume, node_id):
            return None
        try:
            if options(folder.options).size:  # a report at …/sync brings a sync volume back
                return None
            known = rediscovery.founded(view, folder, node_id, now)
        except InvalidArgument:  # options of a later version
            return None
    after = operations.reported(view, known, folder, node_id)
    return after if after != before else None


@serves(calls.LEASE)
async def lease(access: Access, node_id: str, asked: LeaseRequest) -> Leases:
    """Grant a node that is up the leases of its volumes, for their failover delays."""
    held = {each.volume: each for each in asked.held}
    view = await access.confirmed()
    lost = tuple(
        name
        for name, each in held.items()
        if (volume := view.get(ReplicatedVolume, name)) is not None
        and volume.node_id != node_id
        and volume.generation > each.generation
    )

    def owned(view: View) -> list[ReplicatedVolume]:
        up = reached(view.by_id(Node), node_id)
        return [volume for volume in view.all(ReplicatedVolume) if up and _owns(node_id, volume)]

    def renew(tx: Transaction, name: str) -> None:
        if (known := tx.get(ReplicatedVolume, name)) is not None and known.node_id == node_id:
            records.put(tx, known, leases.renewed(known, delay_of(tx, known), held.get(name)))

    news = [
        each.id
        for each in owned(view)
        if leases.renewed(each, delay_of(view, each), held.get(each.id)) != each
    ]
    if news:
        await access.store.batch([partial(renew, name=name) for name in news])
        view = access.store.view()
    grants = (leases.grant(view, each, min(delay_of(view, each), each.leased)) for each in owned(view))
    return Leases(tuple(grants), lost)


@serves(calls.RELEASE)
async def release(access: Access, node_id: str, asked: Release) -> Recorded:
    """Record that a node's promises to a volume's lost owner have expired."""
    await records.change(
        access, asked.volume, lambda _, known: failover.released(known, node_id, asked.lost_at)
    )
    return Recorded()


@serves(calls.VERDICT)
async def verdict(access: Access, node_id: str, asked: Named) -> Verdict:
    """Return what the managers know of a node's folder of a volume."""
    volume = (await access.confirmed()).get(ReplicatedVolume, asked.volume)
    return decide.verdict(volume, node_id) if volume is not None else Verdict()


@serves(calls.ALLOW)
async def allow(access: Access, node_id: str, peer: Peer) -> Allowed:
    """Tell a node whether a peer may copy its volume, and whether that is a manager."""
    view = await access.confirmed()
    volume = view.get(ReplicatedVolume, peer.volume)
    copies = volume is not None and volume.node_id == node_id and decide.may_copy(view, volume, peer.node_id)
    moving = moves.may_copy(view, peer.volume, node_id, peer.node_id)
    return Allowed(copy=copies, manage=operations.is_manager(view, peer.node_id), move=moving)


@serves(calls.VACATE)
async def vacate(access: Access, node_id: str, asked: Named) -> Recorded:
    """Let a node empty its folder of a volume, unless the folder is still needed."""

    def change(tx: Transaction, known: ReplicatedVolume) -> ReplicatedVolume:
        assigned = decide.assignment(tx, known, node_id)
        if assigned is None or not assigned.removed:
            raise Conflict(f"this node's folder of volume {known.id} is needed after all")
        return known.without(node_id)

    await access.confirmed()
    await records.change(access, asked.volume, change)
    return Recorded()


@serves(calls.DISOWN)
async def disown(access: Access, node_id: str, asked: Disown) -> Recorded:
    """Record that a volume's owner lacks its current data."""
    now = access.clock.now()
    await records.change(access, asked.volume, lambda _, known: decide.disowned(known, node_id, asked, now))
    return Recorded()


@serves(calls.FAILED)
async def failed(access: Access, node_id: str, asked: CopyError) -> Recorded:
    """Record a node's error in copying a volume."""
    await records.change(
        access, asked.volume, lambda _, known: decide.with_error(known, node_id, asked.error)
    )
    return Recorded()


@serves(calls.COPIED)
async def copied(access: Access, node_id: str, asked: Copied) -> Recorded:
    """Record that a node has completed a copy of a volume."""
    at = access.clock.now() - asked.age
    await records.change(
        access, asked.volume, lambda tx, known: decide.copied(known, node_id, asked.generation, at)
    )
    return Recorded()


@serves(calls.GONE)
async def gone(access: Access, node_id: str, asked: Named) -> Recorded:
    """Record that a node's folder of a volume is gone."""

    def change(tx: Transaction, known: ReplicatedVolume) -> ReplicatedVolume:
        node = tx.get(Node, node_id)
        if node is not None and holdings(node)[known.id].replica is not None:
            tx.update(without_replica(node, known.id))  # or a removed volume would seem a forgotten one
        return decide.gone(known, node_id)

    await records.change(access, asked.volume, change)
    return Recorded()


async def copy(request: web.Request) -> web.StreamResponse:
    """Open a WebSocket to the node that has a volume (GET …/copy?volume=NAME&from=NODE). The asking node
    sends its own requests, and the other node checks with the managers whether it may."""
    access, node_id = request.app[ACCESS], request.match_info["node_id"]
    name, source = request.query.get("volume", ""), request.query.get("from", "")
    if not access.leading():
        return not_done("this manager does not lead")
    view = await access.confirmed()
    if not (operations.is_manager(view, node_id) or moves.may_copy(view, name, source, node_id)):
        volume = view.get(ReplicatedVolume, name)
        if volume is None or volume.node_id != source:
            raise NotFound(f"volume {name} is not on node {source} any more")
        if not decide.may_copy(view, volume, node_id):
            raise Forbidden(f"node {node_id} has nothing to do with volume {name}")
        if node_id not in volume.folders:  # first: its copy may break off, or come when it is wanted no more
            await records.change(access, name, lambda _, known: decide.with_folder(known, node_id))
    with request.app[TRANSFERS].opened(source) as transfer:
        wanted = VolumeWanted(transfer=transfer, volume=name, peer=node_id)
        if not request.app[SESSIONS]().tell(source, wanted):
            raise Unavailable(f"node {source}, which has volume {name}, is not connected at present")
        socket = await connected(request)
        await request.app[TRANSFERS].join(transfer, socket)
        await socket.close()
        return socket


async def give(request: web.Request) -> web.StreamResponse:
    """Connect the source node's WebSocket to a waiting transfer (GET …/give?transfer=ID)."""
    transfers, transfer = request.app[TRANSFERS], request.query.get("transfer", "")
    if not transfers.expected(transfer, request.match_info["node_id"]):
        raise NotFound("no node waits for this transfer any more")
    socket = await connected(request)
    await transfers.give(transfer, socket)
    return socket
