"""Routes the cluster port: join, renewal, sessions, Raft membership and forwarded requests."""

from typing import Protocol

import msgspec
from aiohttp import web

from cluster.api.request import body
from cluster.errors import Forbidden, NotFound, ShoalError, Unavailable
from cluster.objects import Node
from cluster.pki.identity import Peer
from cluster.protocol.join import JoinRequest, RenewRequest, RootCertificate
from cluster.seams import MILLISECOND, SECOND
from cluster.values.quantities import whole
from manager.api.access import ACCESS, Access
from manager.api.answer import answer
from manager.api.app import MAX_BODY, Handler, engine_app, errors, not_done, on_the_leader
from manager.api.security import users
from manager.ca.authority import Authority
from manager.ca.root import joining_root
from manager.dispatcher.channel import Sessions
from manager.dispatcher.relay.relays import Relays
from manager.problems.monitor import Monitor
from manager.rpc import (
    attachments,
    clocks,
    diagnosis,
    floating,
    health,
    images,
    layers,
    logs,
    machines,
    relay,
    trends,
)
from manager.rpc.leader import Barrier
from manager.rpc.membership import Membership, admit_manager, dismiss_manager
from manager.rpc.peers import (
    OutOfDate,
    certificate_of,
    identity,
    named_node,
    require_manager,
    require_node,
    require_renewer,
)
from manager.rpc.session import MAX_FRAME, WebSocketChannel
from manager.rpc.storage import live_migration, replicated_volumes, volumes
from manager.serving.routing import FORWARD
from manager.store import View

ROLE_TIMEOUT = 10 * SECOND
ROLE_POLL = 20 * MILLISECOND


class RaftAddress(msgspec.Struct, frozen=True):
    """This body of POST /raft/join/{node_id} gives the joining manager's cluster port as "ip:port"."""

    address: str


class Port(Access, Membership, Protocol):
    """This is what the cluster port needs of its manager, besides what the API needs."""

    cluster_id: str
    authority: Authority
    relays: Relays

    def sessions(self) -> Sessions:
        """Return the dispatcher."""


def port_app(port: Port, monitor: Monitor | None = None) -> web.Application:
    """Return the HTTP application of the cluster port."""
    handlers = _Handlers(port)
    app = web.Application(middlewares=[errors, handlers.managers_only], client_max_size=MAX_BODY)
    app[ACCESS] = port
    app.router.add_get("/ca", handlers.root_ca)
    app.router.add_post("/join", on_the_leader(handlers.join))
    app.router.add_post("/renew", handlers.renew)
    app.router.add_post(clocks.PATH, handlers.clock)
    app.router.add_get("/session", handlers.session)
    app.router.add_get("/raft/barrier", handlers.barrier)
    app.router.add_get("/raft/health", health.own)
    app.router.add_get(trends.PATH, trends.own)
    app.router.add_post("/raft/join/{node_id}", handlers.own(on_the_leader(handlers.raft_join)))
    app.router.add_post("/raft/leave/{node_id}", handlers.own(on_the_leader(handlers.raft_leave)))
    attachments.routes(app, handlers.own_node, FORWARD)
    floating.routes(app, handlers.own_node)
    images.routes(app, handlers.own_node, FORWARD)
    layers.routes(app, handlers.own_node, FORWARD)
    replicated_volumes.routes(app, handlers.own_node, FORWARD, port.sessions)
    live_migration.routes(app, handlers.own_node, FORWARD)
    diagnosis.routes(app, handlers.own_node, FORWARD)
    machines.routes(app, handlers.own_node, FORWARD)
    volumes.routes(app, handlers.own_node)
    logs.routes(app, FORWARD)
    app.router.add_get(f"{FORWARD}{relay.PATH}", handlers.relay)
    app.router.add_post("/users/{node_id}", handlers.own_node(users.known_users))
    app.router.add_post(f"{FORWARD}/join", on_the_leader(handlers.join))
    app.router.add_post(f"{FORWARD}/raft/join/{{node_id}}", on_the_leader(handlers.raft_join))
    app.router.add_post(f"{FORWARD}/raft/leave/{{node_id}}", on_the_leader(handlers.raft_leave))
    app.add_subapp(FORWARD, engine_app(port, monitor=monitor))
    return app


