"""The core is a manager without its sockets: store, Raft, CA, dispatcher, controllers and leadership.

`manager.manager` puts it behind the cluster port and the API; the simulator drives it in virtual time.
"""

import asyncio
import logging
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AsyncExitStack

from cluster.cancellation import race
from cluster.errors import Unavailable
from cluster.objects import Cluster, ReplicatedVolume
from cluster.protocol.messages import LogChunk, LogRequest
from cluster.seams import SECOND, Clock, Random
from cluster.telemetry.tracing import Tracer
from manager.acme import Acme, CertificateController
from manager.allocator import Allocator
from manager.autoscaler import Activator, Autoscaler
from manager.autoscaler.prometheus import Prometheus
from manager.ca.authority import Authority, founding_objects
from manager.ca.roles import RoleManager
from manager.ca.rotator import Rotator
from manager.controller.board import Board, Failure
from manager.controller.future_times import TimeCorrector
from manager.controller.loop import ControlLoop
from manager.csi import Provisioner, VolumeController
from manager.data.claims import ClaimController
from manager.data_moves.controller import DataMover
from manager.deployments.controller import Deployer
from manager.deployments.judging.watchdog import DeploymentWatchdog
from manager.dispatcher import Dispatcher
from manager.dispatcher.channel import Sessions
from manager.dispatcher.relay.passing import Relay
from manager.dispatcher.relay.relays import Relays, many
from manager.dispatcher.relay.streams import Wire
from manager.encryption.controller import KeyRotationController
from manager.failover.downtime import ClusterTime, Downtime
from manager.floating.controller import FloatingCandidates
from manager.health import ClusterHealth
from manager.images.controller import ClusterImages
from manager.leader import Leadership
from manager.locking import KeyStore, LockFollower, NoKeyStore
from manager.metrics.counts import Counts
from manager.metrics.measured import MeasuredProposer, MeasuredSessions, TaskLives
from manager.migrations.leader import migrate_as_leader
from manager.notifications.controller import NotificationController
from manager.one_offs.controller import OneOffController
from manager.orchestrator.failover import TaskFailover
from manager.orchestrator.jobs.cron import PeriodicJobs
from manager.orchestrator.node_down import OrphanController
from manager.orchestrator.orchestrator import Orchestrator
from manager.orchestrator.reaper import Reaper
from manager.orchestrator.rebalancer import Rebalancer
from manager.orchestrator.resource_enforcer import ResourceEnforcer
from manager.orchestrator.start_order import StartOrder
from manager.orchestrator.updates.request_errors import RequestErrors
from manager.raft import Raft
from manager.reader import Leader, Reader
from manager.removals.controller import Remover
from manager.removals.expiry import Expirer
from manager.removals.full_disk import ReserveProposer
from manager.removals.stack_controller import StackController
from manager.replicated_volumes.adoption import AdoptionController
from manager.replicated_volumes.checker import record_illegal_change
from manager.replicated_volumes.controller import MirrorController, ReplicationController
from manager.restores.upgrader import Upgrader
from manager.rpc.address import AddressAnnouncer
from manager.rpc.join import Post, VoteMonitor
from manager.rpc.membership import admit_manager
from manager.scheduler import Scheduler
from manager.settings import Founding
from manager.snapshot_settings import SnapshotSettings
from manager.store import Store
from manager.tracing.collector import Collector
from manager.tracing.operation_log import OperationLog
from manager.tracing.task_starts import TaskStarts
from manager.trends.day import Day
from manager.versions import VersionCollector

log = logging.getLogger("shoal.manager")

FOUNDING_TIMEOUT_SECONDS = 10.0


