"""The task executor runs tasks on this host with its images, volumes, network plane and runtime."""

import asyncio
import os
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from cluster.errors import NotFound, ShoalError
from cluster.extensions.readiness import has_standbys, tcp_ports
from cluster.extensions.sidecar import owner_of
from cluster.extensions.storage.data import is_guarded
from cluster.extensions.storage.writable_configs import SEED
from cluster.extensions.task_ends import STAYS_UNREADY
from cluster.networks.drivers import BRIDGE, HOST, IPVLAN, MACVLAN, NONE, OVERLAY
from cluster.objects import Config, ContainerStatus, NodeDescription, Secret, Task
from cluster.protocol.dataplane import NetworkRecord
from cluster.seams import Clock
from cluster.spec import ContainerSpec, PortConfig
from cluster.states import TaskReason, TaskState
from cluster.telemetry.tracing import Tracer, of_task
from cluster.values.container_ids import container_id
from cluster.volumes.host_names import mounts_data
from cluster.volumes.replicated import volumes_of
from cluster.volumes.task_data import DataKind, data_of
from netplane.model import Mode
from netplane.plane import NetPlane
from worker.agent.execution.cluster_volumes import ClusterVolumes, as_binds, no_volumes, with_devices
from worker.agent.execution.container import (
    NetworkFiles,
    container_config,
    filled_mount,
    hostname,
    own_environment,
    with_owner,
)
from worker.agent.execution.container_health import ContainerHealth, paced
from worker.agent.execution.databases import new_databases, present_databases
from worker.agent.execution.draining import Drainer, cut_requests_text
from worker.agent.execution.exit_causes import exit_cause, exit_error
from worker.agent.execution.files import TaskFiles
from worker.agent.execution.hooks import HookFailed, after_start, before_stop, hooks_of, post_start_due
from worker.agent.execution.ipv4_only import ipv4_only_ports
from worker.agent.execution.kept_files import KeptFiles, kept_id
from worker.agent.execution.node_access import Access, granted, wants_devices
from worker.agent.execution.port_rules import PortRules, Sockets, is_observed
from worker.agent.execution.ports import Program, TaskPorts
from worker.agent.execution.readiness import readiness_of
from worker.agent.execution.sidecars import Sidecars
from worker.agent.execution.task_images import TaskImages
from worker.agent.execution.task_sandbox import drivers_of, host_mode_ports, sandbox_spec
from worker.agent.execution.template import Template
from worker.agent.executor import (
    ContainerPresence,
    DataMissing,
    Ended,
    Listening,
    Obstacle,
    ObstacleSink,
    Started,
    TaskFailed,
    TaskRejected,
    ignore_obstacle,
)
from worker.containers.one_offs import OneOffs
from worker.images.model import Image
from worker.images.oci.config import ImageConfig
from worker.images.store import ImageStore
from worker.logs.rotation import bounded, with_default_driver
from worker.model.container import ContainerState, MountPoint
from worker.model.container import ContainerStatus as RuntimeStatus
from worker.model.id_map import HOST_NETWORK
from worker.model.task_ids import task_id_of
from worker.replicated_volumes.live_migration import LiveMigrations
from worker.replicated_volumes.volumes import ReplicatedVolumes
from worker.runtime.oci import OCIRuntime
from worker.volumes.bound_folder import prepare_folders
from worker.volumes.claimed import mark_data, unusable_data
from worker.volumes.foreign import foreign_mounts, probed
from worker.volumes.host_folders import create_folders
from worker.volumes.mark_reports import renew_marks
from worker.volumes.mounts import anonymous_targets, resolve_mounts
from worker.volumes.slot_volumes import slot_volume_names, with_folders, with_slot_volumes
from worker.volumes.store import VolumeStore

_KILLED = 128 + 9
_NO_NETWORK_YET = Path(os.devnull)  # no container can start in this namespace; None would mean the host's


