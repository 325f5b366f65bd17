"""A task's driver, told as stories over a fake machine."""

import asyncio
from collections.abc import AsyncIterator

import pytest
from msgspec.structs import replace

from cluster.cancellation import cancel_and_wait
from cluster.errors import MissingBindSource
from cluster.extensions.depends_on import NEVER_HEALTHY
from cluster.extensions.storage.data import GUARD, SHARED
from cluster.objects import ContainerStatus, OneOff, Task, TaskStatus
from cluster.objects.task import MACHINE_STOPS, RestartHistory
from cluster.seams import SECOND, SystemClock
from cluster.spec import ContainerSpec, Mount, TaskSpec
from cluster.states import TaskReason, TaskState
from cluster.values.stack_label import OVERLAPS, SHARES, STACK
from netplane.errors import PortUnavailable, PortUnusable
from tests.fakes.clock import ManualClock, settle
from tests.fakes.executor import FakeExecutor
from worker.agent import driver as driver_module
from worker.agent.driver import TaskDriver
from worker.agent.execution.hooks import HookFailed, post_start_due
from worker.agent.executor import (
    ContainerPresence,
    DataMissing,
    Listening,
    NoImage,
    Obstacle,
    TaskFailed,
    TaskRejected,
)
from worker.agent.writers import HEAD_START
from worker.runtime.mounts.filesystems import VolumeUnavailable


class Story:
    """One driver with its reports."""

    def __init__(
        self, state: TaskState = TaskState.ASSIGNED, found: ContainerPresence = ContainerPresence.NOTHING
    ) -> None:
        self.executor = FakeExecutor()
        self.executor.found["t"] = found
        self.reports: list[TaskStatus] = []
        self._reported = asyncio.Event()
        self.task = Task(id="t", desired_state=TaskState.RUNNING, status=TaskStatus(state=state))
        self.driver = TaskDriver(self.task, self.task.status, self.executor, SystemClock(), self._report)
        self.running: asyncio.Task[None] | None = None

    def _report(self, _: Task, status: TaskStatus) -> None:
        self.reports.append(status)
        self._reported.set()

    def begin(self) -> None:
        self.running = asyncio.create_task(self.driver.run())

    async def until(self, state: TaskState) -> TaskStatus:
        async with asyncio.timeout(60):
            while self.driver.status.state != state:
                self._reported.clear()
                await self._reported.wait()
        return self.driver.status

    def desire(self, state: TaskState) -> None:
        self.driver.update(replace(self.task, desired_state=state))

    @property
    def states(self) -> list[TaskState]:
        return [status.state for status in self.reports]


@pytest.fixture
async def story() -> AsyncIterator[Story]:
    told = Story()
    yield told
    if told.running is not None:
        told.running.cancel()
        await asyncio.wait((told.running,))


@pytest.mark.parametrize("state", [TaskState.STARTING, TaskState.RUNNING], ids=["never healthy", "running"])
async def test_a_jobs_timeout_counts_from_its_start_across_a_restart(story: Story, state: TaskState) -> None:
    clock, task = ManualClock(), replace(story.task, service_labels={"shoal.job.timeout": "1m"})
    if state is TaskState.STARTING:
        story.executor.verdicts["t"] = asyncio.get_running_loop().create_future()
    for seconds in (30, 29):
        if story.running is not None:
            await cancel_and_wait(story.running)
            story.executor.found["t"] = ContainerPresence.RUNNING
        story.driver = TaskDriver(task, story.driver.status, story.executor, clock, story._report)
        story.begin()
        await settle()
        await clock.advance(seconds * SECOND)
        assert story.driver.status.state is state
    await clock.advance(SECOND)
    assert (await story.until(TaskState.FAILED)).error == "it ran longer than shoal.job.timeout=1m"
    assert story.executor.calls[-1] == "stop t"


@pytest.mark.parametrize(("reason", "runs"), [(TaskReason.NONE, 1), (TaskReason.NOT_LISTENING, 0)])
async def test_a_restart_repeats_post_start_hooks_only_if_they_may_be_unfinished_and_logs_it(
    story: Story, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture, reason: str, runs: int
) -> None:
    hooks = []

    async def healthy(task: Task, blocked: object) -> bool:
        hooks.extend(post_start_due(task))
        return True

    monkeypatch.setattr(story.executor, "healthy", healthy)
    story.executor.found["t"] = ContainerPresence.RUNNING
    task = replace(story.task, service_labels={"shoal.container.post-start": "seed"})
    saved = TaskStatus(state=TaskState.STARTING, reason=reason, container=ContainerStatus(container_id="c"))
    story.driver = TaskDriver(task, saved, story.executor, SystemClock(), story._report)
    story.begin()
    await story.until(TaskState.RUNNING)
    assert len(hooks) == runs
    assert [each.name for each in caplog.records].count("shoal.agent.hooks") == runs


