"""A node's agent holds its assignments, drives its tasks and updates its network plane."""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Protocol

from msgspec.structs import replace

from cluster.cancellation import cancel_and_wait
from cluster.errors import ShoalError
from cluster.extensions.http import HttpKeys, stand_in_name
from cluster.objects import Config, NodeDescription, Secret, Task, TaskStatus
from cluster.objects.ingress import NodeIngress
from cluster.protocol import peer_digests
from cluster.protocol.dataplane import DataplaneChanges, NetworkRecord
from cluster.protocol.messages import (
    Applied,
    Assignments,
    DescriptionChanged,
    DiagnosisRequest,
    DiagnosisStep,
    FloatingWanted,
    Heartbeat,
    Hello,
    IdentityTaken,
    ImagesChanged,
    LogCancel,
    LogRead,
    LogRequest,
    ManagerAddress,
    ManagerMessage,
    Ping,
    Removed,
    RoleChanged,
    StatusAck,
    TaskWanted,
    TunnelWanted,
    UsageRequest,
    UsersChanged,
    VolumeOrder,
    VolumesChanged,
    VolumeWanted,
)
from cluster.seams import Clock
from cluster.spec.payload import payload_bytes
from cluster.states import TaskState
from worker.agent.activation import RequestedServices, tell_visits
from worker.agent.csi_requests import CSIHandler, CSIRequests
from worker.agent.diagnosis import DiagnosisResponder, Examiner
from worker.agent.driver import UNHEALTHY_GRACE, TaskDriver
from worker.agent.executor import Executor
from worker.agent.find_leader import Channel, SessionClosed
from worker.agent.log_server import LogServer, LogSource
from worker.agent.metering import Meter, UsageResponder
from worker.agent.records import DataplaneRecords
from worker.agent.reporter import Reporter
from worker.agent.state import AgentState, Assigned
from worker.agent.users import Users, tell_uses

log = logging.getLogger("shoal.agent")


class NetworkPlane(Protocol):
    """The agent updates netplane through this interface."""

    async def apply(self, changes: DataplaneChanges) -> None:
        """Apply a batch of network changes to the kernel."""


class Volumes(Protocol):
    """The agent notifies this node's replicated volumes through this interface."""

    def changed(self, sync: str = "") -> None:
        """Note that the managers changed which copies this node should hold, or a sync volume's order."""

    def reconnected(self) -> None:
        """Note that a new session has opened; the managers' messages since the last one are lost."""

    def wanted(self, transfer: str, name: str, peer: str) -> None:
        """Serve another node's request to copy a volume of this node."""


class Migrations(Protocol):
    """The agent passes live migration requests to this interface."""

    def wanted(self, message: TaskWanted) -> None:
        """Serve another node's request for the memory of a task."""


class NodeEvents(Protocol):
    """The agent notifies the daemon through this interface."""

    def former_managers(self) -> Sequence[str]:
        """Return the addresses of former managers."""

    def managers_changed(self, managers: Sequence[ManagerAddress]) -> None:
        """Store the current list of managers."""

    def role_changed(self, role: str) -> None:
        """Renew the node's certificate for its new role."""

    def removed(self, message: str) -> None:
        """Handle the node's removal from the cluster."""


