"""Coordinates live migration: it decides which task may run, and relays the task's memory."""

from collections.abc import Callable

from aiohttp import web
from msgspec.structs import replace

from cluster.api.request import body
from cluster.errors import Conflict, NotFound, Unavailable
from cluster.extensions.live_migration import Pair, Standing, moves_live
from cluster.objects import NetworkAttachment, Node, Task
from cluster.protocol.messages import TaskWanted
from cluster.states import NodeState, TaskState
from cluster.volumes import calls
from manager.api.access import ACCESS
from manager.api.answer import answer
from manager.api.app import Handler, not_done, on_the_leader
from manager.rpc.storage.replicated_volumes import SESSIONS, TRANSFERS
from manager.rpc.websocket import connected
from manager.store import Transaction, View


def standing(view: View, pair: Pair) -> Standing:
    """Return the state of a live migration, in which at most one of the two tasks may run.

    While the new task's node is up and has not reported the task's end, the old task stays frozen.
    """
    old, new = view.get(Task, pair.old), view.get(Task, pair.new)
    if new is None:  # long over; if the old one is to stop, nobody knows whether the new one had its place
        return Standing(stays=old is not None and not old.desired_state.stops)
    given_up = new.desired_state.stops and not _reached(view, new.node_id)
    over = new.status.state.terminal or given_up
    ran = bool(new.running_at)
    if old is None or old.desired_state.stops:
        return Standing(stays=over and not ran)
    open = (
        not over
        and not ran
        and not new.desired_state.stops
        and new.moves == old.id
        and moves_live(new.service_labels)
        and old.status.state is TaskState.RUNNING
        and _reached(view, old.node_id)
    )
    return Standing(open=open, stays=over)


def handed_over(old: Task, new: Task, now: int) -> tuple[Task, Task]:
    """Return the old task as stopping and the new one as running, after the hand-over.

    The tasks swap addresses, so that each address has one holder at any time.
    """
    status = replace(new.status, state=TaskState.RUNNING, timestamp=now, message="started", error="")
    ended = replace(
        old,
        networks=_with_addresses(old, new),
        desired_state=max(old.desired_state, TaskState.SHUTDOWN),
        stopped_because=old.stopped_because or f"task {new.id} has taken its place on another node",
    )
    return ended, replace(new, networks=_with_addresses(new, old), status=status, running_at=now)


def _with_addresses(task: Task, other: Task) -> tuple[NetworkAttachment, ...]:
    theirs = {each.network_id: each.addresses for each in other.networks}
    return tuple(
        replace(each, addresses=theirs.get(each.network_id, each.addresses)) for each in task.networks
    )


def _reached(view: View, node_id: str) -> bool:
    node = view.get(Node, node_id)
    return node is not None and node.status.state is not NodeState.DOWN


def routes(app: web.Application, own_node: Callable[[Handler], Handler], forwarded: str) -> None:
    """Add the handlers to those of volumes, for nodes and, under the prefix `forwarded`, for managers that
    pass them on."""
    for path, handler in {calls.MOVING.path: moving, calls.ARRIVED.path: arrived}.items():
        there = on_the_leader(handler)
        app.router.add_post(f"/following/{{node_id}}{path}", own_node(there))
        app.router.add_post(f"{forwarded}/following/{{node_id}}{path}", there)
    app.router.add_get("/following/{node_id}/memory", own_node(take))


async def moving(request: web.Request) -> web.Response:
    """Return the state of a live migration (POST /following/{node_id}/moving)."""
    pair = await body(request, Pair)
    view = await request.app[ACCESS].confirmed()
    _must_have(view, request.match_info["node_id"], pair.old, pair.new)
    return answer(standing(view, pair))


async def arrived(request: web.Request) -> web.Response:
    """Commit a live migration (POST …/arrived). The new container has the old one's addresses and is still
    silent; after the answer it may send, and the old one never again. Refused if the old task continues."""
    pair, node_id, access = await body(request, Pair), request.match_info["node_id"], request.app[ACCESS]

    def write(tx: Transaction) -> None:
        old, new = tx.get(Task, pair.old), tx.get(Task, pair.new)
        if new is None or new.node_id != node_id:
            raise NotFound("the task is not this node's")
        if new.running_at and not new.status.state.terminal:
            return  # this was asked before, and the answer was lost
        if old is None or not standing(tx, pair).open:
            raise Conflict(f"task {pair.old} goes on where it is, or has ended")
        for task in handed_over(old, new, access.clock.now()):
            tx.update(task)

    await access.store.update_retrying(write)
    return answer({})


async def take(request: web.Request) -> web.StreamResponse:
    """Open a WebSocket to the node that has the memory for a migrating task (GET …/memory?task=ID)."""
    access = request.app[ACCESS]
    if not access.leading():
        return not_done("this manager does not lead")
    view = await access.confirmed()
    new = view.get(Task, request.query.get("task", ""))
    if new is None or new.node_id != request.match_info["node_id"]:
        raise NotFound("the task is not this node's")
    old = view.get(Task, new.moves)
    if old is None or not standing(view, Pair(old.id, new.id)).open:
        raise Conflict(f"task {new.moves} does not give its memory to task {new.id}")
    with request.app[TRANSFERS].opened(old.node_id) as transfer:
        wanted = TaskWanted(transfer=transfer, task_id=old.id, successor=new.id, connections=True)
        if not request.app[SESSIONS]().tell(old.node_id, wanted):
            raise Unavailable(f"node {old.node_id}, where task {old.id} runs, is not connected at present")
        socket = await connected(request)
        await request.app[TRANSFERS].join(transfer, socket)
        await socket.close()
        return socket


def _must_have(view: View, node_id: str, *task_ids: str) -> None:
    """A node is told about its own tasks only; of those that are gone there is nothing to tell."""
    tasks = [task for id in task_ids if (task := view.get(Task, id)) is not None]
    if tasks and all(task.node_id != node_id for task in tasks):
        raise NotFound("neither task is this node's")
