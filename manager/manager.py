"""A manager process puts the core behind its cluster port, its API and its certificate."""

import asyncio
import logging
import os
import socket
import ssl
from collections.abc import AsyncIterator, Iterable, Mapping
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any, NoReturn

from aiohttp import web
from msgspec.structs import replace

from cluster.api.request import body
from cluster.cancellation import cancel_and_wait, race
from cluster.errors import InvalidArgument, Unavailable
from cluster.objects import Cluster, Node
from cluster.pki.identity import Identity, check_identity
from cluster.pki.tls import server_context
from cluster.protocol.join import RenewRequest
from cluster.protocol.messages import LogChunk, LogRequest
from cluster.seams import Clock, Random
from cluster.system.boot import boot_id, is_clock_synchronized
from cluster.system.turns import Pace
from cluster.telemetry import logs
from manager.acme import Acme
from manager.api.answer import answer
from manager.api.app import MAX_BODY, engine_app
from manager.api.membership.leave import leave
from manager.api.monitoring.health import own_health
from manager.api.routes import RESTORE_PLAN
from manager.ca.authority import first_identity, found_cluster
from manager.ca.external import ExternalCAs, https
from manager.certificates import load_identity, save_identity
from manager.core import Core
from manager.dispatcher.relay.streams import Wire
from manager.exits import parent_has_died, write_exit_reason
from manager.explain.formatting import host
from manager.health import ClusterHealth, ManagerHealth, judge
from manager.keys.locks import lock_of
from manager.locking import DaemonPipe
from manager.metrics_endpoint import MetricsAnswer
from manager.notifications.controller import watch_quorum
from manager.notifications.outages import OutageLog, Sighting
from manager.problems.monitor import Monitor
from manager.raft import Raft, RaftStatus, TlsMaterial
from manager.raft.environment import Environment, exit_process
from manager.raft.storage.disk_reserve import RESERVE
from manager.raft.timing import RaftLimits
from manager.rpc import trends
from manager.rpc.health import Reports, ask_all
from manager.rpc.join import Answered, posting
from manager.rpc.leader import LeaderClient
from manager.rpc.server import port_app
from manager.rpc.tunnels import Tunnels
from manager.serving.guard import Bounds, Guard
from manager.serving.handshakes import Handshakes
from manager.serving.port import ClusterPort
from manager.settings import Settings
from manager.store import View
from manager.store.format import is_finalized, refusal_of
from manager.tracing.collector import Collector
from manager.trends.day import Day
from manager.trends.recorder import Recorder

log = logging.getLogger("shoal.manager")

SERVER: dict[str, Any] = {"handler_cancellation": True, "shutdown_timeout": 1.0}
"""How both of the manager's HTTP servers run."""
PORT = Bounds(
    connections=16384,  # every agent holds one
    anonymous=128,
    head_timeout=10.0,
    idle_timeout=60.0,
    body_bytes=MAX_BODY,
    body_timeout=20.0,
)
PORT_SHARE, API_SHARE = 0.5, 0.125
"""Of the files that the manager may open; the rest is Raft's and the disk's."""
HANDSHAKE_TIMEOUT_SECONDS = 5.0
HUNG_UP = "the peer ended the TLS handshake; if it refuses this manager's certificate, its log says why"