class _Handlers:
    def __init__(self, port: Port) -> None:
        self._port = port

    @web.middleware
    async def managers_only(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        """What managers ask each other, they alone may ask; checked before anything is read."""
        if request.path.startswith((FORWARD + "/", "/raft/")):
            try:
                self._manager(request)
            except Forbidden as error:
                if request.path == "/raft/barrier" or "/raft/" not in request.path:
                    # One that was demoted and does not know it yet: its client is told to try elsewhere.
                    return not_done(f"{error}. Ask another manager")
                # About its own vote. That it has none is said from a confirmed state only: a manager that has
                # just started may not know of a promotion that needs this very vote to be committed.
                await self._port.confirmed()
                self._manager(request)
        return await handler(request)

    def _manager(self, request: web.Request) -> Peer:
        port = self._port
        return require_manager(request, port.cluster_id, port.store.view(), port.clock.now())

    def _node(self, request: web.Request, *, removed_too: bool = False) -> Peer:
        port = self._port
        cluster = None if removed_too else port.store.view().cluster()
        return require_node(request, port.cluster_id, cluster, port.clock.now())

    # --- joining --------------------------------------------------------------------------------------

    async def root_ca(self, request: web.Request) -> web.Response:
        """GET /ca, without a certificate."""
        cluster = self._port.store.view().cluster()
        if cluster is None:
            raise NotFound("this manager has not learnt the cluster's state yet: try again")
        return answer(RootCertificate(joining_root(cluster.root_ca, self._port.clock.now()).decode()))

    async def join(self, request: web.Request) -> web.Response:
        """POST /join: the token is what admits."""
        return answer(await self._port.authority.admit(await body(request, JoinRequest)))

    async def renew(self, request: web.Request) -> web.Response:
        """POST /renew: any manager can answer, from a confirmed view."""
        port = self._port
        peer = require_renewer(request, port.cluster_id, port.store.view().cluster(), port.clock.now())
        wanted = await body(request, RenewRequest)
        await self._port.confirmed()
        view = await self._role_settled(peer.node_id)
        try:
            return answer(await port.authority.renew(view, peer.node_id, wanted.csr.encode(), peer))
        except ShoalError as error:
            self._port.sessions().refused(peer.node_id, str(error))
            raise

    async def clock(self, request: web.Request) -> web.Response:
        """POST /clock: a node that can't connect tells its `time`.

        As with a session, a certificate that is out of date is refused, and only the likely cause is noted.
        """
        port = self._port
        peer = named_node(request, port.cluster_id, port.store.view().cluster())
        port.sessions().clock_read(peer.node_id, whole(request.query.get("time", "")) or 0)
        self._node(request)
        return answer({})

    async def _role_settled(self, node_id: str) -> View:
        """The state, once a promotion or demotion under way is done: the certificate has the new role."""
        clock = self._port.clock
        deadline = clock.monotonic() + ROLE_TIMEOUT
        while True:
            view = self._port.store.view()
            node = view.get(Node, node_id)
            if node is None or node.role is node.spec.role:
                return view
            if clock.monotonic() >= deadline:
                raise Unavailable(
                    f"node {node_id} can't be made a {node.spec.role.value} yet: the leader's log says why. "
                    "It goes on trying"
                )
            await clock.sleep(ROLE_POLL)

    # --- agents ---------------------------------------------------------------------------------------

    async def session(self, request: web.Request) -> web.StreamResponse:
        """GET /session: a WebSocket; a manager that does not lead names the one that does.

        A removed node gets this far, to be told so by the dispatcher: then it leaves by itself.
        """
        try:
            peer = self._node(request, removed_too=True)
        except OutOfDate as error:
            self._port.sessions().refused(error.node_id, str(error))
            raise
        socket = web.WebSocketResponse(max_msg_size=MAX_FRAME, compress=False, timeout=1.0)
        await socket.prepare(request)
        who = identity(peer, request.remote or "", certificate_of(request) or b"")
        await self._port.sessions().serve(who, WebSocketChannel(socket))
        return socket

    # --- managers -------------------------------------------------------------------------------------

    async def relay(self, request: web.Request) -> web.StreamResponse:
        """GET /forward/sessions: a WebSocket with the sessions of another manager's agents."""
        manager = self._manager(request)
        await self._port.relays.expect()
        socket = web.WebSocketResponse(
            max_msg_size=relay.MAX_MESSAGE, compress=False, timeout=1.0, heartbeat=relay.PING_SECONDS
        )
        await socket.prepare(request)
        await relay.take_sessions(self._port, manager.node_id, relay.SocketWire(socket))
        return socket

    async def barrier(self, request: web.Request) -> web.Response:
        """GET /raft/barrier: for a follower's confirmed read."""
        index, managers = await self._port.barrier()
        return answer(Barrier(index, managers.leader, managers.members, managers.reachable, gives_logs=True))

    def own(self, handler: Handler) -> Handler:
        """Only about oneself: the path's node id is the certificate's. Forwarded requests were checked so."""

        async def check(request: web.Request) -> web.StreamResponse:
            peer = self._manager(request)
            if request.match_info["node_id"] != peer.node_id:
                raise Forbidden(f"manager {peer.node_id} may join and leave for itself only")
            return await handler(request)

        return check

    def own_node(self, handler: Handler) -> Handler:
        """As `own`, for any node."""

        async def check(request: web.Request) -> web.StreamResponse:
            peer = self._node(request)
            if request.match_info["node_id"] != peer.node_id:
                raise Forbidden(f"node {peer.node_id} may ask for itself only")
            return await handler(request)

        return check

    async def raft_join(self, request: web.Request) -> web.Response:
        """POST /raft/join/{node_id}: a node with the manager role becomes a voting member. Safe to repeat."""
        wanted = await body(request, RaftAddress)
        await admit_manager(self._port, request.match_info["node_id"], wanted.address)
        return answer({})

    async def raft_leave(self, request: web.Request) -> web.Response:
        """POST /raft/leave/{node_id}: a manager gives up its vote and role, unless quorum would be lost."""
        await dismiss_manager(self._port, request.match_info["node_id"])
        return answer({})
