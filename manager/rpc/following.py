"""Nodes that ask about volumes whose content follows their tasks (`manager.following`)."""

from collections.abc import Callable

from aiohttp import web

from cluster.errors import Conflict, Forbidden, NotFound, Unavailable
from cluster.following import Answer, Copied, Duties, Named, Status, Use, volumes_of
from cluster.messages import VolumeWanted
from cluster.objects import FollowingVolume, Node, Task
from cluster.request import body, flag
from cluster.states import Role
from manager.api.access import ACCESS, Access
from manager.api.answer import answer
from manager.api.app import Handler, not_done, on_the_leader
from manager.following import decide
from manager.following.told import status
from manager.following.transfers import Transfers, notice_loss
from manager.rpc.session import MAX_FRAME, Sessions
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
    handlers = {
        "/find": find,
        "/take": take,
        "/duties": duties,
        "/copied": copied,
        "/remove": remove,
        "/gone": gone,
        "/status": told,
    }
    for path, handler in handlers.items():
        there = on_the_leader(handler)
        app.router.add_post(f"/following/{{node_id}}{path}", own_node(there))
        app.router.add_post(f"{forwarded}/following/{{node_id}}{path}", there)
    # These two go through the leader itself, not through another manager as well.
    app.router.add_get("/following/{node_id}/copy", own_node(copy))
    app.router.add_get("/following/{node_id}/give", own_node(give))


async def find(request: web.Request) -> web.Response:
    """POST /following/{node_id}/find."""
    asked, node_id = await body(request, Use), request.match_info["node_id"]
    view = request.app[ACCESS].store.view()
    volume = view.get(FollowingVolume, asked.volume)
    return answer(decide.find(view, volume, node_id) if volume is not None else Answer())


async def take(request: web.Request) -> web.Response:
    """POST …/take."""
    asked, node_id = await body(request, Use), request.match_info["node_id"]
    access = request.app[ACCESS]

    def write(tx: Transaction) -> Answer:
        task = tx.get(Task, asked.task_id)
        wants = volumes_of(task).get(asked.volume) if task is not None and task.node_id == node_id else None
        if task is None or wants is None or task.desired_state.stops or task.status.state.terminal:
            raise Conflict(f"task {asked.task_id} is not to use volume {asked.volume} on this node")
        before = tx.get(FollowingVolume, asked.volume)
        if before is None:
            _check_managers(tx)
        known = decide.wanted(before, asked.volume, wants, access.clock.now())
        after, said = decide.take(tx, known, task, access.clock.now(), asked.copied)
        _put(tx, before, after)
        return said

    return answer(await access.store.update_retrying(write))


async def duties(request: web.Request) -> web.Response:
    """POST …/duties."""
    node_id = request.match_info["node_id"]
    view = await request.app[ACCESS].confirmed()
    there = [
        volume for volume in view.all(FollowingVolume) if node_id in (*volume.receivers, *volume.folders)
    ]
    found = (decide.duty(view, volume, node_id) for volume in there)
    return answer(Duties(tuple(duty for duty in found if duty is not None)))


async def copied(request: web.Request) -> web.Response:
    """POST …/copied."""
    said, node_id = await body(request, Copied), request.match_info["node_id"]
    access = request.app[ACCESS]
    at = access.clock.now() - said.age
    await _change(access, said.volume, lambda tx, known: decide.copied(known, node_id, said.generation, at))
    return answer({})


async def remove(request: web.Request) -> web.Response:
    """POST …/remove. That nothing is known of the volume is no error: it was never used by a service."""
    said, node_id = await body(request, Named), request.match_info["node_id"]

    def change(tx: Transaction, known: FollowingVolume) -> FollowingVolume:
        asking = tx.get(Node, node_id)
        if node_id not in known.folders and (asking is None or asking.role is not Role.MANAGER):
            raise Forbidden(f"remove {known.id}: it is on other nodes. Remove it there, or on a manager")
        if (user := decide.using(tx, known)) is not None:
            raise Conflict(f"remove {known.id}: volume is in use by task {user.name}")
        return decide.removed(known)

    await _change(request.app[ACCESS], said.volume, change)
    return answer({})


async def gone(request: web.Request) -> web.Response:
    """POST …/gone."""
    said, node_id = await body(request, Named), request.match_info["node_id"]
    await _change(request.app[ACCESS], said.volume, lambda _, known: decide.gone(known, node_id))
    return answer({})


async def told(request: web.Request) -> web.Response:
    """POST …/status."""
    said, access = await body(request, Named), request.app[ACCESS]
    view = access.store.view()
    volume = view.get(FollowingVolume, said.volume)
    return answer(Status(status(view, volume, access.clock.now()) if volume is not None else {}))


async def copy(request: web.Request) -> web.StreamResponse:
    """GET …/copy?volume=NAME&from=NODE: a WebSocket to rsync on that node, which has the content."""
    access, node_id, name = (
        request.app[ACCESS],
        request.match_info["node_id"],
        request.query.get("volume", ""),
    )
    if not access.leading():
        return not_done("this manager does not lead")
    view, source = await access.confirmed(), request.query.get("from", "")
    volume = view.get(FollowingVolume, name)
    if volume is None or volume.node_id != source:
        raise NotFound(f"volume {name} is not on node {source} any more")
    if not decide.may_copy(view, volume, node_id):
        raise Forbidden(f"node {node_id} has nothing to do with volume {name}")
    if node_id not in volume.folders:  # first: its copy may break off, or come when it is wanted no more
        await _change(access, name, lambda _, known: decide.with_folder(known, node_id))
    with request.app[TRANSFERS].opened(source) as transfer:
        wanted = VolumeWanted(transfer=transfer, volume=name, still=flag(request, "still"))
        if not request.app[SESSIONS]().tell(source, wanted):
            raise Unavailable(f"node {source}, which has volume {name}, is not connected at present")
        socket = await connected(request)
        await request.app[TRANSFERS].join(transfer, socket)
        await socket.close()
        return socket


async def give(request: web.Request) -> web.StreamResponse:
    """GET …/give?transfer=ID: the other end."""
    transfers, transfer = request.app[TRANSFERS], request.query.get("transfer", "")
    if not transfers.expected(transfer, request.match_info["node_id"]):
        raise NotFound("nobody waits for this any more")
    socket = await connected(request)
    await transfers.give(transfer, socket)
    return socket


async def connected(request: web.Request) -> web.WebSocketResponse:
    """A WebSocket for what goes from node to node."""
    socket = web.WebSocketResponse(max_msg_size=MAX_FRAME, compress=False, timeout=1.0)
    await socket.prepare(request)
    notice_loss(socket.get_extra_info("socket"))
    return socket


async def _change(
    access: Access, name: str, change: Callable[[Transaction, FollowingVolume], FollowingVolume]
) -> None:
    def write(tx: Transaction) -> None:
        if (known := tx.get(FollowingVolume, name)) is not None:
            _put(tx, known, change(tx, known))

    await access.store.update_retrying(write)


def _put(tx: Transaction, before: FollowingVolume | None, after: FollowingVolume) -> None:
    if before is None:
        tx.create(after)
    elif after != before:
        tx.update(after)


def _check_managers(view: View) -> None:
    """Managers of a release that does not know such volumes would stop at the first one."""
    older = [
        node.description.hostname or node.id for node in view.all(Node) if node.stops_at(FollowingVolume.kind)
    ]
    if older:
        raise Unavailable(f"volumes that follow their tasks need newer managers: upgrade {', '.join(older)}")
