"""A manager joins its client's end of a tunnel to the node's, once the leader has granted it.

cluster/protocol/tunnels.py has the design.
"""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass, field

import msgspec
from aiohttp import web
from msgspec.structs import replace

from cluster.api.request import body
from cluster.errors import FailedPrecondition, NotFound, ShoalError, Unavailable
from cluster.ids import new_id
from cluster.protocol.messages import TunnelWanted
from cluster.protocol.tunnels import RIGHT_FOR, Opened, Refusal, TunnelRequest
from cluster.rbac import Caller, UserRole
from manager.addresses import manager_addresses
from manager.api.access import SelfLeads
from manager.api.answer import answer
from manager.api.caller import caller
from manager.audit.uses import record_late_refusal, record_use
from manager.raft.errors import NotLeader
from manager.rbac.task_access import check_entry, choose, tasks_meant
from manager.replicated_volumes.transfers import notice_loss, splice
from manager.rpc.leader import Refused
from manager.rpc.peers import require_manager, require_node
from manager.rpc.server import Port
from manager.rpc.websocket import connected
from manager.store import Transaction

OPENS_WITHIN_SECONDS = 20.0
"""This is enough for an election, and for the node to find the new leader."""
MAX_OF_USER = 64
"""A user who is no admin may have so many tunnels open through one manager."""
_DIALS_WITHIN_SECONDS = 2.0
_NODE_LOST_SECONDS = 15
"""A node always reads on, so one that takes nothing for this long is gone."""
_PAUSE_SECONDS = 0.1
_GRANT, _REFUSAL = "/tunnels/grant", "/tunnels/refusal"


class Asked(msgspec.Struct, frozen=True):
    """A manager asks the leader for a tunnel with this."""

    tunnel: str
    caller: Caller
    request: TunnelRequest


@dataclass
class _Waiting:
    """`granted` is the leader's last answer, which the node's connection may overtake."""

    granted: Opened = field(default_factory=Opened)
    answered: asyncio.Event = field(default_factory=asyncio.Event)
    node: web.WebSocketResponse | None = None
    arrived: asyncio.Event = field(default_factory=asyncio.Event)
    over: asyncio.Event = field(default_factory=asyncio.Event)
    refused: bool = False


