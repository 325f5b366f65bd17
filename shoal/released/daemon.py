"""Adapters for shoald's part in a cluster."""

from collections.abc import AsyncGenerator, Callable, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from aiohttp import web

from cluster.protocol.tunnels import TunnelRequest
from cluster.seams import Clock, Random
from shoal.daemon.agent.layer_sharing import Sharing
from shoal.daemon.agent.node_port import NodePort
from shoal.daemon.agent.runner import AgentRunner
from shoal.daemon.agent.volume_managers import VolumeManagers
from shoal.daemon.api import cluster
from shoal.daemon.manager.files import ManagersFiles
from shoal.daemon.manager.proxy import ManagerProxy
from shoal.daemon.membership import Membership, MembershipStore
from shoal.daemon.settings import loading
from shoal.daemon.settings.config import DaemonConfig
from shoal.daemon.swarm import requests
from shoal.daemon.swarm.member import Member
from shoal.daemon.swarm.node import SwarmNode
from shoal.released.volumes import watchdog
from worker.engine import Engine
from worker.images.store import ImageStore
from worker.replicated_volumes.live_migration import LiveMigrations
from worker.replicated_volumes.volumes import ReplicatedVolumes


def advertised(text: str, listen: str, towards: list[str] | None = None) -> str:
    request = requests.JoinRequest(listen_addr=listen, advertise_addr=text, remote_addrs=towards or [])
    return requests._addresses_of(request, "").advertise


def agent_runner(
    self: AgentRunner, engine: Engine, store: MembershipStore, clock: Clock, rng: Random
) -> None:
    managers = VolumeManagers(store, store.load, clock)
    volumes = ReplicatedVolumes(engine.volumes, engine.runtime, managers, clock, watchdog())
    moves = LiveMigrations(engine.runtime, engine.network, managers, clock)
    AgentRunner.__init__(self, engine, store, clock, rng, volumes, moves)


def swarm_node(
    self: SwarmNode,
    store: MembershipStore,
    agents: AgentRunner,
    proxy: ManagerProxy,
    manager_files: ManagersFiles,
    log_flags: Sequence[str],
    clock: Clock,
    rng: Random,
    advertise_address: str = "",
) -> None:
    # These follow the manager's usual flags, and so override them.
    member = Member(store, agents, proxy, manager_files, ("info", "text"), clock, log_flags)
    SwarmNode.__init__(self, member, clock, rng, advertise_address)


def routes(app: web.Application, node: SwarmNode, proxy: ManagerProxy) -> None:
    """Such a caller can't tell what leaving the cluster would lose."""

    async def loss() -> str:
        return ""

    cluster.routes(app, node, proxy, loss)


def sharing(
    self: Sharing,
    images: ImageStore,
    store: MembershipStore,
    membership: Callable[[], Membership | None],
    port: int,
    clock: Clock,
) -> None:
    Sharing.__init__(
        self, images, store, membership, NodePort(port, store, membership, clock, lambda: None), clock
    )


def load(flags: dict[str, Any], config_file: Path | None) -> DaemonConfig:
    """The first release took values by the names of fields. Today's are the flags' texts, by their keys."""
    texts = {}
    for name, value in flags.items():
        if isinstance(value, dict):
            value = [f"{key}={each}" for key, each in value.items()]
        values = value if isinstance(value, list | tuple) else [value]
        texts[name.replace("_", "-")] = [
            str(each).lower() if isinstance(each, bool) else str(each) for each in values
        ]
    return loading.load(texts, config_file)


@asynccontextmanager
async def opened_tunnel(proxy: ManagerProxy, wanted: TunnelRequest) -> AsyncGenerator[Any]:
    """Open a tunnel, as `ManagerProxy.tunnel` does."""
    async with proxy.tunnel(wanted) as opened:
        yield opened


def defer_init(package: str) -> None:
    """Do nothing: a package has the same names when it is imported in the ordinary way."""
