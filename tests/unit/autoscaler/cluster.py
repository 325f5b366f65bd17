"""A store with an autoscaler, on a fake clock."""

import random
from collections import Counter
from collections.abc import Mapping

from cluster.extensions.autoscaling import replicas
from cluster.objects import (
    Service,
    Task,
    TaskStatus,
)
from cluster.protocol.usage import NodeUsage, TaskUsage
from cluster.seams import SECOND
from cluster.spec import ReplicatedMode, ServiceMode, ServiceSpec
from cluster.states import TaskState
from manager.autoscaler import Autoscaler
from manager.dispatcher.activation import ServiceActivity
from manager.dispatcher.queries.usages import Used
from manager.store import Store, Transaction
from tests.fakes.clock import ManualClock
from tests.fakes.proposer import LocalProposer


class Cluster:
    """A leader's store and autoscaler, and a node that says what each of its tasks uses."""

    def __init__(self) -> None:
        self.clock = ManualClock()
        self.store = Store(self.clock, random.Random(1))
        self.proposer = LocalProposer(self.store)
        self.asked: list[Mapping[str, tuple[str, ...]]] = []
        self.cpus = 0.0
        """What each service's tasks use together."""
        self.requests = 0.0
        self.connections: int | None = 0
        """The same."""
        self.spent: Counter[str] = Counter()
        self.answers = True
        self.cold = False
        """New tasks have only just begun to run."""
        self.value: float | str = 0.0
        self.visits = ServiceActivity(self.clock)
        self.scaler = Autoscaler(self.store, self.clock, self.usage, self.query, self.visits)

    def usage(self, tasks: Mapping[str, tuple[str, ...]]) -> Mapping[str, Used]:
        self.asked.append(tasks)
        if not self.answers or not tasks:
            return {}
        now, running = self.clock.monotonic(), list(self.store.view().tasks_of_service("web"))
        open_ones = None if self.connections is None else self.connections // max(1, len(running))
        found = {task.id: TaskUsage(cpu=self.spent[task.id], connections=open_ones) for task in running}
        doors = {"door": Used(NodeUsage(at=now), None, {}, now, {"web": self.requests})}
        return {"n1": Used(NodeUsage(at=now, tasks=found), None, {}, now)} | (
            doors if "door" in tasks else {}
        )

    async def query(self, _text: str) -> float | str:
        return self.value

    async def service(self, tasks: int, others: Mapping[str, str] | None = None, **labels: str) -> None:
        said = {f"shoal.scale.{key.replace('_', '-')}": value for key, value in labels.items()}
        said |= others or {}
        mode = ServiceMode(replicated=ReplicatedMode(replicas=tasks))
        service = Service(id="web", spec=ServiceSpec(name="web", labels=said, mode=mode))
        await self.store.update(lambda tx: tx.create(service))
        await self.obey()

    async def obey(self) -> None:
        """The service's tasks run, as many as it should have."""

        def change(tx: Transaction) -> None:
            wanted = {f"web{number}" for number in range(self.tasks)}
            there = {task.id for task in tx.tasks_of_service("web")}
            for id in sorted(there - wanted):
                tx.delete(Task, id)
            for id in sorted(wanted - there):
                status = TaskStatus(state=TaskState.RUNNING)
                tx.create(
                    Task(
                        id=id,
                        service_id="web",
                        node_id="n1",
                        status=status,
                        desired_state=TaskState.RUNNING,
                        running_at=self.clock.now() if self.cold else 0,
                    )
                )

        await self.store.update(change)

    @property
    def stored(self) -> Service:
        service = self.store.view().get(Service, "web")
        assert service is not None
        return service

    @property
    def tasks(self) -> int:
        return replicas(self.stored.spec)

    async def after(self, seconds: int) -> int:
        """How many tasks there are then."""
        for _ in range(seconds):
            for number in range(self.tasks):
                self.spent[f"web{number}"] += int(self.cpus / self.tasks * SECOND)
            await self.clock.advance(SECOND)
            await self.obey()
        return self.tasks
