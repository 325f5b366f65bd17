"""Runs a node's agent from its join to its leave, and keeps the agent's session open."""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress

from msgspec.structs import replace

from cluster.cancellation import cancel_and_wait
from cluster.errors import NotFound, ShoalError
from cluster.ids import new_id
from cluster.objects import NodeDescription, NodeSubnet, Task, TaskStatus
from cluster.objects.node import MissingAddress
from cluster.objects.replicated_volume import SYNC_VOLUMES
from cluster.protocol.dataplane import NetworkRecord
from cluster.protocol.membership import Membership
from cluster.protocol.messages import IdentityTaken, ManagerAddress, TunnelWanted, UsageRequest
from cluster.protocol.usage import NodeUsage
from cluster.seams import Clock, Random
from cluster.spec import ContainerSpec
from cluster.states import Role, TaskState
from cluster.values.container_ids import container_id
from cluster.values.stack_label import STACK
from netplane.plane import NetPlane
from shoal.daemon.agent.diagnosis import NodeExaminer
from shoal.daemon.agent.node_port import NodePort
from shoal.daemon.agent.task_logs import TaskLogs
from shoal.daemon.agent.task_volumes import TaskVolumes
from shoal.daemon.membership import MembershipStore
from worker.agent.agent import Agent, NodeEvents
from worker.agent.execution.task_executor import TaskExecutor
from worker.agent.find_leader import SessionClosed
from worker.agent.route_probes import Prober, send_probe
from worker.agent.session import Session
from worker.agent.state import AgentState
from worker.agent.transport import TLSConnector
from worker.agent.users import Users
from worker.containers.devices import cdi
from worker.containers.lost_output import LostOutput
from worker.containers.one_offs import OneOffs
from worker.engine import Engine
from worker.logs.archive import KeptLog, LogArchive
from worker.model.task_ids import task_id_of
from worker.replicated_volumes.live_migration import LiveMigrations
from worker.replicated_volumes.moving.clone_volumes import bound_path_warnings, set_aside_copies
from worker.replicated_volumes.volumes import ReplicatedVolumes
from worker.sync_volumes import needs
from worker.usage import ErrorHistory, by_service, count
from worker.volumes.copy_sizes import CopySizes
from worker.volumes.database_runs import DatabaseRuns
from worker.volumes.fileless import FilelessVolumes
from worker.volumes.inventory import (
    VOLUMES_INTERVAL_SECONDS,
    host_volumes,
    last_uses,
    volume_stacks,
    with_content,
    without_content,
)
from worker.volumes.mark_reports import MarkReports
from worker.volumes.marks import outdate_all

log = logging.getLogger("shoal.daemon.agent")

IF_MOVED = "if the manager's address has changed, run `shoal swarm join NEW-ADDRESS` on this node"
LOOK_SECONDS = 10.0
TELL_SECONDS = 1.0
"""A shutdown waits no longer than this for a session that takes no message."""


