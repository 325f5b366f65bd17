"""Drives one task from assignment to removal, through `task_machine.next_action`."""

import asyncio
import dataclasses
import logging
from collections.abc import Awaitable, Callable, Collection, Coroutine, Iterator
from typing import Any, TypeVar

from msgspec.structs import replace

from cluster.cancellation import race
from cluster.errors import MissingBindSource, ShoalError
from cluster.extensions.depends_on import NEVER_HEALTHY
from cluster.extensions.readiness import has_standbys
from cluster.extensions.sidecar import owner_of
from cluster.extensions.storage.data import is_guarded
from cluster.extensions.task_ends import TIMEOUT
from cluster.objects import ContainerStatus, Task, TaskStatus
from cluster.objects.task import MACHINE_STOPS
from cluster.seams import SECOND, Clock
from cluster.states import TaskReason, TaskState
from cluster.values.task_output import quote_of
from cluster.volumes.databases import (
    common_data,
    database_in,
    guarded_data,
    may_have_loose_databases,
    protected_data,
    with_databases,
)
from cluster.volumes.finishing import has_long_grace
from netplane.errors import PortUnavailable, PortUnusable
from worker.agent import writers
from worker.agent.executor import (
    ContainerPresence,
    DataMissing,
    Ended,
    Executor,
    Listening,
    NoImage,
    Obstacle,
    OwnerGone,
    TaskFailed,
    TaskRejected,
)
from worker.agent.halt_order import longest_wait, needs
from worker.agent.task_machine import Action, ended_state, next_action
from worker.agent.writers import Writer
from worker.runtime.mounts.filesystems import VolumeUnavailable

log = logging.getLogger("shoal.agent")

# An unhealthy task stays up this long after it was reported, so that every node's balancer drops it first.
UNHEALTHY_GRACE = SECOND
DATA_POLL = 2 * SECOND

_AWAITS_REPLICA = "waiting for another replica that has its data, which may be a database"
NOT_READY = "not ready: it gets no new connections"
HALTED = "stopped, because its machine was shut down"

T = TypeVar("T")


