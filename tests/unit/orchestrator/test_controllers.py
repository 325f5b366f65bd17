"""The controllers on a store with a proposer, on virtual time; and the leadership that runs them."""

import asyncio
from collections.abc import Callable

import pytest
from msgspec.structs import replace

from cluster.objects import Node, Service
from cluster.seams import SECOND
from cluster.spec import (
    GlobalMode,
    NodeSpec,
    ReplicatedMode,
    ServiceMode,
)
from cluster.states import Availability, TaskState
from manager.leader import Leadership
from manager.orchestrator import orchestrator
from manager.orchestrator.orchestrator import Orchestrator
from tests.fakes.clock import settle
from tests.unit.orchestrator.manager import Manager, running

REPLICATED = ServiceMode(replicated=ReplicatedMode(replicas=3))


async def test_a_new_service_gets_its_tasks_in_one_entry() -> None:
    manager = Manager()
    async with running(manager):
        await manager.create(REPLICATED)
        before = manager.proposer.index
        await settle()
        assert [task.slot for task in manager.tasks] == [1, 2, 3]
        assert manager.proposer.index == before + 1


async def test_services_that_exist_when_the_term_begins_are_looked_after() -> None:
    manager = Manager()
    await manager.create(REPLICATED)
    async with running(manager):
        assert len(manager.tasks) == 3


async def test_a_failed_task_is_replaced_and_starts_after_its_delay_also_under_a_new_leader() -> None:
    manager = Manager()
    await manager.node("a")
    await manager.create(ServiceMode(replicated=ReplicatedMode(replicas=1)))
    async with running(manager):
        await manager.report(manager.tasks[0], TaskState.RUNNING)
        await manager.report(manager.tasks[0], TaskState.FAILED)
        await settle()
        assert [task.desired_state for task in manager.tasks] == [TaskState.SHUTDOWN, TaskState.READY]
        await manager.clock.advance(3 * SECOND)
    async with running(manager):
        assert manager.tasks[1].desired_state == TaskState.READY
        await manager.clock.advance(2 * SECOND)
        assert manager.tasks[1].desired_state == TaskState.RUNNING


async def test_a_task_that_gets_a_node_which_was_drained_meanwhile_is_replaced() -> None:
    manager = Manager()
    await manager.node("a")
    await manager.create(ServiceMode(replicated=ReplicatedMode(replicas=1)))
    async with running(manager):
        spec = NodeSpec(availability=Availability.DRAIN)
        await manager.store.update(lambda tx: tx.update(replace(tx.get(Node, "a"), spec=spec)))
        await settle()
        assert len(manager.tasks) == 1
        await manager.report(manager.tasks[0], TaskState.ASSIGNED)
        await settle()
        assert [task.desired_state for task in manager.tasks] == [TaskState.SHUTDOWN, TaskState.READY]


async def test_global_services_follow_the_nodes() -> None:
    manager = Manager()
    async with running(manager):
        await manager.create(ServiceMode(global_=GlobalMode()))
        await manager.node("a")
        await manager.node("b")
        await settle()
        assert [task.node_id for task in manager.tasks] == ["a", "b"]


async def test_a_removed_service_leaves_nothing() -> None:
    manager = Manager()
    await manager.node("a")
    async with running(manager):
        await manager.create(REPLICATED)
        await settle()
        await manager.report(manager.tasks[0], TaskState.RUNNING)
        await manager.store.update(lambda tx: tx.delete(Service, "web"))
        await settle()
        assert [task.desired_state for task in manager.tasks] == [TaskState.REMOVE], "it still runs"
        await manager.report(manager.tasks[0], TaskState.SHUTDOWN)
        await settle()
        assert manager.tasks == []


async def test_tasks_of_a_removed_node_are_orphaned() -> None:
    manager = Manager()
    await manager.node("a")
    async with running(manager):
        await manager.create(ServiceMode(replicated=ReplicatedMode(replicas=1)))
        await settle()
        await manager.report(manager.tasks[0], TaskState.RUNNING)
        await manager.store.update(lambda tx: tx.delete(Node, "a"))
        await settle()
        assert [task.status.state for task in manager.tasks] == [TaskState.ORPHANED, TaskState.NEW]


async def test_a_write_without_quorum_is_tried_again() -> None:
    manager = Manager(fail=lambda number: "lost" if 1 <= number <= 3 else None)
    async with running(manager):
        await manager.create(REPLICATED)
        await settle()
        assert manager.tasks == []
        await manager.clock.advance(SECOND)
        assert len(manager.tasks) == 3


async def test_a_write_whose_outcome_is_unknown_makes_no_more_tasks_than_asked() -> None:
    manager = Manager(fail=lambda number: "unknown" if number == 1 else None)
    async with running(manager):
        await manager.create(REPLICATED)
        await manager.clock.advance(SECOND)
        wanted = [task.slot for task in manager.tasks if task.desired_state <= TaskState.RUNNING]
        assert sorted(wanted) == [1, 2, 3]