async def test_from_assignment_to_removal(story: Story) -> None:
    story.begin()
    await story.until(TaskState.RUNNING)
    story.desire(TaskState.SHUTDOWN)
    status = await story.until(TaskState.SHUTDOWN)
    assert status.container is not None
    assert status.container.exit_code == 143
    story.driver.remove()
    assert story.running is not None
    await story.running
    assert story.executor.calls == ["prepare t", "start t", "stop t", "remove t"]
    assert story.states == sorted(story.states), "reported states only rise"


async def test_an_exit_with_an_error_is_a_failure(story: Story) -> None:
    story.begin()
    await story.until(TaskState.RUNNING)
    story.executor.exit("t", code=3)
    status = await story.until(TaskState.FAILED)
    assert status.error == "task: non-zero exit (3)"


async def test_a_clean_exit_is_complete(story: Story) -> None:
    story.begin()
    await story.until(TaskState.RUNNING)
    story.executor.exit("t")
    assert (await story.until(TaskState.COMPLETE)).error == ""


async def test_a_machine_that_stops_takes_the_task_out_of_traffic_and_keeps_its_state(
    story: Story, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(driver_module, "UNHEALTHY_GRACE", 0)
    story.begin()
    await story.until(TaskState.RUNNING)
    story.executor.found["t"] = ContainerPresence.RUNNING
    story.driver.halt()
    await story.driver.halted()
    assert story.executor.calls == ["prepare t", "start t", "stop t"]
    last = story.reports[-1]
    assert (last.state, last.fit, last.message) == (TaskState.RUNNING, False, MACHINE_STOPS)


@pytest.mark.parametrize(
    ("stack", "worker_seconds", "grace", "waited"),
    [("shop", 5, 10, 5), ("shop", 300, 10, 20), ("other", 5, 10, 0), ("shop", 5, 1800, 0)],
)
async def test_a_machine_that_stops_keeps_a_task_briefly_for_its_dependents(
    story: Story, stack: str, worker_seconds: int, grace: int, waited: int
) -> None:
    clock, running = ManualClock(), TaskStatus(state=TaskState.RUNNING)
    dependent = Task(id="w", service_labels={STACK: stack, "shoal.depends-on": "db"})
    worker = TaskDriver(dependent, running, story.executor, clock, lambda *_: None)
    spec = TaskSpec(container_spec=ContainerSpec(stop_grace_period=grace * SECOND))
    database = replace(story.task, service_name="shop_db", spec=spec)
    story.driver = TaskDriver(database, running, story.executor, clock, story._report, [worker])
    story.executor.found["t"] = ContainerPresence.RUNNING
    story.driver.halt()
    story.begin()
    for second in range(waited + 1):
        if second == worker_seconds:
            worker._set(TaskState.SHUTDOWN, "shutdown")
        await settle()
        assert story.driver.status.fit is (second < waited)
        assert story.executor.calls == []
        await clock.advance(SECOND)
    assert story.executor.calls == ["stop t"]


async def test_a_machine_that_stops_starts_nothing(story: Story) -> None:
    story.executor.prepare_gate = asyncio.Event()
    story.begin()
    await story.until(TaskState.PREPARING)
    story.driver.halt()
    await story.driver.halted()
    assert story.executor.calls == ["prepare t"]
    assert story.driver.status.state is TaskState.PREPARING


async def test_a_task_that_its_machine_stopped_has_not_completed(story: Story) -> None:
    story.driver.status = TaskStatus(state=TaskState.RUNNING, reason=TaskReason.MACHINE_STOPS, ready=False)
    story.executor.found["t"] = ContainerPresence.ENDED
    story.begin()
    assert (await story.until(TaskState.FAILED)).error == driver_module.HALTED


async def test_a_pull_is_broken_off_when_the_task_should_stop(story: Story) -> None:
    story.executor.prepare_gate = asyncio.Event()
    story.begin()
    await story.until(TaskState.PREPARING)
    story.desire(TaskState.SHUTDOWN)
    await story.until(TaskState.SHUTDOWN)
    assert "start t" not in story.executor.calls


async def test_a_guarded_task_that_never_started_reports_no_container(story: Story) -> None:
    story.task = replace(story.task, service_labels={"shoal.data.guard": "true"})
    story.executor.prepare_gate = asyncio.Event()
    story.begin()
    await story.until(TaskState.PREPARING)
    story.desire(TaskState.SHUTDOWN)
    assert (await story.until(TaskState.SHUTDOWN)).container is None


async def test_a_task_that_can_not_be_prepared_is_rejected(story: Story) -> None:
    story.executor.prepare_error = TaskRejected("No such image: x")
    story.begin()
    assert (await story.until(TaskState.REJECTED)).error == "No such image: x"


async def test_a_container_that_does_not_start_is_failed(story: Story) -> None:
    story.executor.start_error = TaskFailed("exec: not found")
    story.begin()
    assert (await story.until(TaskState.FAILED)).error == "exec: not found"


async def test_running_waits_for_health(story: Story) -> None:
    verdict = story.executor.verdicts["t"] = asyncio.get_running_loop().create_future()
    story.begin()
    await story.until(TaskState.STARTING)
    assert story.driver.status.state is TaskState.STARTING
    verdict.set_result(True)
    await story.until(TaskState.RUNNING)


@pytest.mark.parametrize(
    ("code", "state", "error"),
    [(0, TaskState.COMPLETE, ""), (3, TaskState.FAILED, "task: non-zero exit (3)")],
)
async def test_a_container_that_ends_before_the_first_verdict_is_judged_by_its_exit_code(
    story: Story, code: int, state: TaskState, error: str
) -> None:
    verdict = story.executor.verdicts["t"] = asyncio.get_running_loop().create_future()
    story.begin()
    await story.until(TaskState.STARTING)
    story.executor.exit("t", code)
    verdict.set_result(None)
    status = await story.until(state)
    assert (status.error, status.message == NEVER_HEALTHY) == (error, not code)
    assert TaskState.RUNNING not in story.states


async def test_an_unhealthy_task_is_withdrawn_before_it_is_stopped(
    story: Story, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(driver_module, "UNHEALTHY_GRACE", 0)
    story.begin()
    await story.until(TaskState.RUNNING)
    story.executor.sick.setdefault("t", asyncio.Event()).set()
    status = await story.until(TaskState.FAILED)
    assert status.error == "task: unhealthy container"
    unhealthy = next(i for i, report in enumerate(story.reports) if not report.healthy)
    assert story.reports[unhealthy].state is TaskState.RUNNING, "reported before the container is stopped"


async def test_a_task_that_is_not_ready_runs_on_and_says_so(story: Story) -> None:
    story.begin()
    await story.until(TaskState.RUNNING)
    for ready in (True, False):
        story.executor.turns.setdefault(("t", ready), asyncio.Event()).set()
        async with asyncio.timeout(60):
            while story.driver.status.ready == ready:
                await asyncio.sleep(0)
        story.executor.turns.pop(("t", ready))
    assert [report.ready for report in story.reports[-3:]] == [True, False, True]
    assert [report.error for report in story.reports[-2:]] == ["not ready: it gets no new connections", ""]
    assert "stop t" not in story.executor.calls


SICK = Obstacle(TaskReason.UNHEALTHY, "its health check fails", 'the check wrote "no database"')


async def _watched(story: Story) -> None:
    async with asyncio.timeout(60):
        while "t" not in story.executor.blocked:
            await asyncio.sleep(0)


async def test_a_task_that_stays_unready_says_so_once_and_comes_back(story: Story) -> None:
    story.begin()
    await story.until(TaskState.RUNNING)
    before = len(story.reports)
    for obstacle in (None, SICK, SICK, None):
        story.executor.blocked["t"](obstacle)
    assert [(each.fit, each.reason, each.error, each.quote) for each in story.reports[before:]] == [
        (False, SICK.reason, SICK.error, SICK.quote),
        (True, "", "", ""),
    ]


@pytest.mark.parametrize("end", [TaskState.RUNNING, TaskState.FAILED, TaskState.SHUTDOWN])
async def test_why_a_start_waits_is_kept_unless_it_succeeds(story: Story, end: TaskState) -> None:
    verdict = story.executor.verdicts["t"] = asyncio.get_running_loop().create_future()
    story.begin()
    await _watched(story)
    story.executor.blocked["t"](SICK)
    assert (story.reports[-1].state, story.reports[-1].reason) == (TaskState.STARTING, TaskReason.UNHEALTHY)
    if end is TaskState.SHUTDOWN:
        story.desire(end)
    else:
        verdict.set_result(end is TaskState.RUNNING)
    status = await story.until(end)
    assert (status.reason, status.quote) == (
        ("", "") if end is TaskState.RUNNING else (SICK.reason, SICK.quote)
    )


async def test_a_port_that_opens_later_is_reported_without_a_new_time(story: Story) -> None:
    story.begin()
    running = await story.until(TaskState.RUNNING)
    story.executor.opened.put_nowait(Listening((80,), (81,)))
    async with asyncio.timeout(60):
        while story.reports[-1] == running:
            await asyncio.sleep(0)
    assert story.reports[-1] == replace(running, listening=(80,), loopback=(81,))


@pytest.mark.parametrize("reason", [TaskReason.NONE, TaskReason.MACHINE_STOPS])
async def test_a_task_that_went_with_its_machine_is_lost(story: Story, reason: TaskReason) -> None:
    story.driver.status = TaskStatus(state=TaskState.RUNNING, reason=reason.value)
    story.begin()
    assert (await story.until(TaskState.FAILED)).reason == TaskReason.LOST


async def test_letting_go_leaves_the_container(story: Story) -> None:
    story.begin()
    await story.until(TaskState.RUNNING)
    assert story.running is not None
    story.running.cancel()
    await asyncio.wait((story.running,))
    assert "stop t" not in story.executor.calls


@pytest.mark.parametrize(
    ("state", "found", "expected"),
    [
        (TaskState.RUNNING, ContainerPresence.RUNNING, TaskState.RUNNING),
        (TaskState.STARTING, ContainerPresence.RUNNING, TaskState.RUNNING),
        (TaskState.RUNNING, ContainerPresence.NOTHING, TaskState.FAILED),
        (TaskState.PREPARING, ContainerPresence.NOTHING, TaskState.RUNNING),
        (TaskState.READY, ContainerPresence.CREATED, TaskState.RUNNING),
    ],
)
async def test_adoption_after_a_restart(
    state: TaskState, found: ContainerPresence, expected: TaskState
) -> None:
    told = Story(state, found)
    told.begin()
    try:
        await told.until(expected)
    finally:
        assert told.running is not None
        told.running.cancel()
        await asyncio.wait((told.running,))


@pytest.mark.parametrize(
    ("found", "asks"), [(ContainerPresence.RUNNING, False), (ContainerPresence.CREATED, True)]
)
async def test_after_a_restart_only_a_container_that_does_not_run_yet_takes_over(
    found: ContainerPresence, asks: bool
) -> None:
    told = Story(TaskState.STARTING, found)
    told.executor.take_over_gate = asyncio.Event()
    told.executor.take_over_gate.set()
    told.begin()
    try:
        await told.until(TaskState.RUNNING)
    finally:
        assert told.running is not None
        told.running.cancel()
        await asyncio.wait((told.running,))
    assert ("take over t" in told.executor.calls) is asks


async def test_a_surprise_fails_the_task_and_nothing_else(story: Story) -> None:
    story.executor.prepare_error = ZeroDivisionError("surprise")
    story.begin()
    status = await story.until(TaskState.REJECTED)
    assert status.error == "internal error: ZeroDivisionError: surprise"
    story.driver.remove()
    assert story.running is not None
    await story.running


async def test_a_full_disk_rejects_the_task_in_plain_words(story: Story) -> None:
    story.executor.prepare_error = OSError(28, "No space left on device")
    story.begin()
    status = await story.until(TaskState.REJECTED)
    assert status.error == "[Errno 28] No space left on device"


async def test_a_task_whose_watch_breaks_is_stopped_before_it_counts_as_failed(
    story: Story, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(driver_module, "SECOND", 1)
    story.executor.stop_errors = [OSError(24, "Too many open files")]
    story.begin()
    await story.until(TaskState.RUNNING)
    await asyncio.sleep(0)  # until it watches
    story.executor.exits["t"].set_exception(OSError(24, "Too many open files"))
    status = await story.until(TaskState.FAILED)
    assert "Too many open files" in status.error
    assert story.executor.calls == ["prepare t", "start t", "stop t", "stop t"]


@pytest.mark.parametrize("state", [TaskState.PREPARING, TaskState.READY])
@pytest.mark.parametrize(
    "found", [ContainerPresence.NOTHING, ContainerPresence.CREATED, ContainerPresence.ENDED]
)
async def test_what_had_not_started_before_a_restart_is_prepared_anew(
    state: TaskState, found: ContainerPresence
) -> None:
    told = Story(state, found)
    told.begin()
    await told.until(TaskState.RUNNING)
    assert told.executor.calls == ["prepare t", "start t"]
    assert told.running is not None
    told.running.cancel()
    await asyncio.wait((told.running,))


@pytest.mark.parametrize("state", [TaskState.PREPARING, TaskState.READY])
async def test_what_was_prepared_before_a_restart_is_removed_before_its_task_ends(state: TaskState) -> None:
    """Its sandbox has addresses and ports, which go to other tasks then."""
    told = Story(state)
    told.desire(TaskState.SHUTDOWN)
    told.begin()
    await told.until(TaskState.SHUTDOWN)
    assert told.executor.calls == ["stop t", "remove t"]
    assert told.running is not None
    told.running.cancel()
    await asyncio.wait((told.running,))


def writer(id: str, others: list[TaskDriver], one_off: OneOff | None = None, shared: str = "") -> Story:
    """A task that writes to the volume `data`, beside the others."""
    told, mounts = Story(), [Mount(type="volume", source="data", target="/data")]
    spec = TaskSpec(container_spec=ContainerSpec(mounts=mounts))
    told.task = replace(told.task, id=id, spec=spec, one_off=one_off, slot=0 if one_off else 1)
    told.task = replace(told.task, service_labels={"shoal.data.shared": shared} if shared else {})
    told.executor.found[id] = ContainerPresence.NOTHING
    told.driver = TaskDriver(told.task, told.task.status, told.executor, SystemClock(), told._report, others)
    others.append(told.driver)
    told.begin()
    return told


async def test_a_one_off_writes_a_shared_volume_beside_tasks() -> None:
    drivers: list[TaskDriver] = []
    stories = []
    for id, one_off in (("early", OneOff()), ("task", None), ("late", OneOff())):
        stories.append(writer(id, drivers, one_off, shared="/data"))
        await stories[-1].until(TaskState.RUNNING)
    for each in stories:
        each.desire(TaskState.SHUTDOWN)
        await each.until(TaskState.SHUTDOWN)


async def test_a_one_off_and_a_task_never_write_to_one_volume() -> None:
    drivers: list[TaskDriver] = []
    first = writer("first", drivers, OneOff())
    await first.until(TaskState.RUNNING)
    task = writer("task", drivers)
    async with asyncio.timeout(60):
        while "waiting for" not in task.driver.status.message:
            task._reported.clear()
            await task._reported.wait()
    first.desire(TaskState.SHUTDOWN)
    await task.until(TaskState.RUNNING)
    late = writer("late", drivers, OneOff())
    assert "has begun to use its volume" in (await late.until(TaskState.FAILED)).error
    await cancel_and_wait(*(each.running for each in (first, task, late) if each.running))


async def test_a_one_off_waits_for_the_next_crash_of_a_crash_loop() -> None:
    drivers: list[TaskDriver] = []
    task = writer("task", drivers)
    await task.until(TaskState.RUNNING)
    task.driver.task = task.task = replace(task.task, restarts=RestartHistory(streak=3))
    one_off = writer("one-off", drivers, OneOff())
    await one_off.until(TaskState.READY)
    await settle()
    assert one_off.driver.status.state is TaskState.READY
    task.desire(TaskState.SHUTDOWN)
    await one_off.until(TaskState.RUNNING)
    await cancel_and_wait(*(each.running for each in (task, one_off) if each.running))


def guarded(id: str, service: str, others: list[TaskDriver], path: str = "/srv/db", **labels: str) -> Story:
    """A task with the data guard that binds a folder, beside the others."""
    told, mounts = Story(), [Mount(type="bind", source=path, target="/data")]
    spec, labels = TaskSpec(container_spec=ContainerSpec(mounts=mounts)), {GUARD.label: "true", **labels}
    names = {"service_id": service, "service_name": service, "service_labels": labels}
    told.task = replace(told.task, id=id, spec=spec, slot=1, **names)
    told.driver = TaskDriver(told.task, told.task.status, told.executor, ManualClock(), told._report, others)
    others.append(told.driver)
    told.begin()
    return told


@pytest.mark.parametrize(
    ("path", "labels", "waits"),
    [
        ("/srv/db/", {}, True),
        ("/srv/other", {}, False),
        ("/srv/db", {SHARES: "postgres:/srv/db"}, False),
        ("/srv/db", {SHARES: "backup:/srv/db"}, True),
        ("/srv/db", {SHARED.label: "/data"}, False),
        ("/srv/db", {GUARD.label: "false"}, False),
    ],
)
async def test_a_guarded_task_starts_after_a_writer_that_was_dropped(
    path: str, labels: dict[str, str], waits: bool
) -> None:
    drivers: list[TaskDriver] = []
    old = guarded("old", "postgres", drivers)
    await old.until(TaskState.RUNNING)
    old.executor.stop_gate = asyncio.Event()
    new = guarded("new", "db", drivers, path, **labels)
    old.driver.remove()
    await settle()
    assert ("start new" not in new.executor.calls) is waits
    old.executor.stop_gate.set()
    await new.until(TaskState.RUNNING)
    await cancel_and_wait(*(each.running for each in (old, new) if each.running))


@pytest.mark.parametrize("labels", [{}, {OVERLAPS: "true"}])
async def test_only_a_marked_worker_starts_beside_its_finishing_predecessor(labels: dict[str, str]) -> None:
    drivers: list[TaskDriver] = []
    old = guarded("old", "worker", drivers)
    await old.until(TaskState.RUNNING)
    await old.driver._clock.advance(HEAD_START)
    patient = ContainerSpec(mounts=list(old.task.spec.mounts), stop_grace_period=1800 * SECOND)
    old.executor.stop_gate = asyncio.Event()
    old.driver.update(
        replace(old.task, spec=TaskSpec(container_spec=patient), desired_state=TaskState.SHUTDOWN)
    )
    await settle()
    assert old.driver.status.finishing
    new = guarded("new", "worker", drivers, **labels)
    new.executor.found["old"] = ContainerPresence.RUNNING
    await settle()
    assert ("start new" in new.executor.calls) is bool(labels)
    await cancel_and_wait(*(each.running for each in (old, new) if each.running))


async def test_the_volumes_of_an_image_have_one_writer_and_stay_reported() -> None:
    drivers: list[TaskDriver] = []
    old = guarded("old", "db", drivers, "/srv/a")
    await old.until(TaskState.RUNNING)
    old.driver.status = replace(old.driver.status, container=ContainerStatus(image_volumes=("db.d.1",)))
    beside = guarded("beside", "db", drivers, "/srv/b")
    assert "still writes the volumes of its image" in (await beside.until(TaskState.FAILED)).error
    old.desire(TaskState.SHUTDOWN)
    new = guarded("new", "db", drivers, "/srv/b")
    await new.until(TaskState.RUNNING)
    assert old.driver.status.state is TaskState.SHUTDOWN
    assert old.driver.status.container.image_volumes == ("db.d.1",)
    await cancel_and_wait(*(each.running for each in (old, beside, new) if each.running))


def _caused(cause: Exception) -> TaskRejected:
    error = TaskRejected("reworded")
    error.__cause__ = cause
    return error


@pytest.mark.parametrize(
    ("error", "fields"),
    [
        (NoImage("reworded"), (TaskReason.NO_IMAGE, "", "")),
        (PortUnavailable("reworded"), (TaskReason.PORT_IN_USE, "", "")),
        (PortUnusable("reworded"), ("", "", "")),
        (_caused(MissingBindSource("/srv/data")), ("", "/srv/data", "")),
        (_caused(_caused(VolumeUnavailable("reworded"))), (TaskReason.MOUNT_FAILED, "", "")),
        (_caused(HookFailed("reworded", "it wrote a secret")), ("", "", "it wrote a secret")),
    ],
)
async def test_a_failure_has_its_cause_in_fields(
    story: Story, error: Exception, fields: tuple[str, str, str]
) -> None:
    story.executor.prepare_error = error
    story.begin()
    status = await story.until(TaskState.REJECTED)
    assert (status.error, status.reason, status.missing_path, status.quote) == ("reworded", *fields)


async def test_a_task_waits_for_missing_data_with_one_report(story: Story) -> None:
    clock = ManualClock()
    story.driver = TaskDriver(story.task, story.task.status, story.executor, clock, story._report)
    story.executor.prepare_error = DataMissing("its volume data is missing", ("data",))
    story.begin()
    for _ in range(3):
        await settle()
        await clock.advance(driver_module.DATA_POLL)
    await settle()
    assert [each.missing_data for each in story.reports] == [(), (), ("data",)]
    story.executor.prepare_error = None
    await clock.advance(driver_module.DATA_POLL)
    status = await story.until(TaskState.RUNNING)
    assert (status.missing_data, status.error) == ((), "")