class AgentRunner:
    """The runner has at most one agent at a time. `failed` completes when an agent has died of an error."""

    def __init__(
        self,
        engine: Engine,
        store: MembershipStore,
        clock: Clock,
        rng: Random,
        volumes: ReplicatedVolumes,
        moves: LiveMigrations,
    ) -> None:
        self._engine = engine
        self._store = store
        self._clock = clock
        self._rng = rng
        self._volumes = volumes
        self._moves = moves
        self._archive = LogArchive(engine.data_root / "task-logs", clock)
        volumes.removed_stacks.forget_logs = self._archive.forget
        self._prober = Prober(clock, lambda probe: send_probe(self._network, probe))
        self._http_errors = ErrorHistory()
        self._copy_sizes = CopySizes()
        self.one_offs = OneOffs(engine.runtime, clock, LostOutput(engine.runtime, engine.data_root))
        self._fileless = FilelessVolumes(engine.volumes, engine.runtime.list, clock)
        self._local_volumes: dict[str, int] = {}
        self._empty_volumes: dict[str, int] = {}
        self._used_volumes: dict[str, int] = {}
        self._volume_owners: tuple[tuple[str, ...], dict[str, str]] = (), {}
        self._mark_reports = MarkReports(engine.volumes, clock)
        self._database_runs = DatabaseRuns(engine.data_root)
        self._disk_full = ""
        self._stopping = self._volumes_closed = self._restarting = False
        self.volume_port: NodePort | None = None
        """Other nodes reach this node's replicated volumes at this port."""
        self.teams: Callable[[], frozenset[str]] = frozenset
        """This callback returns the stacks that belong to a team."""
        self.users: Users | None = None
        """This cache receives the users that the leader sends."""
        self.floating: Callable[[], None] = lambda: None
        """This callback starts the node's reports on floating addresses."""
        self.images_changed: Callable[[], None] = lambda: None
        """This callback makes the node report on its cluster images."""
        self.tunnel: Callable[[TunnelWanted], None] = lambda _: None
        """This callback begins a tunnel to a task. Until it is set, the manager asks again."""
        self.check_disk: Callable[[], Awaitable[None]] | None = None
        """This callback calls `tell_disk_full` before the node first describes itself, if it has to."""
        self.instance = new_id(rng)
        """This tells the daemon from that of a clone."""
        self.refusal: IdentityTaken | None = None
        """The leader has refused the agent, because another machine runs as its node."""
        self.turned_away = asyncio.Event()
        """This event is set with `refusal`."""
        self.missing_addresses: tuple[MissingAddress, ...] = ()
        """The node waits for these addresses."""
        self._keeps_sync = False
        self._agent: Agent | None = None
        self._session: Session | None = None
        self._tasks: list[asyncio.Task[None]] = []
        self.failed: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    @property
    def error(self) -> str:
        """Return why the agent has no session, or ""."""
        return self._session.error if self._session else ""

    @property
    def has_session(self) -> bool:
        """Return whether the node is connected to the managers."""
        return self._session is not None and self._session.connected

    @property
    def hears_manager(self) -> bool:
        """Return whether the node has a session in which its heartbeats are answered."""
        return self._session is not None and self._session.answered

    @property
    def networks(self) -> Mapping[str, NetworkRecord]:
        """Return the cluster's networks that this node knows."""
        return self._agent.networks if self._agent else {}

    @property
    def tasks(self) -> Sequence[tuple[Task, TaskStatus]]:
        """Return this node's tasks as its agent sees them."""
        return self._agent.tasks if self._agent else ()

    def task(self, id: str) -> Task | None:
        """Return the task with this id, if it is assigned to this node."""
        return self._agent.task(id) if self._agent else None

    async def start(self, membership: Membership, events: NodeEvents) -> None:
        """Connect the network plane to the cluster, adopt the node's tasks, and open a session."""
        engine, clock = self._engine, self._clock
        await self.check_sync_volumes()
        await self._network.join(
            membership.node_id,
            membership.data_path_address,
            membership.data_path_port,
            int(membership.listen_address.rpartition(":")[2]),
            awaited=any(each.address == membership.data_path_address for each in self.missing_addresses),
        )
        if self.check_disk is not None:
            await self.check_disk()
        agent = Agent(
            executor=self._executor(),
            network=self._network,
            logs=TaskLogs(engine.logs, self._archive),
            state=AgentState(self._store.worker),
            events=events,
            describe=lambda: replace(
                self._describe(),
                encryption=self._network.encryption,
                foreign_address=not membership.advertise_local,
                missing_addresses=self.missing_addresses,
            ),
            address=membership.address,
            data_path_address=membership.data_path_address,
            clock=clock,
            trust_root=self._store.trust_root,
            examiner=NodeExaminer(
                engine.network,
                engine.data_root,
                membership,
                engine.network.run_dir,
                engine.volumes,
                engine.images,
            ),
            meter=self._count,
            visited=self._network.visited,
            carry_out=engine.csi.carry_out,
            certify=lambda pems, account: self._network.certify(pems, account, teams=bool(self.teams())),
            set_ingress=self._network.ingress.configure,
            volumes=self._volumes,
            moves=self._moves,
            set_passwords=self._network.set_passwords,
            users=self.users,
            floating=self.floating,
            images_changed=self.images_changed,
            tunnel=lambda wanted: self.tunnel(wanted),
            instance=self.instance,
            choice=membership.choice,
            identity_taken=self._identity_taken,
        )
        self._agent = agent
        self._volumes.changed()
        await self._list_volumes()
        await agent.start()
        connector = TLSConnector(
            self._store.client_context, lambda: membership.cluster_id, membership.nearest
        )
        advice = IF_MOVED if membership.role is Role.WORKER else ""
        self._session = Session(connector, agent, membership.managers, clock, self._rng, advice)
        self._session.follow(membership.managers, membership.left_managers)
        self._tasks = [
            asyncio.create_task(agent.run(), name="agent"),
            asyncio.create_task(self._session.run(), name="session"),
            asyncio.create_task(self._tell_changes(agent), name="description"),
            asyncio.create_task(self._tell_volumes(agent), name="local volumes"),
            asyncio.create_task(self._archive.run(), name="log archive"),
            asyncio.create_task(self._record_http_errors(), name="HTTP errors"),
        ]
        for task in self._tasks:
            task.add_done_callback(self._ended)

    def _identity_taken(self, refusal: IdentityTaken) -> None:
        self.refusal = refusal
        self.turned_away.set()

    async def _tell_changes(self, agent: Agent) -> None:
        """Tell the managers what changes in this node's network, and now and then what devices it has."""
        while True:
            with suppress(TimeoutError):
                async with asyncio.timeout(LOOK_SECONDS):
                    await self._network.description_changed.wait()
            self._network.description_changed.clear()
            await _tell(agent)

    async def _tell_volumes(self, agent: Agent) -> None:
        """Tell the managers when a local volume gets content or a new task, or is removed."""
        while True:
            await asyncio.sleep(VOLUMES_INTERVAL_SECONDS)
            fileless_changed = await self._fileless.refresh()
            runs_changed = await self._database_runs.refresh(self.tasks, self._volumes.database_runs)
            if await self._list_volumes() or fileless_changed or runs_changed:
                await _tell(agent)

    async def _list_volumes(self) -> bool:
        """Find the local volumes that have content, and whose they are; return whether that has changed."""
        marks_changed = await self._mark_reports.refresh(self.tasks)
        known, volumes = self._local_volumes, self._engine.volumes.all()
        marked = self._mark_reports.marks
        self._local_volumes = await asyncio.to_thread(with_content, volumes, known, marked) if volumes else {}
        owners, self._volume_owners = self._volume_owners, (host_volumes(volumes), volume_stacks(volumes))
        empty, self._empty_volumes = self._empty_volumes, without_content(volumes, self._local_volumes)
        used, self._used_volumes = self._used_volumes, last_uses(volumes, self._local_volumes)
        now = self._local_volumes, self._empty_volumes, self._used_volumes, self._volume_owners
        return marks_changed or now != (known, empty, used, owners)

    async def subnets(self) -> tuple[NodeSubnet, ...]:
        """Return the current subnets of this host."""
        await self._network.look_at_subnets()
        return self._network.subnets

    async def check_sync_volumes(self) -> None:
        """Find out whether this node has all that sync volumes need."""
        self._keeps_sync = not await asyncio.to_thread(needs.lacking)
        if self._keeps_sync:
            from netplane.encryption.wireguard import find_method

            self._keeps_sync = not (await asyncio.to_thread(find_method))[1]

    async def redescribe(self) -> None:
        """Send the node's changed description to the managers."""
        if self._agent is not None:
            await _tell(self._agent)

    async def tell_disk_full(self, contents: str) -> None:
        """Tell the managers what fills a disk that is too full for new tasks; "" when it no longer is."""
        self._disk_full = contents
        await self.redescribe()

    async def remove_container(self, task: Task) -> None:
        """Remove an ended task's container before the managers forget the task."""
        await self._executor().remove(task)

    async def connected(self, timeout: int) -> None:
        """Wait until the node has a session, so that the managers know it is ready. The wait ends after the
        timeout (ns), because there may be no leader."""
        if self._session is not None:
            await self._session.connected_within(timeout)

    def reconnect(self, managers: Sequence[ManagerAddress] = ()) -> None:
        """Reopen the session with the renewed certificate, and look for these managers, too."""
        if self._session is not None:
            self._session.reconnect(managers)

    def follow(self, membership: Membership) -> None:
        """Reopen the session after a person has chosen this machine, or its managers."""
        if self._agent is not None and self._session is not None:
            self._agent.choice = membership.choice
            self._session.follow(membership.managers, membership.left_managers)
            self._session.reconnect()

    async def halt(self) -> None:
        """Stop all tasks, because the machine stops.

        The managers hear of it at once, and replace the tasks without data. The session ends as soon as it
        may. But while a task still writes to a volume, its node must not count as down: a successor would
        start on the same data. Nor does a node that is down give the last copies of its volumes.
        """
        if (agent := self._agent) is None:
            return
        agent.halt()
        self._stopping = True
        await asyncio.gather(_tell_briefly(agent), agent.halted(writers=True))
        if await self._fileless.refresh():  # a program may have written its first file as it stopped
            await _tell_briefly(agent)
        if names := await self._volumes.closed():
            self._volumes_closed = True
            await asyncio.gather(self._volumes.last_copies(names), _tell_briefly(agent))
        for task in self._tasks[1:]:
            task.cancel()
        await agent.halted()

    async def announce_restart(self) -> None:
        """Ask the managers to keep this node's tasks while shoald restarts.

        This waits until the request is stored, because the leader may be the manager that stops next.
        """
        agent, session = self._agent, self._session
        if agent is None or session is None:
            return
        self._restarting = True
        await _tell_briefly(agent)
        if not await session.restart_acknowledged():
            log.warning("the managers did not acknowledge the restart: if it is slow, they replace the tasks")

    async def stop(self) -> None:
        """Stop the agent; containers keep running."""
        await cancel_and_wait(*self._tasks)
        await self.one_offs.close()
        self._tasks = []
        self._agent = self._session = None
        self.refusal = None
        await self._prober.stop()

    async def stand_down(self) -> None:
        """Stop the agent and the tasks' containers, and leave the cluster's networks. Containers and volumes
        stay, and no hook runs: the tasks go on at another machine."""
        await self.stop()
        await self._for_remains(self._executor().stop)
        await self._network.leave()
        self._volumes.changed()

    def keep_anonymous_volumes(self) -> list[str]:
        """Make the tasks' anonymous volumes survive the removal of the tasks, and return their names."""
        executor = self._executor()
        return [name for task_id in executor.remains() for name in executor.keep_volumes(task_id)]

    async def retire_data(self) -> list[str]:
        """Keep all volumes of a refused machine that leaves, out of the reach of tasks. Return warnings."""
        for task_id in self._executor().remains():
            self._engine.volumes.keep(container_id(task_id))
            self._engine.volumes.release(container_id(task_id), remove_own=False)
        containers = [config for config, _ in self._engine.runtime.list() if task_id_of(config)]
        mounts = [point for config in containers for point in config.mounts]
        # This comes first, as `outdate_all` deletes the records of bound paths.
        warnings = await asyncio.to_thread(bound_path_warnings, self._engine.volumes, mounts)
        await asyncio.to_thread(outdate_all, self._engine.volumes)
        return set_aside_copies(self._engine.volumes, self._clock.now(), warnings)

    async def _for_remains(self, act: Callable[[Task], Awaitable[object]]) -> None:
        """Act on each task that has a container here, while no agent runs."""

        async def one(task_id: str) -> None:
            try:
                await act(Task(id=task_id))
            except (ShoalError, OSError) as error:
                log.error("can't end a task's container", extra={"task": task_id, "error": str(error)})

        await asyncio.gather(*map(one, self._executor().remains()))

    async def abandon(self) -> None:
        """End the node's tasks and its part in the cluster's networks, when it leaves."""
        if self._session is not None:
            await self._session.take_leave()
        for session in self._tasks[1:]:
            await cancel_and_wait(session)
        if self._agent is not None:
            await self._agent.abandon()
        else:
            await self._for_remains(self.remove_container)
        await self.stop()
        await asyncio.to_thread(self._archive.clear)
        await self._network.leave()

    def _ended(self, task: "asyncio.Task[None]") -> None:
        if task.cancelled():
            return
        error = task.exception()
        if error is not None and not self.failed.done():
            log.error("the agent failed", exc_info=error)
            self.failed.set_exception(error)

    @property
    def _network(self) -> NetPlane:
        return self._engine.network

    async def _record_http_errors(self) -> None:
        while True:
            await self._network.next_http_error()
            try:
                totals = by_service(await self._network.http_requests())
            except (OSError, ValueError, KeyError) as error:
                log.warning("can't count the HTTP requests", extra={"reason": str(error)})
            else:
                self._http_errors.record(totals, self._clock.monotonic())

    async def _count(self, request: UsageRequest) -> NodeUsage:
        trials = await self._network.http_trials(request.trials)
        probed = await self._prober.results(request.probes)
        usage = await asyncio.to_thread(count, self._engine, self._clock, frozenset(request.connections))
        requests = by_service(await self._network.http_requests())
        readings = self._http_errors.recent(usage.at)
        copies = await asyncio.to_thread(self._copy_sizes.measure, self._engine.volumes.all())
        usage = replace(usage, set_aside=copies)
        return replace(usage, requests=requests, trials=trials, probed=probed, error_readings=readings)

    def _describe(self) -> NodeDescription:
        settings = self._engine.settings()
        description = self._engine.machine.describe(settings.labels, settings.generic_resources)
        knows = (*description.engine.knows, *((SYNC_VOLUMES,) if self._keeps_sync else ()))
        return replace(
            description,
            engine=replace(description.engine, knows=knows),
            shoal_ports=tuple(sorted(self._network.shoal_ports)),
            taken_ports=self._network.taken_ports,
            subnets=self._network.subnets,
            http_port=self._network.http_ports[0],
            https_port=self._network.http_ports[1],
            ingress=self._network.ingress.followed,
            own_http_ports=self._network.ingress.settings.own,
            volume_port=port.port if (port := self.volume_port) and port.listening else 0,
            http_refused=self._network.http_refused,
            http_trouble=self._network.http_trouble,
            crashes=self._engine.crashes.repeated(),
            outdated=self._engine.outdated(),
            http_blocked=self._network.ingress.blocked,
            ports_blocked=self._network.ports_blocked,
            devices=tuple(cdi.read(settings.cdi_folders).devices),
            local_volumes=self._local_volumes,
            empty_volumes=self._empty_volumes,
            used_volumes=self._used_volumes,
            data_marks=self._mark_reports.marks,
            data_hours=self._mark_reports.hours,
            host_volumes=self._volume_owners[0],
            volume_stacks=self._volume_owners[1],
            fileless_volumes=self._fileless.report,
            replicated_data=self._volumes.described(),
            database_runs=self._database_runs.report,
            disk_full=self._disk_full,
            stopping=self._stopping,
            restarting=self._restarting,
            volumes_closed=self._volumes_closed,
            csi_drivers=self._engine.csi.described,
        )

    async def _keep_log(self, task: Task) -> None:
        """Archive a task's log. A one-off's output is only for its user."""
        runtime, id = self._engine.runtime, container_id(task.id)
        if task.one_off is not None:
            await self.one_offs.save_lost_output(id)
        elif task.service_name:
            with suppress(NotFound):
                ended = runtime.get(id)[1].finished_at or self._clock.now()
                stack, failed = task.service_labels.get(STACK, ""), task.status.state is TaskState.FAILED
                spec = task.spec.container_spec or ContainerSpec()
                payloads = ContainerSpec(secrets=spec.secrets, configs=spec.configs)
                kept = KeptLog(task.id, task.name, task.service_name, stack, ended, failed, payloads=payloads)
                await asyncio.to_thread(self._archive.keep, kept, runtime.own_log(id))

    def _executor(self) -> TaskExecutor:
        engine = self._engine
        return TaskExecutor(
            images=engine.images,
            runtime=engine.runtime,
            network=engine.network,
            volumes=engine.volumes,
            networks=lambda: self.networks,
            secrets=lambda: self._agent.secrets if self._agent else {},
            configs=lambda: self._agent.configs if self._agent else {},
            describe=self._describe,
            cdi_folders=lambda: engine.settings().cdi_folders,
            clock=self._clock,
            tracer=engine.tracer,
            cluster_volumes=TaskVolumes(engine.csi, self._store, self._clock),
            following=self._volumes,
            teams=self.teams,
            moves=self._moves,
            one_offs=self.one_offs,
            keep_log=self._keep_log,
        )


async def _tell_briefly(agent: Agent) -> None:
    with suppress(TimeoutError):
        await asyncio.wait_for(_tell(agent), TELL_SECONDS)


async def _tell(agent: Agent) -> None:
    try:
        await agent.redescribe()
    except SessionClosed as error:
        log.info("the node's changed description is sent in the next session", extra={"reason": str(error)})
