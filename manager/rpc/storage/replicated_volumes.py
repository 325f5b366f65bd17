"""Answers the nodes' requests about replicated volumes (`manager.replicated_volumes`)."""

from collections.abc import Callable
from functools import partial

from aiohttp import web

from cluster.api.request import body, flag
from cluster.errors import Conflict, Forbidden, InvalidArgument, NotFound, Unavailable
from cluster.objects import Node, ReplicatedVolume, Task
from cluster.objects.formats import REPLICATED_VOLUMES
from cluster.protocol.messages import VolumeWanted
from cluster.rbac import Caller
from cluster.volumes.leases import LeaseRequest, Leases, Release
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
from cluster.volumes.sync import Report
from manager.api.access import ACCESS
from manager.api.answer import answer
from manager.api.app import Handler, not_done, on_the_leader
from manager.dispatcher.channel import Sessions
from manager.replicated_volumes import decide, failover, leases, operations
from manager.replicated_volumes.nodes import knows_leases, reached
from manager.replicated_volumes.transfers import Transfers
from manager.rpc.storage import volume_records as records
from manager.rpc.storage import volume_users
from manager.rpc.websocket import connected
from manager.store import Transaction, View
from manager.store.format import allows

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
    handlers = {
        "/find": find,
        "/take": take,
        "/sync": sync,
        "/duties": assignments,
        "/copied": copied,
        "/remove": volume_users.remove,
        "/gone": gone,
        "/status": volume_users.told,
        "/failed": failed,
        "/verdict": verdict,
        "/lease": lease,
        "/release": release,
        "/allow": allow,
        "/vacate": vacate,
        "/disown": disown,
        "/mount": volume_users.mount,
        "/storage": volume_users.storage,
        "/survey": volume_users.surveyed,
        "/locate": volume_users.locate,
        "/replace": volume_users.replace_data,
        "/refill": volume_users.refill,
    }
    for path, handler in handlers.items():
        there = on_the_leader(handler)
        app.router.add_post(f"/following/{{node_id}}{path}", own_node(there))
        app.router.add_post(f"{forwarded}/following/{{node_id}}{path}", there)
    # These two go through the leader itself, not through another manager as well.
    app.router.add_get("/following/{node_id}/copy", own_node(copy))
    app.router.add_get("/following/{node_id}/give", own_node(give))


async def find(request: web.Request) -> web.Response:
    """Tell a node where to copy a volume from, or that it must wait (POST /following/{node_id}/find)."""
    asked, node_id = await body(request, Use), request.match_info["node_id"]
    view = request.app[ACCESS].store.view()
    if _is_sync(view, asked):
        from manager.rpc.storage import sync_volumes

        return answer(await sync_volumes.use(request.app[ACCESS], node_id, asked, starts=False))
    volume = view.get(ReplicatedVolume, asked.volume)
    if volume is None or not operations.exists(volume):
        return answer(Answer(wait=decide.hides_data(view, asked.volume, view.get(Task, asked.task_id))))
    return answer(decide.find(view, volume, node_id))


async def take(request: web.Request) -> web.Response:
    """Decide whether a task's node may take ownership of a volume, and record that (POST …/take)."""
    asked, node_id = await body(request, Use), request.match_info["node_id"]
    access = request.app[ACCESS]
    if _is_sync(access.store.view(), asked):
        from manager.rpc.storage import sync_volumes

        return answer(await sync_volumes.use(access, node_id, asked, starts=True))

    def write(tx: Transaction) -> Answer:
        if _is_sync(tx, asked):
            raise Unavailable(f"volume {asked.volume} has just been created as a sync volume")
        task = tx.get(Task, asked.task_id)
        wants = volumes_of(task).get(asked.volume) if task is not None and task.node_id == node_id else None
        if task is None or wants is None or task.desired_state.stops or task.status.state.terminal:
            raise Conflict(f"task {asked.task_id} is not to use volume {asked.volume} on this node")
        before = tx.get(ReplicatedVolume, asked.volume)
        if before is None:
            records.check_managers(tx)
        known = decide.wanted(before, asked.volume, wants, access.clock.now())
        after, said = decide.take(tx, known, task, access.clock.now(), asked.copied)
        records.put(tx, before, after)
        return said

    return answer(await access.store.update_retrying(write))


