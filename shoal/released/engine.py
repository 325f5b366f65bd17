"""Adapters for a node's engine, its API and its agent."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from aiohttp import web

from cluster.extensions.container import ContainerOptions
from cluster.objects import Task
from cluster.protocol.messages import UsageRequest
from cluster.seams import Clock, SystemClock, system_random
from cluster.states import TaskState
from cluster.telemetry.tracing import Tracer
from shoal.released.volumes import no_managers, watchdog
from worker import host_support
from worker.agent.execution.node_access import Access
from worker.agent.execution.task_executor import TaskExecutor
from worker.agent.metering import UsageResponder
from worker.agent.state import WITHHELD, Assigned
from worker.api import disk_usage
from worker.api.container import container_json
from worker.build.builder import Builder
from worker.containers.containers import Containers
from worker.containers.one_offs import OneOffs
from worker.engine import Engine, EngineSettings
from worker.events import EngineEvents
from worker.http import headers
from worker.model.container import ContainerConfig
from worker.model.edits import Edits
from worker.node import Machine
from worker.replicated_volumes.live_migration import LiveMigrations
from worker.replicated_volumes.volumes import ReplicatedVolumes


def engine(
    self: Engine,
    id: str,
    data_root: Path,
    machine: Machine,
    images: Any,
    runtime: Any,
    network: Any,
    volumes: Any,
    logs: Any,
    labels: dict[str, str],
    default_runtime: str,
    debug: bool = False,
    generic_resources: Sequence[Any] = (),
    cluster_networks: Callable[[], Mapping[str, Any]] = dict,
    registry_config: Mapping[str, Any] = {},
    events: EngineEvents | None = None,
) -> None:
    """`default_runtime` only repeated what the runtime was made with."""
    settings = EngineSettings(labels, list(generic_resources), dict(registry_config), debug)
    parts = id, data_root, machine, images, runtime, network, volumes, logs
    events = events or EngineEvents(SystemClock())
    Engine.__init__(self, *parts, lambda: settings, cluster_networks=cluster_networks, events=events)


labels = property(lambda engine: engine.settings().labels)
debug = property(lambda engine: engine.settings().debug)
generic_resources = property(lambda engine: engine.settings().generic_resources)
registry_config = property(lambda engine: engine.settings().registry_config)


@dataclass(frozen=True)
class _NamedMachine(Machine):
    """This machine keeps the name that it was given. Today's asks the kernel each time."""

    hostname: str = field(default="")


def machine(
    self: Machine,
    hostname: str,
    cpus: int,
    memory: int,
    kernel: str,
    operating_system: str,
    os_version: str,
    cgroup_version: str,
    cpu_numbers: frozenset[int] = frozenset(),
) -> None:
    Machine.__init__(self, cpus, memory, kernel, operating_system, os_version, cgroup_version, cpu_numbers)
    object.__setattr__(self, "__class__", _NamedMachine)
    object.__setattr__(self, "hostname", hostname)


def cgroup_support(version: str) -> dict[str, bool]:
    file = Path("/sys/fs/cgroup/cgroup.controllers")
    return host_support.cgroup_support(version, file.read_text().split() if file.exists() else ())


# --- the API ------------------------------------------------------------------------------------------------


def common_headers(experimental: bool = False) -> dict[str, str]:
    return {**headers.common_headers(), "Docker-Experimental": str(experimental).lower()}


def container_networks(engine: Engine, config: ContainerConfig, sandbox: Any) -> dict[str, dict[str, Any]]:
    return container_json.container_networks(engine, config, engine.runtime.get(config.id)[1], sandbox)


def _builder(engine: Engine, clock: Clock) -> Builder:
    return Builder(engine, Containers(engine, clock, system_random()), clock)


async def usage(engine: Engine, kinds: set[str], now: int) -> dict[str, Any]:
    return await disk_usage.disk_usage(engine, _builder(engine, SystemClock()).cache, kinds, now)


def usage_routes(app: web.Application, engine: Engine, clock: Clock) -> None:
    disk_usage.routes(app, engine, _builder(engine, clock), clock)


# --- the agent ----------------------------------------------------------------------------------------------


def no_access() -> Access:
    return Access(ContainerOptions(), Edits())


def begin(responder: UsageResponder, channel: Any, connections: frozenset[str]) -> None:
    responder.begin(channel, UsageRequest(connections=tuple(connections)))


def _lacks_secrets(assigned: Assigned) -> bool:
    spec = assigned.task.spec.container_spec
    needs = bool(spec and (spec.secrets or spec.configs)) or assigned.task.registry_auth == WITHHELD
    return needs and assigned.status.state < TaskState.STARTING


lacks_secrets = property(_lacks_secrets)


def task_executor(self: TaskExecutor, **given: Any) -> None:
    """Supply the parts that came later. No log outlives its task."""

    async def keep_log(task: Task) -> None:
        return None

    runtime, clock = given["runtime"], given["clock"]
    given.setdefault("cdi_folders", tuple)
    given.setdefault("tracer", Tracer(clock, system_random()))
    if "following" not in given:
        given["following"] = ReplicatedVolumes(
            given["volumes"], runtime, no_managers(clock), clock, watchdog()
        )
        given["moves"] = LiveMigrations(runtime, given["network"], no_managers(clock), clock)
    TaskExecutor.__init__(self, one_offs=OneOffs(runtime, clock), keep_log=keep_log, **given)
