"""Opens the parts that run a node's containers: network plane, images, runtime and volumes."""

import asyncio
import logging
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import AsyncExitStack
from pathlib import Path

from cluster.ids import new_id
from cluster.pki.tls_files import CERTIFICATES
from cluster.seams import Clock, Random
from cluster.system.state_files import make_folder, read_or_report, write_durably
from cluster.telemetry.tracing import Tracer
from netplane.plane import NetPlane
from shoal.daemon.membership import MembershipStore
from shoal.daemon.metrics.counts import CountedEvents, Counts
from shoal.daemon.settings import userns_remap, values
from shoal.daemon.settings.config import DaemonConfig, api_ports
from shoal.daemon.settings.default_bridge import default_bridge
from shoal.daemon.settings.defaults import container_defaults, network_defaults
from shoal.daemon.settings.values import metrics_place
from worker.agent.state import AgentState
from worker.container_logs import ContainerLogs
from worker.csi import CSIVolumes
from worker.docker_root import DockerRoot
from worker.engine import Engine, EngineSettings
from worker.images.distribution.transport import HttpTransport
from worker.images.store import ImageStore
from worker.node import Machine, shoal_version
from worker.publishing import publish_events
from worker.runtime.oci import OCIRuntime
from worker.runtime.rootfs import remove_tree
from worker.volumes.store import VolumeStore

log = logging.getLogger("shoal.daemon")

_ENGINE_ID = "engine-id"


async def open_engine(
    config: DaemonConfig,
    stack: AsyncExitStack,
    *,
    settings: Callable[[], EngineSettings],
    open_files: int | None,
    clock: Clock,
    rng: Random,
    counts: Counts,
    tracer: Tracer,
) -> Engine:
    """Start the engine's parts. The stack stops them again, in reverse order."""
    data, run = Path(config.data_root).absolute(), Path(config.exec_root).absolute()
    make_folder(data, 0o711)
    run.mkdir(parents=True, exist_ok=True, mode=0o711)
    docker_root = _docker_root(data, config.docker_root)
    machine = Machine.read()
    ids = await asyncio.to_thread(userns_remap.id_map, config.userns_remap)
    network = NetPlane(
        state_dir=data / "network",
        run_dir=run / "network",
        clock=clock,
        rng=rng,
        api_ports=api_ports(config),
        metrics_ports=[metrics_place(config.metrics_addr)[1]] if config.metrics_addr else [],
        cgroup=config.container_cgroup,
        open_firewalls=config.iptables,
        forward_no_drop=config.ip_forward_no_drop,
        shortcuts=config.network_shortcuts,
        fast_path=config.network_fast_path,
        http_port=config.http_port,
        https_port=config.https_port,
        image_port=config.image_port,
        bridge=default_bridge(config),
        defaults=network_defaults(config),
    )
    await network.start(AgentState(MembershipStore(data / "swarm").worker).load_dataplane())
    stack.push_async_callback(network.stop)
    images = ImageStore(
        data / "images",
        transport=HttpTransport(
            f"shoal/{shoal_version()}",
            CERTIFICATES,
            (*config.insecure_registries, *config.registry_mirrors),
        ),
        clock=clock,
        insecure_registries=config.insecure_registries,
        mirrors=config.registry_mirrors,
        downloads=config.max_concurrent_downloads,
        attempts=config.max_download_attempts,
        observe_pull=counts.pull,
    )
    images.helpers.configure(config.credential_helpers, config.credential_helper_stacks)
    await images.open()
    stack.push_async_callback(images.close)
    runtime = OCIRuntime(
        data / "containers",
        run / "containers",
        config.container_cgroup,
        clock=clock,
        init=config.init_path,
        open_files=open_files,
        defaults=container_defaults(config, ids),
        json_logs=docker_root.log_path if docker_root else None,
    )
    await runtime.start()
    stack.push_async_callback(runtime.close)
    await runtime.check_ids(ids)
    sweeper = stack.enter_context(ThreadPoolExecutor(1, "sweeper"))
    volume_store = VolumeStore(data / "volumes", clock, rng, sweep=lambda path: _sweep(sweeper, path))
    _hold_volumes(runtime, volume_store)
    engine = Engine(
        id=_engine_id(data, rng),
        data_root=data,
        machine=machine,
        images=images,
        runtime=runtime,
        network=network,
        volumes=volume_store,
        logs=ContainerLogs(runtime),
        settings=settings,
        csi=CSIVolumes(values.csi_sockets(config.csi_drivers), data / "csi"),
        docker_root=docker_root,
        events=CountedEvents(clock, counts),
        tracer=tracer,
    )
    publish_events(engine)
    return engine


def _docker_root(data: Path, link: str) -> DockerRoot | None:
    """Carry out the setting `docker-root`; without it, undo what an earlier start made."""
    root = DockerRoot(data)
    if not link:
        root.hide()
        return None
    root.show(Path(link).absolute())
    return root


def _engine_id(data: Path, rng: Random) -> str:
    path = data / _ENGINE_ID
    if (id := read_or_report(path, _decode_id, "the engine gets a new id")) is None:
        id = new_id(rng)
        write_durably(path, id.encode())
    return id


def _decode_id(content: bytes) -> str:
    if not (id := content.decode().strip()).replace("-", "").isalnum():
        raise ValueError("the content is not an id")
    return id


def _sweep(sweeper: ThreadPoolExecutor, path: Path) -> None:
    sweeper.submit(remove_tree, path).add_done_callback(_swept)


def _swept(done: "Future[None]") -> None:
    if (error := done.exception()) is not None:
        log.error("can't remove a volume's files", extra={"error": str(error)})


def _hold_volumes(runtime: OCIRuntime, store: VolumeStore) -> None:
    """Tell the volume store which containers use its volumes: only the containers record that."""
    for config, _ in runtime.list():
        for mount in config.mounts:
            if mount.volume_name:
                store.add_user(mount.volume_name, config.id)
    store.unknown_users = runtime.damaged
    store.take_up({config.id: state.started_at > 0 for config, state in runtime.list()})
