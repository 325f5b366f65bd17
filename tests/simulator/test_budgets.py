"""What a write, a task's start and a list cost a manager and its agent, against tests/budgets.toml.

Virtual time makes the counts exact. `-s` prints them, and also the Python calls, which have no budget.
"""

import asyncio
import sys
from collections import Counter

import pytest

from cluster.objects import Task
from cluster.seams import SECOND
from tests.simulator.workload import Client
from tests.simulator.world import World
from tests.support import budgets
from tests.support.calls import Calls

SERVICES, TIMES = 20, 10
APART_SECONDS = 0.5
"""Each operation has the cluster for itself, with all that controllers do after it."""


def spec(name, replicas=0, image="steady:1"):
    return {
        "Name": name,
        "Labels": {"com.docker.stack.namespace": "shop"},
        "TaskTemplate": {"ContainerSpec": {"Image": image}, "Networks": [{"Target": "net"}]},
        "Mode": {"Replicated": {"Replicas": replicas}},
    }


class Meter:
    """One node that is manager and worker, with some services."""

    def __init__(self):
        self.world = World(1, frozenset(), managers=1)
        self.world.limits = type(self.world.limits)()  # the product's: no snapshot falls into a measurement
        self.client = Client(self.world, 1)
        self.syncs = 0
        self.world.nodes[0].disk.on_operation = self._note

    def _note(self, operation, path, process):
        self.syncs += operation.startswith("sync") and operation != "synced"

    async def ask(self, method, path, body=None):
        answer = await self.client.process.start(self.client.request(method, path, body), "request")
        assert answer.status < 300, answer.message

    async def begin(self):
        await self.world.form()
        await self.ask("POST", "/networks/create", {"Name": "net", "Driver": "overlay"})
        for number in range(SERVICES):
            await self.ask("POST", "/services/create", spec(f"s{number}"))
        await self.ask("POST", "/services/create", spec("first", replicas=1))
        await self.ask("GET", "/services?status=true")
        await asyncio.sleep(10)

    async def cost(self, operation):
        """Return the calls by function, the Raft entries and the syncs of TIMES operations."""
        calls = Calls(muted=("Checks.",))
        entries, syncs, begun = self.world.checks.last_index, self.syncs, self.world.loop.now
        sys.setprofile(calls)
        try:
            for number in range(TIMES):
                await operation(self, number)
                await asyncio.sleep((number + 1) * APART_SECONDS - (self.world.loop.now - begun) / SECOND)
        finally:
            sys.setprofile(None)
        return calls.by_function(), self.world.checks.last_index - entries, self.syncs - syncs

    def running(self):
        return sum(task.running for task in self.world.checks.newest().all(Task))


async def idle(meter, number):
    pass


async def service_create(meter, number):
    await meter.ask("POST", "/services/create", spec(f"new{number}"))


async def service_remove(meter, number):
    await meter.ask("DELETE", f"/services/s{number}")


async def task_start(meter, number):
    await meter.ask("POST", "/services/create", spec(f"new{number}", replicas=1))


async def service_list(meter, number):
    await meter.ask("GET", "/services?status=true")


def measure(operation):
    meter, costs = Meter(), []

    async def main():
        await meter.begin()
        costs.extend(await meter.cost(operation))
        assert meter.running() == 1 + (TIMES if operation is task_start else 0)

    meter.world.run(main())
    return costs


@pytest.fixture(scope="module")
def idle_calls():
    measure(task_start)  # whatever loads or is remembered at its first use
    return measure(idle)[0]


@pytest.mark.parametrize("operation", [idle, service_create, service_remove, task_start, service_list])
def test_an_operation_stays_within_its_budget(operation, idle_calls):
    measure(operation)
    calls, entries, syncs = measure(operation)
    calls -= Counter() if operation is idle else idle_calls
    counts = {"calls": calls.total(), "entries": entries, "syncs": syncs}
    counts = {name: round(count / TIMES) for name, count in counts.items()}
    print(operation.__name__, counts)
    for function, count in calls.most_common(15):
        print(f"{count / TIMES:8.0f} {function}")
    for name in ("entries", "syncs"):
        budgets.check(f"{operation.__name__}.{name}", counts[name])