class Manager(Core):
    """The manager is the core with sockets. Implements the API's `Access` and the cluster port's `Port`."""

    def __init__(self, settings: Settings, clock: Clock, rng: Random, pipe: DaemonPipe | None = None) -> None:
        """pipe: to the node daemon, which knows the unlock key."""
        collector = Collector.of_process(settings.traces, "shoal-manager", clock) if settings.traces else None
        super().__init__(
            settings.node_id,
            settings.advertise,
            clock,
            rng,
            collector,
            settings.prometheus,
            Acme(settings.acme_directory, settings.acme_email, settings.acme_ca, settings.dns_fd),
        )
        self.ipv6 = Path("/proc/net/if_inet6").exists()  # not there in a kernel that has IPv6 off, or none
        self.store.turns.threads = True
        self._settings = settings
        if pipe is not None:
            self.key_store = pipe
        self._identity: Identity
        self.authority.external = ExternalCAs(https(lambda: self._identity))
        self._tls: ssl.SSLContext | None = None
        self._monitor = Monitor(lambda: Pace(self.store.turns, self.clock))
        self._reports = Reports(clock, self._ask_manager)
        self._outages = OutageLog(self, settings.state_dir / "outages", self._sight)
        self._parent = os.getppid()
        self._recorder = Recorder(
            self.store,
            clock,
            settings.state_dir / "trends",
            self.leading,
            self.agents.counters,
            lambda: self._client.call("GET", trends.PATH),
        )

    # --- life -----------------------------------------------------------------------------------------

    async def run(self, stop: asyncio.Event) -> None:
        """Start, serve until `stop` is set, hand leadership over and end.

        Raises ShoalError when it can't start, and whatever ends a controller.
        """
        async with AsyncExitStack() as stack:
            founding, cluster = self._settings.founding, self._become()
            stack.push_async_callback(self._reports.close)
            await self._start_raft(stack)
            await self._open_port(stack)
            if founding is not None and cluster is not None:
                await self.found(cluster, founding)
            else:
                await self.ensure_member(self._settings.peers, self._post)
            stack.push_async_callback(cancel_and_wait, asyncio.create_task(self._recorder.run()))
            quorum = watch_quorum(
                self.node_id, self.store, self.clock, self.known_leader, self.cluster_health, self._outages
            )
            stack.push_async_callback(cancel_and_wait, asyncio.create_task(quorum))
            await self._serve(stack)
            log.info("manager ready", extra={"node": self.node_id, "address": self._settings.advertise})
            await race(self.lead_until(stop, self._post), self._outages.run())
            if not parent_has_died(self._parent):
                await self._outages.stopping()
            await self.hand_over()

    def _sight(self) -> Sighting:
        clock, term = self.clock, self.raft.status().term
        return Sighting(boot_id(), clock.monotonic(), clock.now(), is_clock_synchronized(), term)

    def _become(self) -> Cluster | None:
        """Take up the identity in the files, or found a cluster and take its first; returns a new cluster."""
        settings, key_store, cluster = self._settings, self.key_store, None
        if settings.founding is not None:
            cluster = found_cluster(
                settings.founding.spec,
                clock=self.clock,
                rng=self.rng,
                default_address_pool=settings.founding.default_addr_pool,
                subnet_size=settings.founding.subnet_size,
                data_path_port=settings.founding.data_path_port,
                unlock_key=key_store.locks[0].key,
            )
            key_store.locks = (lock_of(cluster),)
            identity = first_identity(cluster, self.node_id, self.clock)
            save_identity(settings.certificates, identity, key_store.locks)
        else:
            identity = load_identity(settings.certificates, key_store.locks)
        peer = check_identity(identity, self.clock.now(), expired_too=True)
        if self.clock.now() >= peer.not_after:  # the node daemon asks for another as soon as this one answers
            log.warning("this manager's certificate has expired", extra={"node": self.node_id})
        if peer.node_id != self.node_id:
            raise Unavailable(f"the certificate is of node {peer.node_id}, not of {self.node_id}")
        self.cluster_id = peer.cluster_id
        self._identity = identity
        self._tls = server_context(identity)
        return cluster

    async def _start_raft(self, stack: AsyncExitStack) -> None:
        settings, identity = self._settings, self._identity
        self._client = LeaderClient(self.node_id, self.leader_member, identity, self.clock, self.no_leader)
        stack.push_async_callback(self._client.close)
        raft = Raft(
            node_id=self.node_id,
            cluster_id=self.cluster_id,
            address=settings.advertise,
            directory=settings.state_dir,
            state_machine=self.store,
            tls=TlsMaterial(identity.certificate, identity.key, identity.root_ca),
            peers=None if settings.founding is not None else settings.peers,
            environment=Environment(
                limits=RaftLimits(reserve=RESERVE),
                clock=self.clock,
                random=self.rng,
                on_fatal=self._fatal,
                election_timeout=settings.election_timeout,
                admits_older=lambda: not is_finalized(self.store.view()),
            ),
            locks=self.key_store.locks,
            force_new_cluster=settings.force_new_cluster,
        )
        await self.start(stack, raft, self._client)

    def _fatal(self, reason: str) -> NoReturn:
        """Raft can keep its promises no longer: say why, for `docker info`, and end."""
        write_exit_reason(self._settings.socket, reason)
        exit_process(reason)

    async def _open_port(self, stack: AsyncExitStack) -> None:
        guard, app = Guard(PORT.within(PORT_SHARE)), port_app(self, self._monitor)
        self._tunnels = Tunnels(self, self._client.call)
        self._tunnels.routes(app)
        app.middlewares.append(guard.bodies)
        runner = guard.runner(app, **SERVER)
        await runner.setup()
        stack.push_async_callback(runner.cleanup)
        self._port_runner = runner
        address, _, port = self._settings.listen.rpartition(":")
        handshakes = Handshakes(self._handshake)
        stack.callback(handshakes.close)
        listener = ClusterPort(address.strip("[]"), int(port), self.raft.accept, handshakes.take)
        await listener.start()
        stack.push_async_callback(listener.stop)

    async def _serve(self, stack: AsyncExitStack) -> None:
        """Serve the API on the private socket; its answers say that the manager is ready."""
        path = self._settings.socket
        path.parent.mkdir(parents=True, exist_ok=True)
        path.unlink(missing_ok=True)
        listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        stack.callback(listener.close)
        app = engine_app(
            self,
            web.post("/internal/leave", leave),
            web.get("/internal/alive", self._alive),
            web.get("/internal/metrics", MetricsAnswer(self, self._settings.state_dir, self._monitor).get),
            web.put("/internal/log", change_log),
            web.post("/internal/renew", self._renew),
            web.get("/internal/tunnel", self._tunnels.from_client),
            monitor=self._monitor,
        )
        guard = Guard(Bounds(body_bytes=MAX_BODY, streamed=(RESTORE_PLAN,)).within(API_SHARE))
        app.middlewares.append(guard.bodies)
        runner = guard.runner(app, **SERVER)
        await runner.setup()
        stack.push_async_callback(runner.cleanup)
        stack.callback(path.unlink, missing_ok=True)
        listener.bind(str(path))
        path.chmod(0o600)
        await web.SockSite(runner, listener).start()

    async def _alive(self, request: web.Request) -> web.Response:
        """GET /internal/alive: the loops turn, this one and Raft's."""
        await self.raft.turn()
        return web.Response(status=204)

    async def _renew(self, request: web.Request) -> web.Response:
        """POST /internal/renew: a certificate for this very node, from the state as it is here.

        For one that is not valid now, with which Raft has no quorum. It gives no power that the state
        on this disk does not give: who was removed or demoted meanwhile is refused by the others.
        """
        wanted = await body(request, RenewRequest)
        return answer(await self.authority.renew(self.store.view(), self.node_id, wanted.csr.encode()))

    async def reload_identity(self) -> None:
        """Use the renewed certificate from the files for connections from now on."""
        identity = load_identity(self._settings.certificates, self.key_store.locks)
        check_identity(identity, self.clock.now())
        self._identity = identity
        self._tls = server_context(identity)
        self.raft.update_tls(TlsMaterial(identity.certificate, identity.key, identity.root_ca))
        await self._client.use(identity)
        log.info("certificate renewed")

    async def _post(self, manager: str, path: str, content: bytes) -> Answered:
        """A request with the certificate as it is now."""
        async with posting(self._identity) as post:
            return await post(manager, path, content)

    # --- connections ----------------------------------------------------------------------------------

    async def _handshake(self, sock: socket.socket) -> None:
        """TLS as the server; an expired or foreign client certificate ends here, and both sides log it."""
        server = self._port_runner.server
        assert server is not None, "the runner is set up before the port opens"
        try:
            peer = sock.getpeername()
        except OSError:  # it has hung up
            sock.close()
            return
        try:
            await asyncio.get_running_loop().connect_accepted_socket(
                server,
                sock,
                ssl=self._tls,
                ssl_handshake_timeout=HANDSHAKE_TIMEOUT_SECONDS,
                ssl_shutdown_timeout=HANDSHAKE_TIMEOUT_SECONDS,
            )
        except (OSError, TimeoutError) as error:
            log.warning(
                "refused a connection to the cluster port",
                extra={"peer": peer, "reason": str(error) or HUNG_UP},
            )

    # --- how it is ------------------------------------------------------------------------------------

    def trends(self) -> Day:
        """Return the last day's usage of services and nodes."""
        return self._recorder.current()

    def health(self) -> ManagerHealth:
        """Return this manager's own report of its health."""
        settings, expires = self._settings, self._identity.peer.not_after
        health = own_health(self, self.raft, self.advertise, settings.state_dir, expires)
        return replace(health, reported_outage=self._outages.reported)

    async def cluster_health(self) -> ClusterHealth:
        """Ask every manager for its health, and judge the cluster's. Needs no leader."""
        status = self.raft.status()
        learners = {peer.node_id: peer.address for peer in status.peers if peer.learner}
        others = {**learners, **status.members}
        others.pop(self.node_id, None)
        return self._judge(status, await self._ask_managers(others))

    def known_health(self) -> ClusterHealth:
        """Judge the cluster's health at once, by what Raft knows and the latest reports. For the leader."""
        status, view = self.raft.status(), self.store.view()
        reachable = self.reachable(status)
        known = (
            ManagerHealth(id=id, hostname=host(view, id), address=address, role="follower")
            if id in reachable
            else ManagerHealth(id=id, hostname=host(view, id), address=address, problem="nothing is heard")
            for id, address in status.members.items()
            if id != self.node_id
        )
        return self._judge(status, map(self._reports.look, known))

    def _judge(self, status: RaftStatus, others: Iterable[ManagerHealth]) -> ClusterHealth:
        view = self.store.view()
        managers = [self.health(), *(replace(each, too_old=_too_old(view, each.id)) for each in others)]
        return judge(self.node_id, status.members, managers, self.clock.now())

    async def _ask_managers(self, addresses: Mapping[str, str]) -> list[ManagerHealth]:
        names = {node.id: node.description.hostname for node in self.store.view().all(Node)}
        return await ask_all(addresses, names, self._identity, self.clock)

    async def _ask_manager(self, known: ManagerHealth) -> ManagerHealth:
        return (await self._ask_managers({known.id: known.address}))[0]

    # --- asking the leader ------------------------------------------------------------------------------

    async def forward(self, request: web.Request) -> web.StreamResponse:
        """Forward a request to the leader, and return its response."""
        return await self._client.forward(request)

    def logs(self, query: LogRequest) -> AsyncIterator[LogChunk]:
        """Stream logs from the agents, which have their sessions with the leader."""
        return super().logs(query) if self.leading() else self._client.logs(query)

    async def dial_relay(self, leader: str) -> Wire:
        """Open a connection that relays agents' sessions to the leader."""
        return await self._client.open_relay(leader)

    async def ask_leader(self, method: str, path: str) -> None:
        """Send a request of this manager's own to the leader's cluster port."""
        await self._client.call(method, path)


async def change_log(request: web.Request) -> web.Response:
    """PUT /internal/log: take shoald's changed log settings, `level` and `format`."""
    level, log_format = request.query.get("level", ""), request.query.get("format", "")
    if level not in logs.LEVELS:
        raise InvalidArgument(f"invalid log level {level!r}: use one of {', '.join(logs.LEVELS)}")
    logs.configure(level, log_format)
    return web.Response(status=204)


def _too_old(view: View, node_id: str) -> str:
    """Return the version of a node that the cluster refuses, or ""."""
    node = view.get(Node, node_id)
    return node.description.engine.version if node and refusal_of(view, node.description) else ""