class Tunnels:
    """This class serves one manager's tunnels. `ask_leader` sends a request to the leader's cluster port."""

    def __init__(self, port: Port, ask_leader: Callable[[str, str, bytes], Awaitable[bytes]]) -> None:
        self._port, self._ask_leader = port, ask_leader
        self._waiting: dict[str, _Waiting] = {}
        self._open: Counter[str] = Counter()

    def routes(self, app: web.Application) -> None:
        """Add the handlers for other managers and for nodes to the cluster port."""
        app.router.add_post(_GRANT, self._from_manager)
        app.router.add_get("/tunnels/{tunnel}/{task}", self._from_node)
        app.router.add_post("/tunnels/refused", self._refused_by_node)
        app.router.add_post(_REFUSAL, self._refusal_from_manager)

    async def from_client(self, request: web.Request) -> web.StreamResponse:
        """GET /internal/tunnel: shoald sends a `TunnelRequest`, gets `Opened`, and then the bytes pass."""
        who = caller(request)
        client = web.WebSocketResponse(compress=False, timeout=1.0)
        await client.prepare(request)
        wanted = msgspec.json.decode(await client.receive_bytes(), type=TunnelRequest)
        asked, waiting = Asked(new_id(self._port.rng), who, wanted), _Waiting()
        self._waiting[asked.tunnel] = waiting
        self._open[who.name] += 1
        try:
            if self._open[who.name] > MAX_OF_USER and not who.may(UserRole.ADMIN):
                raise FailedPrecondition(f"{who.name} has {MAX_OF_USER} tunnels open here: close some first")
            node = await self._reach(asked, waiting)
            await client.send_bytes(msgspec.json.encode(waiting.granted))
            await splice(client, node)
        except ShoalError as error:
            await client.send_bytes(msgspec.json.encode(Opened(status=error.status, error=str(error))))
        finally:
            self._open -= Counter([who.name])
            del self._waiting[asked.tunnel]
            waiting.over.set()
            waiting.answered.set()
        await client.close()
        return client

    async def _reach(self, asked: Asked, waiting: _Waiting) -> web.WebSocketResponse:
        """Ask until the node has dialled: a leader may end, or a session break, with the message on its way.
        Asking again is safe, as only one connection is taken, and the node begins nothing without it."""
        loop = asyncio.get_running_loop()
        until = loop.time() + OPENS_WITHIN_SECONDS
        while waiting.node is None:
            try:
                waiting.answered.clear()
                granted = await self._granted(asked)
                if not waiting.arrived.is_set():
                    waiting.granted = granted
                waiting.answered.set()
                reason = f"node {granted.node_name} does not connect to this manager's cluster port"
                pause = _DIALS_WITHIN_SECONDS
            except (Unavailable, NotLeader) as error:
                reason, pause = str(error), _PAUSE_SECONDS
            with suppress(TimeoutError):
                await asyncio.wait_for(waiting.arrived.wait(), pause)
            if waiting.node is None and loop.time() >= until:
                raise Unavailable(reason)
        return waiting.node

    async def _granted(self, asked: Asked) -> Opened:
        if self._port.leading():
            return await self._grant(asked, self._port.node_id)
        try:
            answered = await self._ask_leader("POST", _GRANT, msgspec.json.encode(asked))
        except SelfLeads:
            raise Unavailable(self._port.no_leader()) from None
        except Refused as error:
            raise Unavailable(str(error)) from error
        opened = msgspec.json.decode(answered, type=Opened)
        if opened.error:
            raise Refused(opened.status, opened.error)
        return opened

    async def _from_manager(self, request: web.Request) -> web.Response:
        """POST /tunnels/grant. A final refusal is an answer, so that 404 means a leader without the route."""
        port = self._port
        manager = require_manager(request, port.cluster_id, port.store.view(), port.clock.now())
        asked = await body(request, Asked)
        if not port.leading():
            raise NotLeader(port.known_leader() or None)
        try:
            return answer(await self._grant(asked, manager.node_id))
        except (Unavailable, NotLeader):
            raise
        except ShoalError as error:
            return answer(Opened(status=error.status, error=str(error)))

    async def _grant(self, asked: Asked, manager_id: str) -> Opened:
        """Decide as the leader, write the audit log, and only then tell the node."""
        who, request = asked.caller, asked.request

        def decide(tx: Transaction) -> Opened | ShoalError:
            task = None
            try:
                who.require_right(RIGHT_FOR[request.purpose])
                task, node = choose(tx, tasks_meant(tx, who, request.target), request)
                check_entry(tx, who, task, request)
            except Unavailable:
                raise
            except ShoalError as error:
                record_use(tx, asked.tunnel, who, request, task, str(error))
                return error
            record_use(tx, asked.tunnel, who, request, task)
            return Opened(task.id, task.name, node.id, node.description.hostname)

        opened = await self._port.store.update_retrying(decide)
        if isinstance(opened, ShoalError):
            raise opened
        addresses = {each.node_id: each.address for each in manager_addresses(self._port.store.view())}
        if manager_id not in addresses:
            raise Unavailable("this manager is no member of the cluster at present: ask another one")
        wanted = TunnelWanted(
            tunnel=asked.tunnel,
            address=addresses[manager_id],
            task_id=opened.task_id,
            request=replace(request, target=opened.task_name, dump=False),
            confined=not who.may(UserRole.ADMIN),
        )
        if not self._port.sessions().tell(opened.node_id, wanted):
            raise Unavailable(f"node {opened.node_name}, which has task {opened.task_name}, is not connected")
        return opened

    async def _refused_by_node(self, request: web.Request) -> web.Response:
        """POST /tunnels/refused: the node of an open tunnel reports that it has refused the work."""
        port = self._port
        peer = require_node(request, port.cluster_id, port.store.view().cluster(), port.clock.now())
        refusal = await body(request, Refusal)
        waiting = self._waiting.get(refusal.tunnel)
        if (
            waiting is None
            or waiting.refused
            or (waiting.granted.node_id, waiting.granted.task_id) != (peer.node_id, refusal.task_id)
        ):
            raise NotFound("this node has no such tunnel")
        waiting.refused = True
        if port.leading():
            await self._record(refusal)
        else:
            try:
                await self._ask_leader("POST", _REFUSAL, msgspec.json.encode(refusal))
            except SelfLeads:
                await self._record(refusal)
        return answer({})

    async def _refusal_from_manager(self, request: web.Request) -> web.Response:
        """POST /tunnels/refusal: another manager passes a node's refusal on to the leader."""
        port = self._port
        require_manager(request, port.cluster_id, port.store.view(), port.clock.now())
        refusal = await body(request, Refusal)
        if not port.leading():
            raise NotLeader(port.known_leader() or None)
        await self._record(refusal)
        return answer({})

    async def _record(self, refusal: Refusal) -> None:
        await self._port.store.update_retrying(
            lambda tx: record_late_refusal(tx, refusal.tunnel, refusal.task_id, refusal.reason)
        )

    async def _from_node(self, request: web.Request) -> web.StreamResponse:
        """GET /tunnels/{tunnel}/{task}: the node's end, which only the task's own node may bring."""
        port = self._port
        peer = require_node(request, port.cluster_id, port.store.view().cluster(), port.clock.now())
        waiting = self._waiting.get(request.match_info["tunnel"])
        if waiting is not None:
            await waiting.answered.wait()
        if (
            waiting is None
            or waiting.over.is_set()
            or waiting.arrived.is_set()
            or (waiting.granted.node_id, waiting.granted.task_id)
            != (peer.node_id, request.match_info["task"])
        ):
            raise NotFound("no client waits for this tunnel")
        granted, socket = waiting.granted, await connected(request)
        notice_loss(socket.get_extra_info("socket"), _NODE_LOST_SECONDS)
        if waiting.node is None:
            waiting.granted, waiting.node = granted, socket
            waiting.arrived.set()
            await waiting.over.wait()
        await socket.close()
        return socket