class TaskDriver:
    """A driver runs one task on this node, and calls `report` with every new status.

    `others` is a live view of the node's drivers.
    """

    def __init__(
        self,
        task: Task,
        status: TaskStatus,
        executor: Executor,
        clock: Clock,
        report: Callable[[Task, TaskStatus], None],
        others: "Collection[TaskDriver]" = (),
    ) -> None:
        self.task = task
        self.status = status
        self._executor = executor
        self._clock = clock
        self._report = report
        self._removed = False
        self._monotonic_deadline: int | None = None
        self._changed = asyncio.Event()
        self._others = others
        self._over = asyncio.Event()
        self._claims_volumes = False
        self._has_data = status.state >= TaskState.PREPARING  # until `_adopt` has looked
        self._first_since: int | None = None  # when it started, if no other replica had its data then
        self._last_answer: Obstacle | None = None  # of the readiness check that took it out of traffic
        self._halting = False
        self._halt_by = 0  # monotonic
        self._halted = asyncio.Event()
        if status.state.terminal:
            self._halted.set()

    def update(self, task: Task) -> None:
        """Accept the managers' new version of the task; its desired state counts, not its status."""
        self.task = task
        self._changed.set()

    def remove(self) -> None:
        """Stop the task if necessary and remove it, because the managers dropped it."""
        self._removed = True
        self._changed.set()

    def halt(self) -> None:
        """Stop the task's container, or start none, because the machine stops."""
        self._halting = True
        self._halt_by = self._clock.monotonic() + longest_wait(self.task)
        self._changed.set()

    async def turn_to_halt(self) -> None:
        """Wait after `halt` until the tasks that depend on this one have stopped, or have had their time."""
        if self.status.state is not TaskState.RUNNING:
            return
        for dependent in [each for each in self._others if needs(each.task, self.task)]:
            if (left := self._halt_by - self._clock.monotonic()) > 0:
                await race(dependent.halted(), self._clock.sleep(left))

    async def halted(self) -> None:
        """Wait after `halt` until the task's container does not run."""
        await self._halted.wait()

    async def ended(self) -> None:
        """Wait until the task has ended for good."""
        await self._over.wait()

    @property
    def writer(self) -> Writer:
        """Return what other tasks must know of this one to decide whether they may start."""
        leaves = self._removed or self.task.desired_state >= TaskState.SHUTDOWN
        first_for = None if self._first_since is None else self._clock.monotonic() - self._first_since
        return Writer(self.task, self.status, leaves, self._claims_volumes, self._has_data, first_for)

    @property
    def writes(self) -> bool:
        """Return whether the task may write to a volume, or to a path of the machine."""
        return bool(writers.written_sources(self.task))

    async def run(self) -> None:
        """Drive the task until it is removed. Cancelling this leaves a running container untouched."""
        await self._persistently("adopting", self._adopt)
        while True:
            self._changed.clear()
            action = next_action(self.status.state, self.task.desired_state, self._removed, self._halting)
            try:
                match action:
                    case Action.ACCEPT:
                        self._set(TaskState.ACCEPTED, "accepted")
                    case Action.PREPARE:
                        await self._prepare()
                    case Action.START | Action.AWAIT_EXIT if self._overdue:
                        await self._end_overdue()
                    case Action.START:
                        await self._start()
                    case Action.AWAIT_EXIT:
                        await self._await_exit()
                    case Action.STOP:
                        await self._stop()
                    case Action.HALT:
                        await self._halt()
                    case Action.AWAIT_START | Action.AWAIT_REMOVAL:
                        await self._changed.wait()
                    case Action.REMOVE:
                        await self._executor.remove(self._present)
                        return
            except TaskRejected as error:
                self._set_failure(TaskState.REJECTED, "preparing", error)
            except OwnerGone:
                self._end_with_owner()
            except TaskFailed as error:
                self._set_failure(TaskState.FAILED, "starting", error, error.container)
            except Exception as error:  # noqa: BLE001 - whatever it is, it is logged and becomes the task's
                # One task that can't be driven must not take the node's others with it.
                await self._fail(action, error)

    async def _fail(self, action: Action, error: Exception) -> None:
        self._log(action.name.lower(), error)
        if action in (Action.STOP, Action.REMOVE, Action.HALT):
            # Trying again is all that can be done: the container must not outlive its task.
            await self._clock.sleep(SECOND)
            return
        container = None
        if action in (Action.START, Action.AWAIT_EXIT):
            container = (await self._persistently("stopping", self._stop_container)).container
        state = TaskState.REJECTED if self.status.state < TaskState.STARTING else TaskState.FAILED
        self._set_failure(state, action.name.lower(), error, container)

    def _set_failure(
        self, state: TaskState, message: str, error: Exception, container: ContainerStatus | None = None
    ) -> None:
        reason = TaskReason.NO_IMAGE if isinstance(error, NoImage) else TaskReason.NONE
        match cause := error.__cause__ if isinstance(error, TaskRejected | TaskFailed) else error:
            case MissingBindSource():
                self.status = replace(self.status, missing_path=cause.source)
            case ShoalError(__cause__=VolumeUnavailable()):
                reason = TaskReason.MOUNT_FAILED
            case PortUnavailable() if not isinstance(cause, PortUnusable):
                reason = TaskReason.PORT_IN_USE
        self._set(state, message, reason, error=_message(error), quote=quote_of(cause), container=container)

    async def _persistently(self, what: str, work: Callable[[], Awaitable[T]]) -> T:
        while True:
            try:
                return await work()
            except Exception as error:  # noqa: BLE001 - what must be done is tried until it is done
                self._log(what, error)
                await self._clock.sleep(SECOND)

    def _log(self, what: str, error: Exception) -> None:
        expected = isinstance(error, ShoalError | OSError)
        log.error(
            "a task's step failed",
            extra={"task": self.task.id, "step": what, "error": _message(error)},
            exc_info=None if expected else error,
        )

    async def _stop_container(self) -> Ended:
        return await self._executor.stop(self.task)

    async def _adopt(self) -> None:
        """After a restart: compare what was last reported with what is there."""
        if self.status.state < TaskState.PREPARING or self.status.state.terminal:
            return
        if self.status.reason == TaskReason.MACHINE_STOPS:
            # Whatever its exit code, it has not done its work: a policy of on-failure must replace it.
            ended = await self._executor.stop(self.task)
            self._set(TaskState.FAILED, "stopped", TaskReason.LOST, error=HALTED, container=ended.container)
            return
        presence = await self._executor.find(self.task)
        self._has_data = presence is ContainerPresence.RUNNING
        if presence is ContainerPresence.ENDED and self.status.state >= TaskState.STARTING:
            self._ended(await self._executor.wait(self.task))
        elif presence is ContainerPresence.NOTHING and self.status.state >= TaskState.STARTING:
            await self._executor.stop(self.task)  # its sandbox may be left, with addresses and ports
            error = "the container was lost while the node was down"
            self._set(TaskState.FAILED, "started", TaskReason.LOST, error=error)
        elif presence is ContainerPresence.RUNNING and self.status.state < TaskState.STARTING:
            self._set(TaskState.STARTING, "starting")
        elif self.status.state < TaskState.STARTING:
            # Prepared again from the beginning: what is there may be half, or may lack its secrets.
            self.status = replace(self.status, state=TaskState.PREPARING)

    async def _prepare(self) -> None:
        if not self.status.missing_data:
            self._set(TaskState.PREPARING, "preparing")
        try:
            if await self._unless_stopped(self._executor.prepare(self.task)) is not _STOPPED:
                self._set(TaskState.READY, "prepared")
        except DataMissing as missing:
            if self.status.error != (error := str(missing)):
                self._set(TaskState.PREPARING, "waiting", error=error, missing=missing)
            await self._unless_stopped(self._clock.sleep(DATA_POLL))

    async def _start(self) -> None:
        # After a restart it may run already. Then it has what it needs, and must not fail for asking again.
        runs = await self._executor.find(self.task) is ContainerPresence.RUNNING
        if not runs and await self._unless_stopped(self._take_over()) is _STOPPED:
            return
        may_be_second = not runs and self.task.one_off is not None
        if may_be_second and await self._unless_stopped(self._await_earlier_writers()) is _STOPPED:
            return
        if not self.status.deadline and (timeout := TIMEOUT.get(self.task.service_labels)):
            self.status = replace(self.status, deadline=self._clock.now() + timeout)
            self._monotonic_deadline = self._clock.monotonic() + timeout
        adopted = self._present if runs else None  # its status tells how far the last shoald got
        self._set(TaskState.STARTING, "starting")
        started = await self._executor.start(self.task)
        if self._first_since is not None:  # the start itself may have taken long
            self._first_since = self._clock.monotonic()
        self._set(TaskState.STARTING, "starting", container=started.container)
        verdict = await self._unless_stopped(self._executor.healthy(adopted or self.task, self._blocked))
        if verdict is _STOPPED:
            return
        if verdict is None:  # a short job in an image with a health check, for one: its exit code decides
            self._ended(await self._executor.wait(self.task), never_healthy=True)
            return
        if not verdict:
            await self._end_unhealthy()
            return
        self._note_listening(await self._executor.listening(self._present))
        ipv4_only = await self._executor.ipv4_only(self._present)
        self.status = replace(self.status, ports=started.ports, ipv4_only=ipv4_only)
        if has_standbys(self.task.service_labels):  # until its readiness check succeeds
            self.status = replace(self.status, ready=False)
            self._set(TaskState.RUNNING, "standby", TaskReason.STANDBY, container=started.container)
        else:
            self._set(TaskState.RUNNING, started.message, started.reason, container=started.container)

    def _note_listening(self, seen: Listening) -> None:
        self.status = replace(self.status, listening=seen.ports, loopback=seen.loopback, served=seen.served)

    @property
    def _present(self) -> Task:
        return replace(self.task, status=self.status)

    @property
    def _obstacle(self) -> Obstacle | None:
        status = self.status
        return Obstacle(TaskReason(status.reason), status.error, status.quote) if status.blocked else None

    def _blocked(self, obstacle: Obstacle | None) -> None:
        """Report what keeps the container out of traffic, if that is news."""
        if (obstacle and dataclasses.replace(obstacle, loopback=())) == self._obstacle:
            return
        if self.status.state is TaskState.RUNNING:
            self.status = replace(self.status, healthy=obstacle is None)
            self._set_running(obstacle)
        else:
            self.status = replace(self.status, loopback=obstacle.loopback if obstacle else ())
            self._set_blocked(TaskState.STARTING, "starting", obstacle)

    def _set_running(self, obstacle: Obstacle | None) -> None:
        if obstacle is not None:
            self._set_blocked(TaskState.RUNNING, "unhealthy", obstacle)
        elif not self.status.ready and has_standbys(self.task.service_labels):
            self._set(TaskState.RUNNING, "standby", TaskReason.STANDBY)
        elif answer := self._last_answer:
            self._set(
                TaskState.RUNNING, "started", error=f"{NOT_READY}, as {answer.error}", quote=answer.quote
            )
        else:
            self._set(TaskState.RUNNING, "started", error="" if self.status.ready else NOT_READY)

    def _set_blocked(
        self,
        state: TaskState,
        message: str,
        obstacle: Obstacle | None,
        container: ContainerStatus | None = None,
    ) -> None:
        why = obstacle or Obstacle(TaskReason.NONE, "")
        self._set(state, message, why.reason, error=why.error, quote=why.quote, container=container)

    def _snapshot(self) -> Iterator[Writer]:
        """Yield the node's other tasks as they are now."""
        return (each.writer for each in self._others if each is not self)

    def _driver_of(self, writer: Writer) -> "TaskDriver":
        return next(each for each in self._others if each.task is writer.task)

    async def _take_over(self) -> None:
        """Wait until no other task on this node writes this task's data. Raises TaskFailed if one stays."""
        for other in [self._driver_of(each) for each in writers.predecessors(self.task, self._snapshot())]:
            await other.ended()
        while leaving := writers.leaving_writer(self.task, self._snapshot()):
            self._set(self.status.state, "waiting for a task that has yet to stop writing its data")
            await self._driver_of(leaving).ended()
        if twin := writers.image_volume_writer(self.task, self._snapshot()):
            raise TaskFailed(f"task {twin.task.name} still writes the volumes of its image: stop that first")
        while one_off := writers.one_off_writer(self.task, self._snapshot()):
            self._set(self.status.state, f"waiting for {one_off.task.name}, which writes to its volume")
            await self._driver_of(one_off).ended()
        self._claims_volumes = self.task.one_off is None
        await self._executor.take_over(self.task)
        if self.task.spec.mounts:
            await self._await_only_server()
        if owner_of(self.task.service_labels):
            await self._executor.await_owner(self.task, self._waits)

    def _waits(self, message: str) -> None:
        if message != self.status.message:
            self._set(self.status.state, message)

    def _end_with_owner(self, container: ContainerStatus | None = None) -> None:
        """End a sidecar. That is no failure of a replica, but a job or a one-off has not done its work."""
        why = "the task whose network it uses has stopped"
        if self.task.job_iteration is None and self.task.one_off is None:
            self._set(TaskState.SHUTDOWN, why, TaskReason.OWNER_ENDED, container=container)
        else:
            self._set(TaskState.FAILED, "stopped", TaskReason.OWNER_ENDED, error=why, container=container)

    async def _await_earlier_writers(self) -> None:
        """Let a one-off task wait for a crashing task to end. Raises TaskFailed if that task goes on."""
        while first := writers.earlier_writer(self.task, self._snapshot()):
            crashes = first.task.restarts.streak > 0
            if not crashes or await race(
                self._driver_of(first).ended(), self._clock.sleep(writers.CRASH_WAIT)
            ):
                raise TaskFailed(f"task {first.task.name} has begun to use its volume: run the command again")

    async def _await_only_server(self) -> None:
        """Wait while another replica here has this task's data, and that is a database or may become one.

        Nothing is awaited between finding no such replica and taking the data, so only one task is first.
        """
        data = protected_data(self.task, self.task.service_labels)
        announced = False
        while sharing := writers.replicas_on(self.task, data, self._snapshot()):
            # Use the drivers, as their tasks may change while the executor looks for a database.
            replicas = [self._driver_of(each) for each in sharing]
            proven = next((each for each in replicas if writers.had_head_start(each.writer)), None)
            found = None
            if proven is not None and not database_in(data, (each.status for each in replicas)):
                found = await self._executor.databases(proven.task)
                proven.note_databases(found)
            database = database_in(data, (each.status for each in replicas))
            if found is not None and database is None:
                break
            if database is not None and not all(each.writer.leaves for each in replicas):
                error = (
                    f"it is not started, as a second server would corrupt {database}: scale back to one "
                    f"replica, or see `shoal service explain {self.task.service_name}`"
                )
                if self.status.error != error:
                    self._set(self.status.state, "waiting", TaskReason.SECOND_SERVER, error=error)
            elif not announced or self.status.reason == TaskReason.SECOND_SERVER:
                announced = True
                self._set(self.status.state, _AWAITS_REPLICA)
            await self._clock.sleep(DATA_POLL if self.status.error else DATA_POLL // 8)
        else:
            self._first_since = self._clock.monotonic()
        self._has_data = True

    def note_databases(self, found: dict[str, str] | None) -> None:
        """Report databases that were found in the task. It stays their server while its program restarts."""
        if found is not None and (status := with_databases(self.status, found)) != self.status:
            self.status = status
            self._report(self.task, self.status)

    async def _watch_ipv4_only(self) -> None:
        while True:
            ports = await self._executor.ipv4_only(self._present, wait=True)
            self.status = replace(self.status, ipv4_only=ports)
            self._report(self.task, self.status)

    async def _watch_databases(self) -> None:
        while True:
            self.note_databases(await self._executor.databases(self._present, wait=True))

    async def _await_exit(self) -> None:
        waiting = asyncio.ensure_future(self._executor.wait(self.task))
        sick = asyncio.ensure_future(self._executor.unhealthy(self._present, self._blocked))
        turned = asyncio.ensure_future(self._executor.turned(self.task, ready=self.status.ready))
        opened = asyncio.ensure_future(self._executor.listening(self._present, wait=True))
        changed = asyncio.ensure_future(self._change_or_deadline())
        watches: list[asyncio.Future[Any]] = [waiting, sick, turned, opened, changed]
        if self.task.networks:
            watches.append(asyncio.ensure_future(self._watch_ipv4_only()))
        if may_have_loose_databases(self.task) or common_data(self.task) or guarded_data(self._present):
            watches.append(asyncio.ensure_future(self._watch_databases()))
        try:
            await asyncio.wait(watches, return_when=asyncio.FIRST_COMPLETED)
            if waiting.done():
                self._ended(waiting.result())
            elif sick.done():
                sick.result()
                await _cancel(turned)  # it would bring the task back
                if self.status.healthy:
                    self.status = replace(self.status, healthy=False)
                    self._set(TaskState.RUNNING, "unhealthy")
                await self._clock.sleep(UNHEALTHY_GRACE)
                await self._end_unhealthy()
            elif turned.done():
                self._last_answer = turned.result()
                self.status = replace(self.status, ready=not self.status.ready)
                self._set_running(self._obstacle)
            elif opened.done():
                self._note_listening(opened.result())
                self._report(self.task, self.status)
            elif not changed.done():
                next(each for each in watches if each.done()).result()  # only an error ends the other watches
        finally:
            await _cancel(*watches)

    async def _end_unhealthy(self) -> None:
        ended = await self._persistently("stopping", self._stop_container)
        why = Obstacle(TaskReason.UNHEALTHY, "task: unhealthy container", self.status.quote)
        if self.task.one_off is not None:
            why = Obstacle(TaskReason.NONE, "its client is gone")
        self._set_blocked(TaskState.FAILED, "stopped", why, ended.container)

    @property
    def _overdue(self) -> bool:
        return bool(self.status.deadline) and self._time_left() <= 0

    def _time_left(self) -> int:
        """Return the ns until the job's deadline. The wall clock is read once, as it may be set later."""
        if self._monotonic_deadline is None:
            left = self.status.deadline - self._clock.now()
            timeout = TIMEOUT.get(self.task.service_labels) or left
            self._monotonic_deadline = self._clock.monotonic() + min(left, timeout)
        return self._monotonic_deadline - self._clock.monotonic()

    async def _change_or_deadline(self) -> None:
        if not self.status.deadline:
            await self._changed.wait()
            return
        left = self._clock.sleep(self._time_left())
        waits = asyncio.ensure_future(self._changed.wait()), asyncio.ensure_future(left)
        try:
            await asyncio.wait(waits, return_when=asyncio.FIRST_COMPLETED)
        finally:
            await _cancel(*waits)

    async def _end_overdue(self) -> None:
        """The task has failed whatever its exit code: it has not done its work."""
        ended = await self._persistently("stopping", self._stop_container)
        error = f"it ran longer than {TIMEOUT.label}={self.task.service_labels.get(TIMEOUT.label)}"
        self._set(TaskState.FAILED, "stopped", error=error, container=ended.container)

    async def _stop(self) -> None:
        if self.status.state < TaskState.PREPARING:
            self._set(TaskState.SHUTDOWN, "shutdown before it was started")
            return
        ended = await self._executor.stop(self.task, self._signalled)
        container: ContainerStatus | None = ended.container
        if self.status.state < TaskState.STARTING:
            # Nothing ran, so there are no logs to keep.
            await self._executor.remove(self.task)
            if is_guarded(self.task.service_labels):  # the managers tell by this that it has written no data
                container = None
        # After a rollback, the obstacle is the only record of why the task did not serve.
        remark = self._obstacle or Obstacle(TaskReason.NONE, ended.loss)
        self._set_blocked(TaskState.SHUTDOWN, "shutdown", remark, container)

    def _signalled(self) -> None:
        """Report a stop that may take long, as the task's successor may not have to wait for it."""
        if has_long_grace(self.task.spec) and not self._removed:
            self.status = replace(self.status, finishing=True)
            self._report(self.task, self.status)

    async def _halt(self) -> None:
        """The task's state stays: the managers would place its successor on this node, or away from its data.
        The next daemon knows by the reason why the container has ended."""
        await self.turn_to_halt()
        if await self._executor.find(self.task) is ContainerPresence.RUNNING:
            self.status = replace(self.status, ready=False)
            self._set(self.status.state, MACHINE_STOPS, TaskReason.MACHINE_STOPS)
            await self._clock.sleep(UNHEALTHY_GRACE)
            await self._executor.stop(self.task)
        self._halted.set()
        await self._changed.wait()

    def _ended(self, ended: Ended, *, never_healthy: bool = False) -> None:
        if ended.reason is TaskReason.OWNER_ENDED:
            self._end_with_owner(ended.container)
            return
        state, error, reason = ended_state(ended.container.exit_code), ended.error, ended.reason
        message = "finished" if state is TaskState.COMPLETE else "started"
        if state is TaskState.COMPLETE and never_healthy:
            message, reason = NEVER_HEALTHY, TaskReason.NEVER_HEALTHY
        elif state is not TaskState.COMPLETE and not error:
            error, reason = f"task: non-zero exit ({ended.container.exit_code})", TaskReason.EXIT_CODE
        self._set(state, message, reason, error=error, container=ended.container)

    async def _unless_stopped(self, work: Coroutine[Any, Any, T]) -> "T | object":
        """The work's result, or `_STOPPED` when the task should stop before it is done."""
        working = asyncio.ensure_future(work)
        working.add_done_callback(lambda _: self._changed.set())
        try:
            while True:
                await self._change_or_deadline()
                if working.done():
                    return working.result()
                self._changed.clear()
                stops = self._removed or self._halting or self.task.desired_state >= TaskState.SHUTDOWN
                if stops or self._overdue:
                    self._changed.set()
                    return _STOPPED
        finally:
            await _cancel(working)

    def _set(
        self,
        state: TaskState,
        message: str,
        reason: TaskReason = TaskReason.NONE,
        *,
        error: str = "",
        quote: str = "",
        container: ContainerStatus | None = None,
        missing: DataMissing | None = None,
    ) -> None:
        if container is not None and (began := self.status.container) is not None:
            container = replace(  # only a start finds these out
                container,
                image_volumes=container.image_volumes or began.image_volumes,
                foreign_mounts=container.foreign_mounts or began.foreign_mounts,
                image_digest=container.image_digest or began.image_digest,
            )
        self.status = replace(
            self.status,
            state=max(state, self.status.state),
            timestamp=self._clock.now(),
            message=message,
            error=error,
            quote=quote,
            reason=reason.value,
            missing_data=missing.sources if missing else (),
            data_verdicts=missing.verdicts if missing else {},
            container=container or self.status.container,
        )
        if self.status.state.terminal:
            self._over.set()
            self._halted.set()
        self._report(self.task, self.status)


_STOPPED = object()


def _message(error: Exception) -> str:
    if isinstance(error, ShoalError | OSError):
        return str(error)
    return f"internal error: {type(error).__name__}: {error}"


async def _cancel(*futures: "asyncio.Future[Any]") -> None:
    """Cancel those that still run and wait until they have let go."""
    pending = [future for future in futures if not future.done()]
    for future in pending:
        future.cancel()
    if pending:
        await asyncio.wait(pending)
    for future in pending:
        if not future.cancelled() and (error := future.exception()) is not None:
            log.debug("dropped an error of cancelled work", extra={"error": str(error)})