def _is_sync(view: View, asked: Use) -> bool:
    """Tell whether a volume is a sync volume, or a task wants it to be one."""
    volume, task = view.get(ReplicatedVolume, asked.volume), view.get(Task, asked.task_id)
    wants = volumes_of(task).get(asked.volume) if task is not None else None
    return (volume is not None and volume.sync is not None) or (wants is not None and wants.size > 0)


async def sync(request: web.Request) -> web.Response:
    """Record a node's report on a sync volume, and answer with its order (POST …/sync)."""
    from manager.rpc.storage import sync_volumes

    said, node_id = await body(request, Report), request.match_info["node_id"]
    return answer(await sync_volumes.report(request.app[ACCESS], node_id, said))


async def assignments(request: web.Request) -> web.Response:
    """Record a node's volume folders, and return what it must do with them (POST …/duties)."""
    asked, node_id, access = await body(request, Ask), request.match_info["node_id"], request.app[ACCESS]
    view, now = await access.confirmed(), access.clock.now()

    def note(tx: Transaction, folder: Folder) -> None:
        if (after := _with_report(tx, folder, node_id, now)) is not None:
            records.put(tx, tx.get(ReplicatedVolume, folder.volume), after, by=Caller("shoal"))

    lacking = [
        Folder(each.id, blank=True)
        for each in view.all(ReplicatedVolume)
        if asked.names is not None and each.id not in asked.names and operations.lists_data(each, node_id)
    ]
    news = [each for each in (*asked.folders, *lacking) if _with_report(view, each, node_id, now) is not None]
    if news:
        await access.store.batch([partial(note, folder=each) for each in news])
        view = access.store.view()
    volumes = list(view.all(ReplicatedVolume))
    there = (each for each in volumes if node_id in (*each.receivers, *each.folders))
    copies = (decide.assignment(view, volume, node_id) for volume in there)
    return answer(
        CopyAssignments(
            duties=tuple(each for each in copies if each is not None),
            owned={each.id: each.generation for each in volumes if _owns(node_id, each)},
            sync=tuple(each.id for each in volumes if each.sync is not None and node_id in each.folders),
            names=tuple(each.id for each in volumes if operations.exists(each)),
        )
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
        if not folder.present or not allows(view, REPLICATED_VOLUMES) or records.older_managers(view):
            return None
        try:
            if options(folder.options).size:  # a report at …/sync brings a sync volume back
                return None
            known = operations.created(None, folder, node_id, now)
        except InvalidArgument:  # options of a later version
            return None
    after = operations.reported(view, known, folder, node_id)
    return after if after != before else None


async def lease(request: web.Request) -> web.Response:
    """Grant a node that is up the leases of its volumes, for their failover delays (POST …/lease)."""
    asked, node_id = await body(request, LeaseRequest), request.match_info["node_id"]
    access, held = request.app[ACCESS], {each.volume: each for each in asked.held}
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
            records.put(tx, known, leases.renewed(known, leases.offered(tx, known), held.get(name)))

    news = [
        each.id
        for each in owned(view)
        if leases.renewed(each, leases.offered(view, each), held.get(each.id)) != each
    ]
    if news:
        await access.store.batch([partial(renew, name=name) for name in news])
        view = access.store.view()
    grants = (leases.grant(view, each, min(leases.offered(view, each), each.leased)) for each in owned(view))
    return answer(Leases(tuple(grants), lost))


async def release(request: web.Request) -> web.Response:
    """Record that a node's promises to a volume's lost owner have expired (POST …/release)."""
    said, node_id = await body(request, Release), request.match_info["node_id"]
    access = request.app[ACCESS]
    await records.change(
        access, said.volume, lambda _, known: failover.released(known, node_id, said.lost_at)
    )
    return answer({})


async def verdict(request: web.Request) -> web.Response:
    """Return what the managers know of a node's folder of a volume (POST …/verdict)."""
    said, node_id = await body(request, Named), request.match_info["node_id"]
    volume = (await request.app[ACCESS].confirmed()).get(ReplicatedVolume, said.volume)
    return answer(decide.verdict(volume, node_id) if volume is not None else Verdict())


async def allow(request: web.Request) -> web.Response:
    """Tell a node whether a peer may copy its volume, and whether that is a manager (POST …/allow)."""
    peer, node_id, access = await body(request, Peer), request.match_info["node_id"], request.app[ACCESS]
    view = await access.confirmed()
    volume = view.get(ReplicatedVolume, peer.volume)
    copies = volume is not None and volume.node_id == node_id and decide.may_copy(view, volume, peer.node_id)
    return answer(Allowed(copy=copies, manage=operations.is_manager(view, peer.node_id)))


async def vacate(request: web.Request) -> web.Response:
    """Let a node empty its folder of a volume, unless the folder is still needed (POST …/vacate)."""
    said, node_id = await body(request, Named), request.match_info["node_id"]

    def change(tx: Transaction, known: ReplicatedVolume) -> ReplicatedVolume:
        assigned = decide.assignment(tx, known, node_id)
        if assigned is None or not assigned.removed:
            raise Conflict(f"this node's folder of volume {known.id} is needed after all")
        return known.without(node_id)

    await request.app[ACCESS].confirmed()
    await records.change(request.app[ACCESS], said.volume, change)
    return answer({})


async def disown(request: web.Request) -> web.Response:
    """Record that a volume's owner lacks its current data (POST …/disown)."""
    said, node_id, access = await body(request, Disown), request.match_info["node_id"], request.app[ACCESS]
    now = access.clock.now()
    await records.change(access, said.volume, lambda _, known: decide.disowned(known, node_id, said, now))
    return answer({})


async def failed(request: web.Request) -> web.Response:
    """Record a node's error in copying a volume (POST …/failed)."""
    said, node_id = await body(request, CopyError), request.match_info["node_id"]
    access = request.app[ACCESS]
    await records.change(access, said.volume, lambda _, known: decide.with_error(known, node_id, said.error))
    return answer({})


async def copied(request: web.Request) -> web.Response:
    """Record that a node has completed a copy of a volume (POST …/copied)."""
    said, node_id = await body(request, Copied), request.match_info["node_id"]
    access = request.app[ACCESS]
    at = access.clock.now() - said.age
    await records.change(
        access, said.volume, lambda tx, known: decide.copied(known, node_id, said.generation, at)
    )
    return answer({})


async def gone(request: web.Request) -> web.Response:
    """Record that a node's folder of a volume is gone (POST …/gone)."""
    said, node_id = await body(request, Named), request.match_info["node_id"]
    await records.change(request.app[ACCESS], said.volume, lambda _, known: decide.gone(known, node_id))
    return answer({})


async def copy(request: web.Request) -> web.StreamResponse:
    """Open a WebSocket to the node that has a volume (GET …/copy?volume=NAME&from=NODE). With `orders`, the
    asking node sends its own requests, and the other node checks with the managers whether it may."""
    access, node_id = request.app[ACCESS], request.match_info["node_id"]
    name, source = request.query.get("volume", ""), request.query.get("from", "")
    if not access.leading():
        return not_done("this manager does not lead")
    view = await access.confirmed()
    orders = flag(request, "orders") and knows_leases(view.by_id(Node), source)
    if not (orders and operations.is_manager(view, node_id)):
        volume = view.get(ReplicatedVolume, name)
        if volume is None or volume.node_id != source:
            raise NotFound(f"volume {name} is not on node {source} any more")
        if not decide.may_copy(view, volume, node_id):
            raise Forbidden(f"node {node_id} has nothing to do with volume {name}")
        if node_id not in volume.folders:  # first: its copy may break off, or come when it is wanted no more
            await records.change(access, name, lambda _, known: decide.with_folder(known, node_id))
    with request.app[TRANSFERS].opened(source) as transfer:
        still, peer = flag(request, "still"), node_id if orders else ""
        wanted = VolumeWanted(transfer=transfer, volume=name, still=still, peer=peer)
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
