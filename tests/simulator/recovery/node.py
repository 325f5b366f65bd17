"""This node has the real volume store, and checks, marks, reports and prunes its data by the real code."""

import asyncio
import json
from pathlib import Path
from tempfile import mkdtemp
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, NamedTuple

from msgspec.structs import replace

from cluster.objects import NodeDescription, Task
from cluster.states import TaskReason
from cluster.values.container_ids import container_id
from shoal.daemon.agent.runner import _tell
from tests.simulator.executor import SimExecutor
from tests.simulator.machine import Container, Machine
from tests.simulator.node import SimNode
from worker import node as real_node
from worker.agent.execution.task_executor import TaskExecutor
from worker.agent.executor import Ended, Started
from worker.api import volumes as volumes_api
from worker.volumes import claimed, inventory
from worker.volumes.mark_reports import MarkReports
from worker.volumes.mounts import resolve_mounts
from worker.volumes.store import VolumeStore

if TYPE_CHECKING:
    from tests.simulator.recovery.world import RecoveryWorld

FEATURES = real_node.Machine.read().describe({}).engine.knows


def volume_of(task: Task) -> str:
    return task.spec.mounts[0].source


class RemovedDisk(NamedTuple):
    """A disk was mounted at `place`, and its files are at `shelf` now."""

    node: "DataNode"
    place: Path
    shelf: Path


class DataMachine(Machine):
    """Each container is a database. It writes a row as it starts, now and then, and just before it ends."""

    world: "RecoveryWorld"

    @property
    def node(self) -> "DataNode":
        return self.world.named(self.name)

    def databases(self) -> list[Container]:
        return [each for each in self.containers.values() if each.running]

    def start(self, container: Container) -> None:
        self.world.ledger.started(*self._writer(container))
        super().start(container)

    def write_rows(self) -> None:
        for container in self.databases():
            self.world.ledger.write(*self._writer(container))

    def exit(self, container: Container, exit_code: int) -> None:
        if container.running:
            self.world.ledger.write(*self._writer(container))
        super().exit(container, exit_code)

    def _writer(self, container: Container) -> tuple[str, Path]:
        return f"{container.task.name} on {self.name}", self.node.folder(volume_of(container.task))


class DataExecutor(SimExecutor):
    """This executor takes the real one's steps about data, in their order."""

    machine: DataMachine

    @property
    def volumes(self) -> VolumeStore:
        return self.machine.node.store

    def describe(self) -> NodeDescription:
        return NodeDescription(hostname=self.machine.name)

    async def prepare(self, task: Task) -> None:
        if task.pulls_for:
            await super().prepare(task)
            return
        await TaskExecutor._check_data(self, task)
        await super().prepare(task)
        resolve_mounts(container_id(task.id), task.spec.mounts, (), self.volumes)

    async def _start(self, container: Container) -> None:
        await TaskExecutor._check_data(self, container.task)
        await super()._start(container)

    async def start(self, task: Task) -> Started:
        started = await super().start(task)
        self.machine.world.mount_points.add(self.machine.node.mount_point(volume_of(task)))
        self.volumes.note_use(volume_of(task), task.created_at)
        await claimed.mark_data(self.volumes, task, [volume_of(task)])
        return started

    async def wait(self, task: Task) -> Ended:
        """Without an error's text, the agent would take a loss of power for a crash of the release."""
        ended = await super().wait(task)
        if ended.reason is TaskReason.LOST:
            return Ended(ended.container, "its machine has stopped", ended.reason)
        return ended

    async def remove(self, task: Task) -> None:
        await super().remove(task)
        self.volumes.release(container_id(task.id), remove_own=True)


class DataNode(SimNode):
    machine_class, executor_class = DataMachine, DataExecutor
    machine: DataMachine
    store: VolumeStore

    def __init__(self, world: "RecoveryWorld", number: int) -> None:
        super().__init__(world, number)
        self.root = world.root / self.name
        self.started_at = 0
        self._has_disk_per_volume = self.rng.random() < 0.5
        self._report: dict[str, Any] = {}

    def folder(self, volume: str) -> Path:
        return self.root / volume / "_data"

    def mount_point(self, volume: str) -> Path:
        """Return where a volume's disk is mounted. A disk for all volumes also has their records."""
        return self.folder(volume) if self._has_disk_per_volume else self.root

    def remove_disk(self, place: Path) -> RemovedDisk:
        """Leave an empty folder in a disk's place."""
        shelf = place.replace(mkdtemp(dir=self.world.root))
        place.mkdir()
        return RemovedDisk(self, place, shelf)

    async def prune(self) -> None:
        """Run `docker volume prune --all`, as it goes once the ended containers have been cleaned up."""
        for container in self.machine.containers.values():
            if container.state == "exited":
                self.store.release(container_id(container.task.id), remove_own=True)
        engine = SimpleNamespace(volumes=self.store, csi=None, events=SimpleNamespace(tell=lambda *_: None))
        request = SimpleNamespace(path="/volumes/prune", query={"filters": json.dumps({"all": ["true"]})})
        answer = await volumes_api._Handlers(engine, None, self.following).prune(request)
        self.world.story.note(self.name, f"prunes {json.loads(answer.body)['VolumesDeleted']}")

    async def _open_volumes(self) -> VolumeStore:
        self.started_at = self.world.loop.now
        self.store = VolumeStore(self.root, self.clock, self.rng)
        for container in self.machine.containers.values():
            self.store.add_user(volume_of(container.task), container_id(container.task.id))
        marks = MarkReports(self.store, self.clock)
        self._report = await self._survey(marks, {})
        self.agent.start(self._tell_volumes(marks), "local volumes")
        return self.store

    async def _survey(self, marks: MarkReports, known: dict[str, int]) -> dict[str, Any]:
        await marks.refresh(self.the_agent.tasks if self.the_agent else ())
        volumes = self.store.all()
        filled = inventory.with_content(volumes, known)
        return {
            "local_volumes": filled,
            "empty_volumes": inventory.without_content(volumes, filled),
            "used_volumes": inventory.last_uses(volumes, filled),
            "data_marks": marks.marks,
        }

    async def _tell_volumes(self, marks: MarkReports) -> None:
        while True:
            await asyncio.sleep(inventory.VOLUMES_INTERVAL_SECONDS)
            before, self._report = self._report, await self._survey(marks, self._report["local_volumes"])
            if self._report != before:
                await _tell(self.the_agent)

    def _describe(self) -> NodeDescription:
        description = super()._describe()
        return replace(description, engine=replace(description.engine, knows=FEATURES), **self._report)
