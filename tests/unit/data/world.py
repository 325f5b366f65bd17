"""A cluster in virtual time whose nodes have disks. Each running task adds a row to its data each tick."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from itertools import combinations, count
from pathlib import Path
from typing import Any

import yaml
from msgspec.structs import replace

from cluster.api.deployments import WantedService, WantedStack
from cluster.api.spec_json import spec_json
from cluster.objects import DataMove, Node, Task, TaskStatus
from cluster.objects.data_move import MovePhase
from cluster.seams import SECOND
from cluster.states import Availability, NodeState, TaskReason, TaskState
from cluster.values.stack_label import STACK
from manager.store import Transaction
from shoal.compose.project.loading import load_project
from tests.unit.deployments.live import Json, Live, live_cluster

STOPS_IN = 3 * SECOND


class World:
    """`faults` has each start without the data, and each pair of writers that no file has asked for."""

    def __init__(self, live: Live, folder: Path) -> None:
        self.live, self.api, self.folder = live, live.api, folder
        self.disks: dict[tuple[str, str], set[int]] = {}
        self.faults: list[str] = []
        self._written: dict[tuple[str, str], set[int]] = {}
        self._together: set[tuple[str, frozenset[str]]] = set()
        self._started: set[str] = set()
        self._lost: set[str] = set()
        self._stopping: dict[str, int] = {}
        self._rows = count()
        self._obeying = live._status
        self._acting = live._act
        live._status, live._act, live.each_tick = self._status, self._act, self._tick

    async def post(
        self, stack: str, services: Json, volumes: Json | None = None, query: str = "", **wanted: Any
    ) -> tuple[int, Json]:
        """Begin to deploy a Compose file with these services, as `shoal deploy` does."""
        defaults = {"image": "v:1", "restart": "always"}
        file = {
            "services": {name: defaults | each for name, each in services.items()},
            "volumes": volumes or {},
        }
        (self.folder / "compose.yaml").write_text(yaml.safe_dump(file, sort_keys=False))
        read = load_project(self.folder, name=stack, environ={}, safe=True).stack({})
        request = WantedStack(
            services=[WantedService(spec=each.spec) for each in read.services],
            networks=list(read.networks.values()),
            **wanted,
        )
        for one, other in combinations((each.spec for each in read.services), 2):
            for source in _sources(one.task_template) & _sources(other.task_template):
                self._together.add((source, frozenset((one.name, other.name))))
        response = await self.api.client.post(
            f"/shoal/stacks/{stack}/deployments{query}", json=spec_json(request)
        )
        return response.status, await response.json()

    async def deploy(self, stack: str, services: Json, volumes: Json | None = None, **wanted: Any) -> str:
        """Return the deployment's status, or the message that refuses it."""
        status, release = await self.post(stack, services, volumes, **wanted)
        if status >= 400:
            return str(release["message"])
        await self.settle()
        return str(
            (await self.api.ok("GET", f"/shoal/stacks/{stack}/deployments/{release['Number']}"))["Status"]
        )

    async def settle(self) -> None:
        while self.live.view.active_deployments():
            await self.live.run(1)

    async def change(self, name: str, change: Any) -> None:
        await self.live.store.batch([lambda tx: tx.update(change(tx.get(Node, name)))])

    async def drain(self, name: str, availability: Availability = Availability.DRAIN) -> None:
        await self.change(
            name, lambda node: replace(node, spec=replace(node.spec, availability=availability))
        )

    async def lose(self, name: str, *, power: bool = True) -> None:
        """Without a loss of power, the node's tasks go on writing."""
        if power:
            self._lost |= {task.id for task in self.live.view.tasks_on_node(name) if task.id in self._started}
        if name not in self.live.silent:
            self.live.silent.add(name)
            await self._set(name, state=NodeState.DOWN, down_at=self.live.clock.now())

    async def regain(self, name: str) -> None:
        self.live.silent.discard(name)
        await self._set(name, state=NodeState.READY)

    async def _set(self, name: str, **status: Any) -> None:
        await self.change(name, lambda node: replace(node, status=replace(node.status, **status)))

    def tasks(self, service: str) -> list[Task]:
        tasks = self.live.view.all(Task)
        return [task for task in tasks if task.service_name == service and not task.desired_state.stops]

    def node_of(self, service: str) -> str:
        (task,) = self.tasks(service)
        assert task.running, task.status
        return task.node_id

    def _act(self, tx: Transaction, id: str) -> None:
        """A node that runs a task also reports its volumes."""
        self._acting(tx, id)
        task = tx.get(Task, id)
        node = tx.get(Node, task.node_id) if task and task.node_id not in self.live.silent else None
        if node is not None:
            names = {name: 1 for at, name in self.disks if at == node.id and not name.startswith("/")}
            if names != node.description.local_volumes:
                tx.update(replace(node, description=replace(node.description, local_volumes=names)))

    def _status(self, task: Task) -> TaskStatus:
        if task.id in self._lost:
            return TaskStatus(state=TaskState.FAILED, reason=TaskReason.LOST, container=task.status.container)
        if task.desired_state.stops and task.status.state is TaskState.RUNNING:
            now = self.live.clock.monotonic()
            if now < self._stopping.setdefault(task.id, now) + STOPS_IN:
                return task.status
        if task.status.state < TaskState.READY and not task.desired_state.stops:
            missing = tuple(each for each in task.claimed_data if (task.node_id, each) not in self.disks)
            if missing:
                return TaskStatus(state=TaskState.PREPARING, error="no data", missing_data=missing)
        return self._obeying(task)

    def _tick(self) -> None:
        view = self.live.view
        for move in view.all(DataMove):
            for source in move.sources if move.phase is MovePhase.FINISHING else ():
                self.disks[move.target_id, source] = set(self.disks.get((move.source_id, source), ()))
        writers: dict[tuple[str, str], list[Task]] = {}
        for task in view.all(Task):
            if task.status.state is TaskState.RUNNING and task.id not in self._lost:
                for source in _sources(task.spec, task.slot):
                    self._write(task, source)
                    writers.setdefault((task.node_id, source), []).append(task)
                self._started.add(task.id)
        for (_, source), tasks in writers.items():
            for one, other in combinations(tasks, 2):
                replicas = one.service_id == other.service_id and one.slot != other.slot
                if (
                    not replicas
                    and (source, frozenset((one.service_name, other.service_name))) not in self._together
                ):
                    self.faults.append(f"{one.name} and {other.name} both write {source}")

    def _write(self, task: Task, source: str) -> None:
        """A volume's name means the same data in all stacks; a path is each stack's own."""
        stack = task.service_labels.get(STACK, "") if source.startswith("/") else ""
        disk = self.disks.setdefault((task.node_id, source), set())
        written = self._written.setdefault((stack, source), set())
        if task.id not in self._started and not written <= disk:
            self.faults.append(f"{task.name} starts on {task.node_id} without the rows of {source}")
        disk.add(row := next(self._rows))
        written.add(row)


def _sources(spec: Any, slot: int = 1) -> set[str]:
    written = (mount.source for mount in spec.mounts if mount.source and not mount.read_only)
    return {source.replace("{{.Task.Slot}}", str(slot)) for source in written}


@asynccontextmanager
async def world_in(folder: Path) -> AsyncIterator[World]:
    async with live_cluster() as live:
        yield World(live, folder)