@dataclass(eq=False, kw_only=True)
class TaskExecutor:
    """This class implements `executor.Executor` on the real host.

    `teams` tells which stacks are a team's.
    """

    images: ImageStore
    runtime: OCIRuntime
    network: NetPlane
    volumes: VolumeStore
    networks: Callable[[], Mapping[str, NetworkRecord]]
    secrets: Callable[[], Mapping[str, Secret]]
    configs: Callable[[], Mapping[str, Config]]
    describe: Callable[[], NodeDescription]
    cdi_folders: Callable[[], Sequence[str]]
    clock: Clock
    tracer: Tracer
    following: ReplicatedVolumes
    moves: LiveMigrations
    one_offs: OneOffs
    keep_log: Callable[[Task], Awaitable[None]]
    cluster_volumes: ClusterVolumes = no_volumes
    teams: Callable[[], Collection[str]] = frozenset

    def __post_init__(self) -> None:
        self._task_images = TaskImages(self.images, self.tracer, self.teams)
        self._health = ContainerHealth(self.runtime, self.network, self.clock)
        self._task_ports = TaskPorts(self.network, self.networks, self.clock, self._network_of)
        self._sidecars = Sidecars(self.runtime, self.network, self._health, self.clock, self.stop)
        self._drainer = Drainer(self.network, self.networks, self.clock)
        self._kept_files = KeptFiles(self.runtime, self.volumes)
        self._ports: dict[str, tuple[PortConfig, ...]] = {}

    async def prepare(self, task: Task) -> None:
        """Pull the image, and create the network namespace and the container."""
        spec = task.spec.container_spec
        if spec is None:
            raise TaskRejected("the task has no container to run")
        if task.pulls_for:
            await self._task_images.get(task, spec.image)
            return
        await self._check_data(task)
        assigned, trace = task.status.timestamp, of_task(task.trace, task.id)
        self.tracer.past("assign", trace, assigned, self.clock.now(), {"shoal.node": task.node_id})
        grant = partial(
            granted,
            task.service_labels,
            remapped=self.runtime.defaults.ids is not None,
            cdi_folders=self.cdi_folders(),
        )
        access = await asyncio.to_thread(grant) if wants_devices(task.service_labels) else grant()
        template = Template(task, self.describe)
        image = await self._task_images.get(task, spec.image)
        try:
            await self.following.prepare(task)
        except (ShoalError, OSError) as error:
            raise TaskRejected(f"copying its volumes: {error}") from error
        try:
            with self.images.held(image):
                await self._create(task, spec, image, template, access)
        except OSError as error:
            await self._discard(task)
            raise TaskRejected(f"preparing the container: {error}") from error
        except BaseException:
            # Also when cancelled: whoever prepares again starts from nothing.
            await asyncio.shield(self._discard(task))
            raise

    async def _check_data(self, task: Task) -> None:
        """Raise DataMissing unless this node has what the task's claims mean."""
        foreign = await foreign_mounts(task, self.volumes)  # a path that hangs does so here, not on the loop
        if not is_guarded(task.service_labels) and not task.claimed_data:
            return
        for source in {*task.claimed_data, *(each.source for each in data_of(task) if each.is_local)}:
            self.volumes.refresh(source)
        if lost := await unusable_data(self.volumes, task, foreign):
            kinds = {each: DataKind.FOLDER if each.startswith("/") else DataKind.VOLUME for each in lost}
            what = ", ".join(f"its {kinds[each]} {each} {why}" for each, why in lost.items())
            verdicts = {source: verdict.name for source, verdict in lost.items()}
            raise DataMissing(
                f"the task is waiting for its data on node {self.describe().hostname}: {what}",
                (*lost,),
                verdicts,
            )

    async def _create(
        self, task: Task, spec: ContainerSpec, image: Image, template: Template, access: Access
    ) -> None:
        await self._clear(container_id(task.id))
        variables = {k: v for k, v in own_environment(spec, template).items() if v is not None}
        payloads = TaskFiles(task, self.secrets(), self.configs(), variables, template)
        files, secrets = payloads.in_memory(), payloads.variables()
        volumes = await self.cluster_volumes(task) if task.volumes else {}
        access = with_devices(access, task, volumes)
        mounts = await self._resolve_mounts(task, spec, image, template, volumes)
        await self.volumes.synced()
        trace = of_task(task.trace, task.id)
        keeps_name = task.host_name and (mounts_data(task) or slot_volume_names(task, mounts, self.volumes))
        kept_name = task.host_name if keeps_name else self._kept_files.host_name(task, image.id)
        name = hostname(spec, template, container_id(task.id), kept_name)
        if owner_of(task.service_labels) or self._awaits_address(task):
            network = NetworkFiles(netns=str(_NO_NETWORK_YET), hostname=name)
        else:
            with self.tracer.span("set up network", trace):
                network = await self._sandbox(task, name)
        now = self.clock.now()
        config = container_config(task, image, network, mounts, files, template, access, now)
        config = replace(config, log=bounded(with_default_driver(config.log, self.runtime.defaults.log)))
        with self.tracer.span("create container", trace):
            await self.runtime.create(
                replace(
                    config, ids=self.runtime.defaults.ids, secret_variables=secrets, kept_files=kept_id(task)
                )
            )

    def _awaits_address(self, task: Task) -> bool:
        """Return whether a task may be waiting for the end of one whose address in a local network it should
        get. It then joins its networks only when it starts, as all of Docker's tasks do."""
        if task.desired_state is not TaskState.READY or task.one_off is not None:
            return False
        drivers = drivers_of(task, self.networks())
        if drivers & {HOST, NONE} or not drivers & {BRIDGE, IPVLAN, MACVLAN}:
            return False
        return any(each.service_id == task.service_id for each in self.network.specs().values())

    async def _join_networks(self, task: Task) -> None:
        """Give a container the sandbox that `_awaits_address` has put off, if any."""
        identifier = container_id(task.id)
        if self._state(identifier) is None:
            return
        config = self.runtime.get(identifier)[0]
        if config.netns != _NO_NETWORK_YET or owner_of(task.service_labels):
            return
        try:
            with self.tracer.span("set up network", of_task(task.trace, task.id)):
                files = await self._sandbox(task, config.hostname)
            await self.runtime.reconfigure(
                replace(config, netns=Path(files.netns), resolv_conf=files.resolv_conf, hosts=files.hosts)
            )
        except (ShoalError, OSError) as error:
            await self._discard(task)
            raise TaskRejected(str(error)) from error

    async def take_over(self, task: Task) -> None:
        """Take the addresses, the data of the replicated volumes, or the memory of the task that this one
        replaces. A one-off waits for its client instead."""
        if task.one_off is not None:
            if not await self.one_offs.comes(container_id(task.id)):
                raise TaskFailed("no client has attached")
            return
        await self._kept_files.wait_for_holder(task)
        await self._join_networks(task)
        try:
            await self.following.take_over(task)
            await self.moves.take_over(task)
        except (ShoalError, OSError) as error:
            raise TaskFailed(str(error)) from error

    async def await_owner(self, task: Task, waits: Callable[[str], None]) -> None:
        """Return when the task whose network a sidecar uses is ready for it."""
        await self._sidecars.await_owner(task, waits)

    async def start(self, task: Task) -> Started:
        """Start the container."""
        identifier = container_id(task.id)
        state = self._state(identifier)
        if state is None:
            raise TaskFailed("the container is gone")
        foreign = await foreign_mounts(task, self.volumes)
        named = slot_volume_names(task, self.runtime.get(identifier)[0].mounts, self.volumes)
        if not state.running:
            if readiness_of(task) is not None and not self.moves.goes_on(identifier):
                await self.network.close_ports(identifier)
            try:
                await self._kept_files.take(task)
                if task.claimed_data or task.foreign_data:  # a disk may have gone since `prepare`
                    await self._check_data(task)
                with (
                    self.tracer.span("start container", of_task(task.trace, task.id)),
                    self.moves.taken(identifier) as memory,
                ):
                    names = (point.volume_name for point in self.runtime.get(identifier)[0].mounts)
                    async with (
                        self.following.gate.starting(names, volumes_of(task)),
                        self._sidecars.joined(task),
                    ):
                        await self._task_ports.before_start(task)
                        created = self.one_offs.on_creation(identifier) if task.one_off else None
                        await self.runtime.start_container(identifier, created=created, checkpointed=memory)
            except ShoalError as error:
                await self.network.remove_sandbox(identifier)
                raise TaskFailed(str(error), self._container_status(identifier)) from error
        self._note_use(task)
        if task.data_marks or is_guarded(task.service_labels):
            sources = {*named, *(each.source for each in data_of(task) if each.is_local)}
            await mark_data(self.volumes, task, sources - {*foreign})
        try:
            await self.moves.arrived(identifier)
        except ShoalError as error:
            await self.runtime.stop(identifier, 0)
            await self.network.remove_sandbox(identifier)
            raise TaskFailed(str(error), self._container_status(identifier)) from error
        return Started(
            replace(self._container_status(identifier), image_volumes=named, foreign_mounts=foreign),
            self._ports.get(task.id, ()),
            self.moves.how_it_began(identifier),
            TaskReason.CONNECTIONS_LOST if self.moves.lost_connections(identifier) else TaskReason.NONE,
        )

    async def healthy(self, task: Task, blocked: ObstacleSink = ignore_obstacle) -> bool | None:
        """Run the post-start hooks, then wait for the health check, the ports and the readiness check."""
        identifier = container_id(task.id)
        if self.moves.goes_on(identifier):  # it was all that before
            return True
        try:
            await after_start(self.runtime, identifier, post_start_due(task), self.clock)
        except HookFailed as error:
            raise TaskFailed(str(error), (await self.stop(task)).container) from error
        program, port_sink = (
            self._program(task),
            self._health.excusing(identifier, paced(blocked, self.clock)),
        )
        awaits_port = program.rules.missing(Sockets()) is not None
        return await self._health.first(
            identifier,
            readiness_of(task),
            partial(self._task_ports.ready, program, port_sink) if awaits_port else None,
            blocked,
            stays=bool(STAYS_UNREADY.get(task.service_labels)),
            standby=has_standbys(task.service_labels),
            eager=is_observed(task),
            expected=task.expectation,
        )

    def _program(self, task: Task) -> Program:
        """Return what the watch of a task's ports needs to know of its container."""
        try:
            config, state = self.runtime.get(container_id(task.id))
        except NotFound:
            return Program(PortRules(task))
        if not is_observed(task):
            return Program(PortRules(task), state.started_at)
        image = ImageConfig()
        with suppress(NotFound):  # the image was removed by force
            image = self.images.get(config.image_id).config
        rules = PortRules(
            task,
            frozenset(tcp_ports(image.exposed_ports)),
            has_health_check=config.healthcheck is not None,
            in_host_network=config.netns is None or bool(config.network_of),
        )
        folders = tuple(mount.target for mount in task.spec.mounts if mount.source)
        first_exec = partial(self.runtime.first_exec_seconds, config.id)
        return Program(rules, state.started_at, state.pid, folders, config.args, config.env, first_exec)

    async def unhealthy(self, task: Task, blocked: ObstacleSink = ignore_obstacle) -> None:
        """Take the task out of this node's traffic when its health check fails, and return unless it stays.
        A one-off has no health check, but needs its client."""
        identifier = container_id(task.id)
        if task.one_off is not None:
            await self.one_offs.abandoned(identifier)
        elif STAYS_UNREADY.get(task.service_labels):
            await self._health.follow(identifier, blocked, ready=task.status.ready)
        else:
            await self._health.unhealthy(identifier, blocked)

    async def listening(self, task: Task, *, wait: bool = False) -> Listening:
        """Return the ports that were seen to listen; with `wait`, once that is news."""
        if not wait:
            return await self._task_ports.listening(self._program(task))
        ports = await self._task_ports.more_listening(self._program(task))
        return ports or await asyncio.Future[Listening]()

    async def ipv4_only(self, task: Task, *, wait: bool = False) -> tuple[str, ...]:
        """Return the ports that listen by IPv4 alone; with `wait`, once the task's status says otherwise."""
        ports = await ipv4_only_ports(self.network, self.clock, task, wait=wait)
        if ports is None and wait:
            await asyncio.Future[None]()
        return ports or ()

    async def databases(self, task: Task, *, wait: bool = False) -> dict[str, str] | None:
        """Return the databases in shared or guarded data; with `wait`, once there is a new one."""
        if wait:
            return await new_databases(self.runtime, self.clock, task)
        return await present_databases(self.runtime, task)

    async def turned(self, task: Task, *, ready: bool) -> Obstacle | None:
        """Return when the readiness check's result differs from `ready`."""
        check = readiness_of(task)
        return await self._health.turned(container_id(task.id), check, ready=ready, expected=task.expectation)

    async def wait(self, task: Task) -> Ended:
        """Wait for the container's exit and remove its sandbox; the container stays for its logs."""
        identifier = container_id(task.id)
        was_running = (before := self._state(identifier)) is not None and before.running
        state = await self.runtime.wait(identifier)
        fenced = self.following.fenced(task) if state.exit_code == _KILLED else ""
        await self.network.remove_sandbox(identifier)  # first, as sidecars may have lost their tunnel
        await self._sidecars.stop_followers(identifier)
        if task.data_marks:
            await renew_marks(self.volumes, [task], in_use=was_running)
        error, reason = (fenced, TaskReason.LOST) if fenced else exit_cause(state, self.volumes.root)
        if self._sidecars.has_ended_for_owner(task):
            error, reason = "", TaskReason.OWNER_ENDED
        return Ended(self._container_status(identifier), error, reason)

    async def stop(self, task: Task, signalled: Callable[[], None] = lambda: None) -> Ended:
        """Remove the task from the load balancer, let it answer, run its pre-stop hooks, and stop it."""
        identifier = container_id(task.id)
        state = self._state(identifier)
        if state is None:
            await self.network.remove_sandbox(identifier)
            return Ended(ContainerStatus(container_id=identifier))
        loss, was_running = "", state.running
        if state.running and await self.moves.ends(task.id):
            state = await self.runtime.wait(identifier)
        elif state.running:
            await self.network.withdraw(identifier)
            spec = task.spec.container_spec or ContainerSpec()
            grace = self.runtime.get(identifier)[0].stop_grace_ns
            grace = grace if spec.stop_grace_period is None else spec.stop_grace_period
            if task.desired_state is TaskState.SHUTDOWN:
                await self._drainer.drain(task, grace)
            await self._sidecars.stop_followers(identifier)
            hooks = hooks_of(task).pre_stop
            left = await before_stop(self.runtime, identifier, hooks, grace, self.clock)
            signalled()
            cut = await self._drainer.stop_and_count(task, partial(self.runtime.stop, identifier, left), left)
            loss = cut_requests_text(cut, grace)
            state = await self.runtime.wait(identifier)
        if was_running and task.data_marks:  # before the end is reported, after which a copy is complete
            await renew_marks(self.volumes, [task], in_use=True)
        await self.network.remove_sandbox(identifier)
        await self._sidecars.stop_followers(identifier)  # the container may have crashed meanwhile
        return Ended(self._container_status(identifier), exit_error(state), loss=loss)

    async def remove(self, task: Task) -> None:
        """Remove the task's container, sandbox and anonymous volumes; its log is archived."""
        await self.keep_log(task)
        await self._discard(task)
        await self.one_offs.forget(container_id(task.id))
        self._ports.pop(task.id, None)
        self._task_ports.forget(task)
        self._sidecars.forget(task)

    def keep_volumes(self, task_id: str) -> list[str]:
        """Make the task's anonymous volumes survive its removal, and return their names."""
        return self.volumes.disown(container_id(task_id))

    async def find(self, task: Task) -> ContainerPresence:
        """Return the state of the task's container, as after a restart. One that was only created counts
        as nothing, unless it can surely still be started."""
        state = self._state(container_id(task.id))
        if state is None:
            return ContainerPresence.NOTHING
        if state.running:
            await self._sidecars.adopt(task)
            return ContainerPresence.RUNNING
        if state.status is not RuntimeStatus.CREATED:
            return ContainerPresence.ENDED
        return ContainerPresence.CREATED if self._still_prepared(task) else ContainerPresence.NOTHING

    def remains(self) -> Sequence[str]:
        """Return the ids of the tasks that have containers here, read from the containers' labels."""
        return [task_id for config, _ in self.runtime.list() if (task_id := task_id_of(config))]

    # --- parts --------------------------------------------------------------------------------------------

    def _still_prepared(self, task: Task) -> bool:
        """A reboot takes a created container's namespace, mounts and files in memory; only a namespace shows
        that there was none. The files also go with a start that was cut short."""
        config = self.runtime.get(container_id(task.id))[0]
        sandbox = self.network.sandboxes().get(config.id)
        return bool(sandbox and sandbox.netns) and not (config.files or config.secret_env)

    def _note_use(self, task: Task) -> None:
        for point in self.runtime.get(container_id(task.id))[0].mounts:
            if point.volume_name and not point.read_only:
                self.volumes.note_use(point.volume_name, task.created_at)

    async def _sandbox(self, task: Task, name: str) -> NetworkFiles:
        spec, ids = sandbox_spec(task, self.networks(), name), self.runtime.defaults.ids
        if spec.mode is Mode.HOST and ids is not None:
            raise TaskRejected(HOST_NETWORK)
        owner = await self.runtime.user_namespace(ids)
        sandbox = await self.network.create_sandbox(
            replace(spec, user_namespace=owner.path if owner else None)
        )
        self._ports[task.id] = tuple(
            replace(port, published_port=bound.published)
            for port, bound in zip(host_mode_ports(task), sandbox.ports, strict=False)
        )
        return NetworkFiles(
            netns=str(sandbox.netns or ""),
            resolv_conf=sandbox.resolv_conf,
            hosts=sandbox.hosts,
            hostname=name if sandbox.netns else self.describe().hostname,
        )

    async def _resolve_mounts(
        self,
        task: Task,
        spec: ContainerSpec,
        image: Image,
        template: Template,
        volumes: Mapping[str, Path],
    ) -> tuple[MountPoint, ...]:
        mounts = [
            with_owner(filled_mount(mount, template), task) for mount in as_binds(spec.mounts or (), volumes)
        ]
        images = {
            mount.source: await self._task_images.get(task, mount.source)
            for mount in mounts
            if mount.type == "image"
        }
        await self._check_data(task)  # again, as a pull may take long
        if task.new_folders:
            await probed(partial(create_folders, self.volumes, task.new_folders))
        mounts, anonymous = with_slot_volumes(task, mounts, image.config.volumes, self.volumes)
        own = volumes_of(task)
        try:
            await self.following.gate.admit((each for each in mounts if each.source not in own), ask=False)
            points = resolve_mounts(container_id(task.id), mounts, anonymous, self.volumes, images)
        except ShoalError as error:
            raise TaskRejected(str(error)) from error
        files = [each.file.name for each in spec.configs or () if each.file]
        files += [each.file.name for each in spec.secrets or () if each.file]
        with suppress(OSError):  # the start says what is still in the way
            prepare_folders(mounts, points, files, SEED.get(task.service_labels) or ())
        return with_folders(points, image.config.volumes)

    async def _discard(self, task: Task) -> None:
        identifier = container_id(task.id)
        await self._clear(identifier)
        self.volumes.release(identifier, remove_own=True)

    async def _clear(self, identifier: str) -> None:
        try:
            if self._state(identifier) is not None:
                async with self._kept_files.removing(identifier):
                    await self.runtime.remove(identifier, force=True)
        finally:
            await self.network.remove_sandbox(identifier)

    def _network_of(self, identifier: str) -> str:
        return self.runtime.get(identifier)[0].network_of if self._state(identifier) is not None else ""

    def _state(self, identifier: str) -> ContainerState | None:
        try:
            return self.runtime.get(identifier)[1]
        except NotFound:
            return None

    def _container_status(self, identifier: str) -> ContainerStatus:
        state = self._state(identifier)
        if state is None:
            return ContainerStatus(container_id=identifier)
        config = self.runtime.get(identifier)[0]
        return ContainerStatus(
            container_id=identifier,
            pid=state.pid,
            exit_code=state.exit_code,
            addresses=self._own_addresses(identifier),
            anonymous_volumes=anonymous_targets(config.mounts, self.volumes),
            image_digest=self._task_images.digest(config.image_id, config.image_name),
            node_out_of_memory=state.node_out_of_memory,
        )

    def _own_addresses(self, identifier: str) -> dict[str, tuple[str, ...]]:
        """The addresses that this node gave, in networks of the cluster that leave them to the nodes."""
        sandbox = self.network.sandboxes().get(identifier)
        networks = self.networks()
        by_network: dict[str, tuple[str, ...]] = {}
        for network_id, address in sandbox.addresses.items() if sandbox is not None else ():
            record = networks.get(network_id)
            if record is not None and record.driver != OVERLAY:
                both = (address, sandbox.addresses6.get(network_id, "")) if sandbox is not None else ()
                by_network[network_id] = tuple(each for each in both if each)
        return by_network