class FakeLeadership:
    """Raft's word on who leads."""

    def __init__(self) -> None:
        self.tell: Callable[[bool, int], None] = lambda leads, term: None

    def watch(self, watcher: Callable[[bool, int], None]) -> Callable[[], None]:
        self.tell = watcher
        watcher(False, 0)
        return lambda: None


class Recorder:
    """A controller that writes down when it runs; `error` is raised at once if given."""

    def __init__(self, said: list[str], error: Exception | None = None) -> None:
        self.said = said
        self.error = error

    async def run(self, board: object) -> None:
        self.said.append("start")
        try:
            if self.error is not None:
                raise self.error
            await asyncio.Event().wait()
        finally:
            self.said.append("stop")


async def test_controllers_run_while_this_manager_leads() -> None:
    raft, said = FakeLeadership(), []  # type: ignore[var-annotated]
    leadership = Leadership(raft.watch, lambda: [Recorder(said)])
    running = asyncio.create_task(leadership.run())
    await settle()
    assert said == []
    raft.tell(True, 1)
    await settle()
    assert said == ["start"]
    assert leadership.leading
    raft.tell(True, 2)  # lost and won again between two looks
    await settle()
    assert said == ["start", "stop", "start"]
    raft.tell(False, 3)
    await settle()
    assert said == ["start", "stop"] * 2
    assert not leadership.leading
    running.cancel()
    with pytest.raises(asyncio.CancelledError):
        await running


async def test_a_controller_that_fails_takes_the_leader_down_with_its_error() -> None:
    raft = FakeLeadership()
    leadership = Leadership(raft.watch, lambda: [Recorder([], ValueError("broken")), Recorder([])])
    running = asyncio.create_task(leadership.run())
    await settle()
    raft.tell(True, 1)
    with pytest.raises(ExceptionGroup) as failure:
        await running
    assert failure.group_contains(ValueError, match="broken")


async def test_long_decisions_are_written_one_after_the_other(monkeypatch: pytest.MonkeyPatch) -> None:
    """A new leader decides about all services; others must be able to write meanwhile."""
    manager = Manager()
    for number in range(5):
        await manager.create(REPLICATED, f"s{number}")
    decide = Orchestrator.decide

    def slowly(self, view, subject):  # type: ignore[no-untyped-def]
        manager.clock._passed += SECOND
        return decide(self, view, subject)

    monkeypatch.setattr(Orchestrator, "decide", slowly)
    before = manager.proposer.index
    async with running(manager):
        await manager.clock.advance(10 * SECOND)
        assert len(manager.tasks) == 15
        assert manager.proposer.index == before + 5


async def test_tasks_made_as_asked_need_no_other_decision(monkeypatch: pytest.MonkeyPatch) -> None:
    manager = Manager()
    decide, decided = Orchestrator.decide, list[str]()

    def count(self, view, subject):  # type: ignore[no-untyped-def]
        decided.append(subject)
        return decide(self, view, subject)

    monkeypatch.setattr(Orchestrator, "decide", count)
    async with running(manager):
        await manager.create(REPLICATED)
        await settle()
        assert decided == ["web"]
        # One more in the same place, as of a former leader whose write came late.
        late = replace(manager.tasks[0], id="late")
        await manager.store.update(lambda tx: tx.create(late))
        await settle()
        assert len(decided) > 1
        assert sorted(task.slot for task in manager.tasks if not task.desired_state.stops) == [1, 2, 3]


async def test_nodes_that_come_look_only_at_the_global_services(monkeypatch: pytest.MonkeyPatch) -> None:
    manager = Manager()
    for number in range(5):
        await manager.create(ServiceMode(global_=GlobalMode()) if number == 0 else REPLICATED, f"s{number}")
    looked: list[str] = []
    everywhere = orchestrator.runs_everywhere

    def count(service: Service) -> bool:
        looked.append(service.id)
        return everywhere(service)

    monkeypatch.setattr(orchestrator, "runs_everywhere", count)
    async with running(manager):
        for number in range(20):
            await manager.node(f"n{number}")
        await manager.clock.advance(SECOND)
        assert sum(task.service_id == "s0" for task in manager.tasks) == 20
        assert set(looked) == {"s0"}


async def test_a_controller_reads_what_happens_between_long_decisions(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Its watch holds only so many commits; one that falls behind decides about everything again."""
    manager = Manager()
    for number in range(5):
        await manager.create(REPLICATED, f"s{number}")
    decide, waiting = Orchestrator.decide, list[int]()

    def slowly(self, view, subject):  # type: ignore[no-untyped-def]
        manager.clock._passed += SECOND
        waiting.append(max(len(watch._commits) for watch in manager.store._watches.values()))
        return decide(self, view, subject)

    monkeypatch.setattr(Orchestrator, "decide", slowly)
    async with running(manager):
        await manager.clock.advance(20 * SECOND)
        assert len(manager.tasks) == 15
    assert max(waiting) <= 2