class Core(Reader):
    """The core wires a manager's parts together. Call `start` first; then `found`, or `ensure_member`."""

    ipv6 = True  # whether the ingress network of a new cluster has IPv6

    def __init__(
        self,
        node_id: str,
        advertise: str,
        clock: Clock,
        rng: Random,
        collector: Collector | None = None,
        prometheus: str = "",
        acme: Acme | None = None,
    ) -> None:
        """advertise: "ip:port" at which the other nodes reach this manager's cluster port. collector: where
        traces go; None: there are none. prometheus: the URL of the one that services are scaled by.
        acme: who gives certificates for the host names of services."""
        super().__init__(node_id, advertise, Store(clock, rng), clock)
        self.store.checkers[ReplicatedVolume.kind] = record_illegal_change
        self.cluster_id = ""
        self.rng = rng
        self.counts = Counts()
        self._collector = collector
        self.tracer = Tracer(clock, rng, collector.take if collector else None)
        self.authority = Authority(self.store, clock, rng)
        self.relays = Relays(clock)
        self._relay = Relay(
            node_id, lambda: many(self.store.view()), self.leader_member, self.dial_relay, clock
        )
        self.agents = Dispatcher(
            self.store,
            clock,
            rng,
            node_id,
            self.leader_address,
            self._relay,
            self.relays,
            confirm=self.barrier,
            predecessor=lambda: self.raft.status().predecessor,
            raft_status=lambda: self.raft.status(),
            managers=self.known_health,
        )
        self._prometheus = Prometheus(prometheus)
        self._acme = acme or Acme()
        self._time = ClusterTime(clock.monotonic())
        self._downtime = Downtime(self._time.at)
        self._leadership = Leadership(
            self._watch_leadership,
            self.controllers,
            lambda: Board(self.failed, self._downtime),
            self.clock.monotonic,
            lambda: migrate_as_leader(self.store, self.raft, self.clock),
        )
        self.key_store: KeyStore = NoKeyStore()

    # --- life -----------------------------------------------------------------------------------------

    async def start(self, stack: AsyncExitStack, raft: Raft, leader: Leader) -> None:
        """Take part in Raft, until the stack is closed. `raft` replicates `self.store`."""
        self.raft = raft
        self.cluster_id = raft.cluster_id
        self._leader = leader
        self.store.bind(MeasuredProposer(ReserveProposer(raft, self.store), self.counts, self.clock))
        self.store.bursts.enabled = True
        await raft.start()
        stack.push_async_callback(raft.stop)
        stack.callback(raft.watch_leadership(self._leadership_changed))
        stack.callback(raft.watch_leadership(lambda leads, _: self.counts.elections.inc(int(leads))))

    def _watch_leadership(self, changed: Callable[[bool, int], None]) -> Callable[[], None]:
        return self.raft.watch_leadership(changed)

    async def found(self, cluster: Cluster, founding: Founding) -> None:
        """Write a new cluster's first objects, as its only manager."""
        async with asyncio.timeout(FOUNDING_TIMEOUT_SECONDS):
            await self._elected.wait()
            cluster = await self.authority.at_founding(cluster, founding.spec)
            await self.store.update(
                lambda tx: founding_objects(
                    tx,
                    cluster,
                    self.node_id,
                    self.advertise,
                    data_path_address=founding.data_path_addr,
                    availability=founding.availability,
                    subnets=founding.subnets,
                )
            )
        log.info("cluster founded", extra={"cluster": self.cluster_id})

    async def lead_until(self, stop: asyncio.Event, post: Post) -> None:
        """Run the controllers whenever this manager leads, until told to stop or one of them fails."""
        await race(
            self._time.run(self.clock, self.known_leader),
            self._downtime.follow(self.store, self.clock),
            self._leadership.run(),
            VoteMonitor(self.known_leader, lambda: self._ask_for_vote(post), self.clock).run(),
            LockFollower(self.store, self.raft, self.key_store, self.clock).run(),
            AddressAnnouncer(self._moved, lambda: self._announce_address(post), self.clock).run(),
            stop.wait(),
            SnapshotSettings(self.store, self.raft, self.clock).run(),
            *([self._collector.run()] if self._collector else []),
            self._relay.run(),
        )

    async def dial_relay(self, leader: str) -> Wire:
        """Open a connection that relays agents' sessions to the leader. Raises ShoalError, as always here."""
        raise Unavailable(f"this manager has no way to the leader at {leader}")

    async def _announce_address(self, post: Post) -> None:
        if self.leading():
            await admit_manager(self, self.node_id, self.advertise)
        else:
            await self._ask_for_vote(post)

    def controllers(self) -> Sequence[ControlLoop]:
        """Create the leader's controllers for one term."""
        store, clock, rng = self.store, self.clock, self.rng
        scheduler = Scheduler(store, clock, self._decided)
        return [
            Allocator(store, clock, rng, ipv6=self.ipv6),
            Orchestrator(store, clock, rng),
            PeriodicJobs(store, clock),
            StartOrder(store, clock),
            Deployer(store, clock, rng, lambda: self.raft.status().generation, self.agents.answers),
            DeploymentWatchdog(store, clock),
            Upgrader(store, clock),
            Remover(store, clock, rng, self.agents.tell),
            StackController(store, clock),
            Expirer(store, clock, rng, lambda: self.raft.status().generation),
            Autoscaler(store, clock, self.agents.usage, self._prometheus.ask, self.agents.visits),
            Activator(store, clock, self.agents.visits),
            CertificateController(store, clock, rng, self._acme),
            RequestErrors(store, clock, self.agents.requests),
            ResourceEnforcer(store, clock),
            TaskFailover(store, clock, lambda: scheduler.table),
            OrphanController(store, clock),
            ClaimController(store, clock),
            DataMover(store, clock, rng, self.agents.tell),
            KeyRotationController(store, clock),
            VolumeController(store, clock),
            Provisioner(store, clock, self.agents.order),
            Reaper(store, clock),
            TimeCorrector(store, clock),
            OneOffController(store, clock),
            VersionCollector(store, clock),
            ReplicationController(store, clock, self.agents.tell),
            MirrorController(store, clock, self.agents.tell),
            AdoptionController(store, clock),
            FloatingCandidates(store, clock, self.agents.tell),
            ClusterImages(store, clock, self.agents.tell),
            scheduler,
            Rebalancer(store, clock, rng, lambda: scheduler.table),
            NotificationController(store, clock, self.agents, self.error),
            OperationLog(store, clock),
            TaskLives(store, clock, self.counts),
            *([TaskStarts(store, clock, self.tracer)] if self.tracer.on else []),
            self.agents,
            Rotator(store, clock, rng, self.agents.renew),
            RoleManager(
                store, self.members, self.raft.remove_member, clock, lambda: self.raft.status().generation
            ),
        ]

    @property
    def board(self) -> Board:
        """Return the controllers' reasons and failures in this term."""
        return self._leadership.board

    def failed(self, failure: Failure, error: Exception) -> None:
        """Count a controller's failed attempt."""
        self.counts.controller_errors.labels(failure.controller).inc()

    def _decided(self, took: int, placed: int) -> None:
        self.counts.decision_seconds.observe(took / SECOND)
        self.counts.placements.inc(placed)

    # --- what the API and the port ask ----------------------------------------------------------------

    def logs(self, query: LogRequest) -> AsyncIterator[LogChunk]:
        """Logs from the agents."""
        return self.agents.logs(query)

    def trends(self) -> Day:
        """Return an empty day: trends need a disk, so `manager.manager` records them."""
        return Day()

    def known_health(self) -> ClusterHealth | None:
        """Return None: the managers' reports need sockets, so `manager.manager` asks for them."""
        return None

    def sessions(self) -> Sessions:
        """Return the dispatcher."""
        return MeasuredSessions(self.agents, self.counts)