@dataclass(eq=False, kw_only=True)
class Agent:
    """The agent implements `session.SessionHandler`. Call `start` once, then `run` beside a session.

    `trust_root` returns the root certificates that this node trusts (PEM). `examiner` answers `shoal doctor
    --cluster`. `meter` measures the node's usage. `visited` returns the requested services that may be scaled
    to zero. `carry_out` calls the node's CSI drivers. `certify` receives the HTTPS certificates and keys by
    secret name, and the thumbprint of the cluster's ACME account. `set_ingress` receives the cluster's
    settings of the HTTP ingress. `floating` is called when the node is to report on floating addresses, and
    `images_changed` on cluster images.
    """

    executor: Executor
    network: NetworkPlane
    logs: LogSource
    state: AgentState
    events: NodeEvents
    describe: Callable[[], NodeDescription]
    address: str
    data_path_address: str
    clock: Clock
    trust_root: Callable[[], str] = lambda: ""
    examiner: Examiner | None = None
    meter: Meter | None = None
    visited: RequestedServices | None = None
    carry_out: CSIHandler | None = None
    certify: Callable[[Mapping[str, str], str], None] | None = None
    set_ingress: Callable[[NodeIngress], Awaitable[None]] | None = None
    volumes: Volumes | None = None
    moves: Migrations | None = None
    users: Users | None = None
    floating: Callable[[], None] = lambda: None
    images_changed: Callable[[], None] = lambda: None
    tunnel: Callable[[TunnelWanted], None] = lambda _: None
    set_passwords: Callable[[Mapping[str, Mapping[str, str]]], None] | None = None
    instance: str = ""
    """This tells the daemon from that of a clone."""
    choice: int = 0
    identity_taken: Callable[[IdentityTaken], None] = lambda _: None
    """This callback learns that another machine runs as this node."""

    def __post_init__(self) -> None:
        self._drivers: dict[str, TaskDriver] = {}
        self._held: dict[str, Assigned] = {}  # after a restart: not started, they wait for the managers
        self._running: dict[str, asyncio.Task[None]] = {}
        self._ended: asyncio.Queue[str] = asyncio.Queue()
        self._reporter = Reporter(self.clock)
        self._records = DataplaneRecords()
        self._peers_sure = True
        self._logs = LogServer(self.logs)
        self._diagnosing = DiagnosisResponder(self.examiner, self.clock)
        self._metering = UsageResponder(self.meter)
        self._volume_orders = CSIRequests(self.carry_out)
        self._channel_tasks: list[asyncio.Task[None]] = []
        self._described = NodeDescription()
        self._seeking = self._hellos_differ = False
        self._halting = False
        self.secrets: dict[str, Secret] = {}
        self.configs: dict[str, Config] = {}

    # --- life ---------------------------------------------------------------------------------------------

    async def start(self) -> None:
        """Restore the saved state: first the network records, then the tasks."""
        self.state.open()
        records = self.state.load_dataplane()
        if records is not None:
            self._records.apply(records)
            await self.network.apply(records)
        for assigned in map(Assigned.after_restart, self.state.load()):
            # It lacks its secrets; and after a power loss the journal may have lost that it ran and ended.
            if assigned.status.state < TaskState.STARTING:
                self._held[assigned.task.id] = assigned
                continue
            self._begin(assigned.task, assigned.status)
            self._reporter.put(assigned.task.id, assigned.status)

    async def run(self) -> None:
        """Supervise the task drivers. An error that ends a driver propagates and ends the daemon."""
        try:
            while True:
                task_id = await self._ended.get()
                running = self._running.pop(task_id, None)
                if running is not None:
                    await running
                if self._drivers.pop(task_id, None) is not None:
                    self.state.forget(task_id)
        finally:
            await self._let_go()

    async def _let_go(self) -> None:
        """Stop driving; containers run on."""
        await self._close_channel_tasks()
        self._logs.close()
        self._diagnosing.close()
        self._metering.close()
        self._volume_orders.close()
        for running in self._running.values():
            running.cancel()
        if self._running:
            await asyncio.wait(self._running.values())

    def halt(self) -> None:
        """Stop every task and start no other, because the machine stops. The managers hear that the tasks
        take no traffic; of their ends they hear after the boot, when a successor can run here."""
        self._halting = True
        for driver in self._drivers.values():
            driver.halt()

    async def halted(self, *, writers: bool = False) -> None:
        """Wait after `halt` until no task runs; with `writers`, only until none has traffic or writes to a
        volume or path."""
        if writers and self._drivers:
            for driver in list(self._drivers.values()):
                await driver.turn_to_halt()
            await self.clock.sleep(UNHEALTHY_GRACE)
        for driver in list(self._drivers.values()):
            if driver.writes or not writers:
                await driver.halted()

    async def abandon(self) -> None:
        """Stop and remove every task and clear all state, because the node leaves its cluster."""
        await self._close_channel_tasks()
        self._logs.close()
        self._diagnosing.close()
        self._metering.close()
        self._begin_held()
        self._begin_forgotten()
        for driver in self._drivers.values():
            driver.remove()
        if self._running:
            await asyncio.wait(list(self._running.values()))
        self.state.clear()

    @property
    def networks(self) -> dict[str, NetworkRecord]:
        """Return the cluster's networks that this node knows, by id."""
        return self._records.networks

    @property
    def tasks(self) -> list[tuple[Task, TaskStatus]]:
        """Return this node's tasks as the agent sees them."""
        return [(driver.task, driver.status) for driver in self._drivers.values()]

    def task(self, id: str) -> Task | None:
        """Return the task with this id, with its present status, if the agent drives it."""
        return replace(driver.task, status=driver.status) if (driver := self._drivers.get(id)) else None

    # --- session.SessionHandler ---------------------------------------------------------------------------

    def hello(self) -> Hello:
        """Return the Hello message that introduces this node."""
        before, self._described = self._described, self.describe()
        self._hellos_differ |= self._seeking and before != self._described
        self._seeking = True
        return Hello(
            description=self._described,
            address=self.address,
            data_path_address=self.data_path_address,
            trust_root=self.trust_root(),
            diagnosis=self._diagnosing.possible,
            usage=self._metering.possible,
            stays=True,
            instance=self.instance,
            choice=self.choice,
            users=self.users is not None,
            peer_sums=peer_digests.sums(self._records.peers) if self._peers_sure else b"",
        )

    async def opened(self, channel: Channel) -> None:
        """Report everything not yet acknowledged through the new channel."""
        await self._close_channel_tasks()
        self._reporter.reset()
        self._logs.reset(channel)
        self._diagnosing.close()
        self._metering.close()
        self._channel = channel
        self._channel_tasks = [asyncio.create_task(self._report_until_closed(channel))]
        if self.visited is not None:
            self._channel_tasks.append(asyncio.create_task(tell_visits(channel, self.visited, self.clock)))
        if self.users is not None:
            self.users.session_opened()
            self._channel_tasks.append(asyncio.create_task(tell_uses(channel, self.users, self.clock)))
        if self.volumes is not None:
            self.volumes.reconnected()
        if (
            self._hellos_differ
        ):  # several managers were asked, and the one that answered may have an older one
            self._described = NodeDescription()
        self._seeking = self._hellos_differ = False
        await self.redescribe()  # it may have changed since the hello

    async def received(self, message: ManagerMessage) -> None:
        """Handle one message from the leader."""
        match message:
            case Assignments():
                try:
                    await self._assign(message)
                except (ShoalError, OSError) as error:
                    # Not done, so not acknowledged: the next session begins with all of it again.
                    log.error("an assignment failed", extra={"error": str(error)})
                    raise SessionClosed(f"this node failed to apply its assignments: {error}") from error
                await self._channel.send(Applied(sequence=message.sequence))
            case StatusAck(number=number):
                self._reporter.acknowledged(number)
            case LogRequest():
                self._logs.begin(message)
            case LogRead():
                self._logs.read(message)
            case LogCancel(request=request):
                self._logs.cancel(request)
            case DiagnosisRequest():
                self._diagnosing.begin(message, self._channel)
            case DiagnosisStep():
                self._diagnosing.proceed(message)
            case UsageRequest():
                self._metering.begin(self._channel, message)
            case FloatingWanted():
                self.floating()
            case ImagesChanged():
                self.images_changed()
            case TunnelWanted():
                self.tunnel(message)
            case VolumeOrder():
                self._volume_orders.begin(message, self._channel)
            case VolumesChanged() if self.volumes is not None:
                self.volumes.changed(message.sync)
            case VolumeWanted() if self.volumes is not None:
                self.volumes.wanted(message.transfer, message.volume, message.peer)
            case TaskWanted() if self.moves is not None:
                self.moves.wanted(message)
            case UsersChanged() if self.users is not None:
                self.users.told(message)
            case Ping():
                await self._channel.send(Heartbeat())
            case IdentityTaken():
                self.identity_taken(message)
            case RoleChanged(role=role):
                self.events.role_changed(role)
            case Removed(message=text):
                self.events.removed(text)

    def managers_changed(self, managers: Sequence[ManagerAddress]) -> None:
        """Pass the list of managers to the daemon, which stores it on disk."""
        self.events.managers_changed(managers)

    def peers(self) -> int:
        """Return how many peer nodes this node knows."""
        return len(self._records.peers)

    def other_places(self, ports: Iterable[str]) -> Sequence[str]:
        """Return addresses of former managers and of peers on shared networks (all, by the routing mesh)."""
        nodes = [peer.address for peer in self._records.peers.values()]
        hosts = [f"[{address}]" if ":" in address else address for address in nodes]
        return [*self.events.former_managers(), *(f"{host}:{port}" for host in hosts for port in ports)]

    async def redescribe(self) -> None:
        """Tell the leader if the node's description changed since the last hello."""
        description = self.describe()
        if description != self._described and self._channel_tasks:
            self._described = description
            await self._channel.send(DescriptionChanged(description=description))

    # --- assignments --------------------------------------------------------------------------------------

    async def _assign(self, message: Assignments) -> None:
        if message.full:
            self.secrets.clear()
            self.configs.clear()
        self.secrets.update((secret.id, secret) for secret in message.secrets)
        self.configs.update((config.id, config) for config in message.configs)
        if message.ingress is not None and self.set_ingress is not None:
            await self.set_ingress(message.ingress)
        keys = message.http or (HttpKeys() if message.full else None)
        if keys is not None and self.set_passwords is not None:
            self.set_passwords(keys.passwords)
        if keys is not None and self.certify is not None:
            secrets = (self.secrets.get(id) for id in keys.secrets)
            pems = {secret.spec.name: _text(secret) for secret in secrets if secret is not None}
            for host, id in keys.stand_ins.items():
                if (former := self.secrets.get(id)) is not None:
                    pems[stand_in_name(host)] = _text(former)
            self.certify(pems, keys.acme_account)
        if not message.dataplane.empty:
            self._peers_sure = False
            changes = peer_digests.whole(self._records.peers, message.dataplane)
            self._peers_sure = True
            self._records.apply(changes)
            await self.network.apply(changes)
            self.state.save_dataplane(self._records.full())
        for task in message.tasks:
            self._assign_task(task)
        gone = set(message.removed_tasks)
        if message.full:
            self._begin_held()  # all that are left of them are no longer assigned
            self._begin_forgotten()
            unlisted = self._drivers.keys() - {task.id for task in message.tasks}
            self._keep_data(unlisted)
            gone |= unlisted
        for task_id in gone & self._drivers.keys():
            self._drivers[task_id].remove()
        for secret_id in message.removed_secrets:
            self.secrets.pop(secret_id, None)
        for config_id in message.removed_configs:
            self.configs.pop(config_id, None)

    def _assign_task(self, task: Task) -> None:
        driver = self._drivers.get(task.id)
        if driver is None:
            held = self._held.pop(task.id, None)
            self._begin(task, held.status if held and held.status.state > task.status.state else task.status)
        else:
            driver.update(task)
            if driver.status.state > task.status.state:
                self._reporter.put(task.id, driver.status)  # the leader's news of it is old
        self.state.save(task, self._drivers[task.id].status)

    def _keep_data(self, unlisted: Iterable[str]) -> None:
        """Keep the anonymous volumes of tasks that the managers do not list, though they never told them to
        stop. Managers that were restored from a backup know no later task."""
        for task_id in sorted(unlisted):
            is_told = self._drivers[task_id].task.desired_state.stops
            if not is_told and (kept := self.executor.keep_volumes(task_id)):
                log.warning(
                    "the managers do not know a task, so it is removed; its anonymous volumes are kept",
                    extra={"task": task_id, "volumes": ",".join(kept)},
                )

    def _begin_held(self) -> None:
        for assigned in self._held.values():
            self._begin(assigned.task, assigned.status)
        self._held.clear()

    def _begin_forgotten(self) -> None:
        """Take up containers of tasks that this agent does not remember, as its memory is not synced: they
        are stopped and removed like those of any task that is no longer assigned."""
        for task_id in self.executor.remains():
            if task_id not in self._drivers:
                log.warning("found a container of a task that is not assigned here", extra={"task": task_id})
                self._begin(Task(id=task_id), TaskStatus(state=TaskState.RUNNING))

    def _begin(self, task: Task, status: TaskStatus) -> None:
        driver = TaskDriver(task, status, self.executor, self.clock, self._report, self._drivers.values())
        self._drivers[task.id] = driver
        if self._halting:
            driver.halt()
        running = asyncio.create_task(driver.run(), name=f"task {task.id}")
        self._running[task.id] = running
        running.add_done_callback(lambda _: self._ended.put_nowait(task.id))

    def _report(self, task: Task, status: TaskStatus) -> None:
        self.state.save(task, status)
        self._reporter.put(task.id, status, on_its_way=status.state < task.desired_state <= TaskState.RUNNING)

    async def _report_until_closed(self, channel: Channel) -> None:
        with suppress(SessionClosed):  # the session's own loop reports it
            await self._reporter.run(channel)

    async def _close_channel_tasks(self) -> None:
        await cancel_and_wait(*self._channel_tasks)  # a broken channel also ended the session, which said so
        self._channel_tasks = []


def _text(secret: Secret) -> str:
    return payload_bytes(secret.spec.data).decode(errors="replace")
