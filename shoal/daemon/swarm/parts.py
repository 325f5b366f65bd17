"""Wires the parts by which a node is a member of a cluster."""

import logging
from collections.abc import Awaitable
from dataclasses import replace
from pathlib import Path
from typing import Any

from cluster.children import ending_of
from cluster.errors import ShoalError
from cluster.objects import ClusterImage
from cluster.objects.user import team_stacks
from cluster.protocol.membership import Membership
from cluster.seams import Clock, Random
from cluster.values import text_file
from shoal.backup.restore_work import RestoreWork
from shoal.daemon.agent import volume_port
from shoal.daemon.agent.node_port import NodePort
from shoal.daemon.agent.runner import AgentRunner
from shoal.daemon.agent.volume_managers import VolumeManagers
from shoal.daemon.auth.users import KnownUsers
from shoal.daemon.images.exchange import Exchange
from shoal.daemon.images.publisher import Publisher
from shoal.daemon.images.reconciler import ImageReconciler
from shoal.daemon.manager.client import Managers
from shoal.daemon.manager.files import ManagersFiles
from shoal.daemon.manager.proxy import ManagerProxy
from shoal.daemon.membership import MembershipStore
from shoal.daemon.metrics.node import InCluster
from shoal.daemon.settings.config import DaemonConfig
from shoal.daemon.settings.manager_account import manager_account
from shoal.daemon.swarm.member import Member
from shoal.daemon.swarm.node import SwarmNode
from worker.api.caller import ASKS
from worker.api.image.images import image_users
from worker.crashes import MANAGER
from worker.engine import Engine
from worker.floating.addresses import FloatingAddresses
from worker.replicated_volumes.live_migration import LiveMigrations
from worker.replicated_volumes.local import LocalVolumes
from worker.replicated_volumes.mirrors import Mirrors
from worker.replicated_volumes.volumes import ReplicatedVolumes, UserOrders
from worker.replicated_volumes.watchdog import ProcessWatchdog

log = logging.getLogger("shoal.daemon.swarm")


