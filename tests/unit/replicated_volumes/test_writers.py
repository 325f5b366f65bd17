"""A copy that a container begins to write to is broken off, and made again soon."""

import asyncio
from contextlib import nullcontext
from pathlib import Path
from random import Random
from types import SimpleNamespace
from typing import Any

import pytest

from cluster.errors import NotFound
from cluster.seams import SECOND
from tests.fakes.clock import ManualClock
from worker.model.container import ContainerState, ContainerStatus
from worker.replicated_volumes import point_in_time
from worker.replicated_volumes.assignments import next_copy
from worker.replicated_volumes.copying.pipes import CopyFailed
from worker.replicated_volumes.freezer import Freezer
from worker.replicated_volumes.leases import VolumeLeases
from worker.replicated_volumes.local import LocalVolumes
from worker.replicated_volumes.ownership import Ownership
from worker.replicated_volumes.writers import Writers
from worker.volumes.store import VolumeStore

CREATED = ContainerState()
RUNNING = ContainerState(status=ContainerStatus.RUNNING, started_at=1)
PAUSED = ContainerState(status=ContainerStatus.PAUSED, started_at=1)
EXITED = ContainerState(status=ContainerStatus.EXITED, started_at=1)
AGAIN = ContainerState(status=ContainerStatus.RUNNING, started_at=2)


class Node:
    """Store and runtime, with one volume that one container may use."""

    def __init__(self, state: ContainerState | None) -> None:
        self.state = state
        self.starting = asyncio.Lock()
        me: Any = self
        self.writers = Writers(me, me, "data")

    def users(self, name: str) -> frozenset[str]:
        return frozenset(["db"])

    def get(self, id: str) -> tuple[object, ContainerState]:
        if self.state is None:
            raise NotFound(id)
        return SimpleNamespace(id=id), self.state

    async def settled(self, id: str) -> None:
        async with self.starting:
            self.get(id)


@pytest.mark.parametrize(
    ("before", "after"),
    [(None, RUNNING), (CREATED, RUNNING), (CREATED, EXITED), (PAUSED, RUNNING), (RUNNING, AGAIN)],
)
async def test_a_copy_fails_once_another_container_has_run(
    before: ContainerState | None, after: ContainerState
) -> None:
    node = Node(before)
    await node.writers.check()
    node.state = after
    with pytest.raises(CopyFailed, match="began to use it"):
        await node.writers.check()


@pytest.mark.parametrize(
    ("before", "after"), [(None, CREATED), (RUNNING, RUNNING), (RUNNING, EXITED), (EXITED, None)]
)
async def test_containers_that_write_nothing_do_not_matter(
    before: ContainerState | None, after: ContainerState | None
) -> None:
    node = Node(before)
    node.state = after
    assert await node.writers.check() is None


async def test_a_container_counts_whose_start_is_under_way() -> None:
    node = Node(CREATED)
    async with node.starting:
        sending = asyncio.create_task(node.writers.check())
        await asyncio.sleep(0)
        node.state = RUNNING
    with pytest.raises(CopyFailed):
        await sending


async def test_a_container_counts_that_has_run_and_is_removed_by_the_end(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(point_in_time, "sync_file_system", lambda path: None)
    clock = ManualClock()
    idle: Any = SimpleNamespace(present=False, resume=list, disarm=lambda action, name: None)
    idle.holding_execs = nullcontext
    local = LocalVolumes(VolumeStore(tmp_path, clock, Random(1)), idle)
    gate = Ownership(local, idle, VolumeLeases(local, idle, idle, clock), None)
    contents = await local.create("data", {})
    moment = point_in_time.PointInTimeViews(local, Freezer(idle, clock), clock).of("data", contents)
    with pytest.raises(CopyFailed, match="began to use it"):
        async with moment, gate.starting(["data"]):
            (contents.data / "row").touch()


def test_a_copy_that_failed_is_tried_again_before_its_next_time() -> None:
    def pause(took: int, failures: int) -> float:
        return next_copy(3600 * SECOND, took * SECOND, failures) / SECOND

    assert pause(5, 0) == 3595
    assert [pause(0, failures) for failures in (1, 2, 3, 1000)] == [2, 4, 8, 3600]
    assert pause(10, 1) == 100, "its containers may have stood still for all that time"
    assert pause(4000, 0) == 0.5