class SwarmParts:
    """The agent, the manager's process and replicated volumes, which all idle outside of a cluster."""

    def __init__(self, engine: Engine, config: DaemonConfig, traces: str, clock: Clock, rng: Random) -> None:
        """`traces` is the address of the collector that the manager sends its spans to, or ""."""
        run = Path(config.exec_root).absolute()
        self.store = store = MembershipStore(engine.data_root / "swarm")
        managers = VolumeManagers(store, self.membership, clock)
        watchdog = ProcessWatchdog(run / "watchdog")
        names = engine.data_root / "replicated-volumes.json"

        def mirrors(local: LocalVolumes) -> Mirrors:
            from worker.sync_volumes.tunnels import Tunnels
            from worker.sync_volumes.volumes import SyncVolumes

            tunnels = Tunnels(self._tunnel_place, engine.network.carry_volumes)
            return SyncVolumes(local, managers, tunnels, self.volumes.changed, clock)

        self.volumes: ReplicatedVolumes = ReplicatedVolumes(
            engine.volumes, engine.runtime, managers, clock, watchdog, names, mirrors
        )
        self.volumes.sync_orders = _sync_orders
        engine = replace(engine, volume_gate=self.volumes.gate)
        self.ports = {
            number: NodePort(number, store, self.membership, clock, engine.network.description_changed.set)
            for number in {config.image_port, config.volume_port}
        }
        volume_port.routes(self.ports[config.volume_port], self.volumes)
        self._moves = LiveMigrations(engine.runtime, engine.network, managers, clock)
        self.proxy = ManagerProxy()
        self.restores = RestoreWork()
        port, ask = self.ports[config.volume_port], Managers(store, self.membership)
        self.exchange = exchange = Exchange(engine.images.copies, ask, store, port, clock)
        self.images = ImageReconciler(
            engine.images, lambda: image_users(engine), exchange, ask, port, self._cluster_id, clock
        )
        self.publisher = Publisher(engine.images, self.images, self.proxy, port, self.membership, clock)
        self.users = KnownUsers(self.proxy, store, self.membership, clock)
        self.agents = agents = AgentRunner(engine, store, clock, rng, self.volumes, self._moves)
        agents.volume_port = self.ports[config.volume_port]
        agents.images_changed = self.images.wake.set
        agents.users = self.users
        self.floating = FloatingAddresses(
            store,
            self.membership,
            clock,
            lambda: engine.machine.hostname,
            engine.network.check_http,
            engine.network.keep_clear_of,
        )
        agents.floating = self.floating.wanted.set
        agents.teams = lambda: team_stacks(self.users.latest)
        self.engine = replace(engine, cluster_networks=lambda: agents.networks)
        """The engine, which now also knows the cluster's volumes and networks."""
        files = ManagersFiles(store, run / "manager" / "manager.sock", manager_account(config.manager_user))
        log_as = config.level, config.log_format
        self._member = Member(store, agents, self.proxy, files, log_as, clock, _manager_flags(config, traces))
        self._member.manager.crashed = lambda status: engine.crashes.add(MANAGER, ending_of(status))
        self.node: SwarmNode = SwarmNode(
            self._member, clock, rng, config.advertise_addr, config.data_path_addr
        )
        self.node.usual_address = config.swarm_default_advertise_addr

    def membership(self) -> Membership | None:
        """Return the node's membership, or None outside of a cluster."""
        return self.node.membership

    async def fetch_image(self, reference: str) -> None:
        """Get a cluster image from the nodes that have it. Raises ShoalError, OSError."""
        await self.exchange.fetch(reference)
        self.images.wake.set()

    async def publish_image(self, record: ClusterImage, image_id: str) -> None:
        """Make a local image the cluster image that `record` describes, in the caller's name."""
        await self.publisher.publish(ASKS.get(), record.stack, record.service, image_id, inputs=record.inputs)

    def _tunnel_place(self) -> tuple[str, int] | None:
        membership = self.membership()
        return (membership.node_id, membership.data_path_port) if membership else None

    def _cluster_id(self) -> str:
        membership = self.membership()
        return membership.cluster_id if membership else ""

    def in_cluster(self) -> InCluster | None:
        """Return what the metrics show of the cluster; None outside of one, and while this node creates
        it."""
        membership = self.membership()
        if membership is None or not membership.cluster_id:
            return None
        return InCluster(membership, self.store.peer(), self.agents.has_session, self.floating.served())

    async def reconfigure(self, config: DaemonConfig) -> None:
        """Pass reloaded settings on to the node, its manager and its agent."""
        self.node.usual_address = config.swarm_default_advertise_addr
        await self._member.log_as(config.level, config.log_format)
        await self.agents.check_sync_volumes()
        await self.agents.redescribe()

    def loops(self) -> list[Awaitable[None]]:
        """Return the parts' background work, which ends only by an error."""
        return [
            self.node.run(),
            self.node.follow_address(),
            self.node.guard_identity(),
            *(port.run() for port in self.ports.values()),
            self.volumes.run(),
            self.images.run(),
            self._moves.run(),
            self.floating.run(),
            self._tell_teams(),
            self.agents.failed,
        ]

    async def _tell_teams(self) -> None:
        """Keep the network plane's teams those of the users."""
        while True:
            await self.users.heard.wait()
            self.users.heard.clear()
            try:
                await self.engine.network.tell_teams(self.agents.teams())
            except (ShoalError, OSError) as error:
                log.error("teams may not be isolated on the default bridge", extra={"reason": str(error)})


def _manager_flags(config: DaemonConfig, traces: str) -> list[str]:
    given = {
        "traces": traces,
        "prometheus": config.prometheus,
        "election-timeout": config.election_timeout,
        "acme-directory": config.acme_directory,
        "acme-email": config.acme_email,
        "acme-ca": config.acme_ca and text_file.read(config.acme_ca),
    }
    return [f"--{name}={text}" for name, text in given.items() if text]


def _sync_orders(*parts: Any) -> UserOrders:
    from worker.sync_volumes.orders import SyncOrders

    return SyncOrders(*parts)
