"""What the leader computes for one thing among ten times as many services, or nodes: lines of Python.

`python -m bench.cluster_growth SERVICES NODES` also names the functions that grow too fast.
"""

import asyncio
import json
import sys
from collections.abc import Awaitable, Iterator
from functools import partial
from pathlib import Path
from typing import NamedTuple

from bench.cluster import Json, Options, sleepers
from bench.counted_leader import HEARTBEAT, Leader, Lines, lead
from bench.report import Bar
from cluster.cancellation import cancel_and_wait
from cluster.objects import Service
from cluster.protocol.messages import Heartbeat
from cluster.seams import SECOND
from manager.trends.recorder import Recorder

SERVICES, NODES = 100, 20
QUICK = 10, 5
FACTOR = 10
MORE = 1.1
"""What has no more to do in a larger cluster may cost so many times as much there."""
IDLE, IDLE_MORE = "an idle minute", 1.25
"""The leader looks through the nodes' deadlines once in each period, which is a part of their heartbeats."""
STACK = 10
"""So many services share a stack, a network and a secret."""
ROUNDS = 2
"""The least of so many counts holds: a timer may have fallen into the others."""
SPARES = 2
MAIN, SPARE = "engine.labels.pool==main", "engine.labels.pool==spare"

OWN_WORK = {
    "a node joins": {"nodes"},
    "a node is lost": {"nodes"},
    "a task starts behind a published port": {"nodes"},
    "create a service with a published port": {"nodes"},
    "a minute of trends": {"nodes", "services"},
    "list the services": {"services"},
    "list the tasks": {"services"},
    "list the nodes": {"nodes"},
    "list the problems": {"nodes", "services"},
    "the overview": {"nodes", "services"},
    "the overview while a node is down": {"nodes", "services"},
    "the metrics": {"nodes", "services"},
}
"""These tell or show all nodes, or all services, and may grow as fast as those."""


class Growth(NamedTuple):
    """The lines of one thing in a cluster, and in one with `FACTOR` times as many nodes or services."""

    what: str
    among: str
    small: Lines
    large: Lines

    @property
    def ratio(self) -> float:
        """Return how many times as much it costs in the larger cluster."""
        return self.large.total() / self.small.total()

    @property
    def allowed(self) -> float:
        """Return the highest ratio that its own work explains."""
        if any(each in self.among for each in OWN_WORK.get(self.what, ())):
            return FACTOR
        return IDLE_MORE if self.what == IDLE and "nodes" in self.among else MORE

    def __str__(self) -> str:
        title = f"{self.what}, among more {self.among}: {self.small.total()} → {self.large.total()} lines"
        grown = (self.large - self.small).most_common(6)
        return title + "".join(f"\n{more:+10} {file}: {name}" for (file, name), more in grown)


class _Cluster:
    """Stacks of services on workers, and two spare nodes on which the counted tasks run."""

    def __init__(self, leader: Leader) -> None:
        self._leader, self._ask = leader, leader.ask
        self._secrets: dict[str, str] = {}
        self._counts: dict[str, Lines] = {}

    async def fill(self, services: int, nodes: int) -> None:
        for number in range(1, nodes):
            await self._leader.join({"pool": "spare" if number <= SPARES else "main"})
        for number in range(services):
            stack = f"stack{number // STACK}"
            if number % STACK == 0:
                await self._add_stack(stack)
                await self._leader.wait()
            spec = self._spec(stack, f"s{number}", 2, MAIN)
            if number % STACK == 0:
                spec = _exposed(spec, 10_000 + number)
            await self._create(_with_volume(spec) if number % STACK == 2 else spec)
        await self._add_stack("counted")
        await self._create(self._spec("counted", "unplaced", 1, "engine.labels.pool==none"))
        scaled = self._spec("counted", "scaled", 1)
        scaled["Labels"] |= {"shoal.scale.max": "5", "shoal.scale.connections": "10"}
        await self._create(scaled)
        await self._leader.wait(10)
        assert self._running() == 2 * services + 1

    async def _add_stack(self, stack: str) -> None:
        labels = {"com.docker.stack.namespace": stack}
        await self._ask("POST", "/networks/create", {"Name": stack, "Driver": "overlay", "Labels": labels})
        secret = await self._ask("POST", "/secrets/create", {"Name": stack, "Data": "eA==", "Labels": labels})
        self._secrets[stack] = json.loads(secret)["ID"]

    def _spec(self, stack: str, name: str, replicas: int, constraint: str = SPARE) -> Json:
        spec = sleepers(f"{stack}_{name}", replicas, [stack], [constraint])
        file = {"Name": "key", "UID": "0", "GID": "0", "Mode": 0o400}
        secret = {"SecretID": self._secrets[stack], "SecretName": stack, "File": file}
        spec["TaskTemplate"]["ContainerSpec"]["Secrets"] = [secret]
        return spec | {"Labels": {"com.docker.stack.namespace": stack}}

    async def _create(self, spec: Json) -> None:
        await self._ask("POST", "/services/create", spec)

    async def _update(self, spec: Json) -> None:
        service = self._leader.core.store.view().by_name(Service, spec["Name"])
        assert service is not None
        await self._ask("POST", f"/services/{service.id}/update?version={service.version}", spec)

    def _running(self) -> int:
        return sum(len(agent.running) for agent in self._leader.agents if not agent.lost)

    async def _count(self, what: str, work: Awaitable[object], tasks: int = 0, periods: int = 1) -> None:
        """Count some work, after which so many more `tasks` must run."""
        before = self._running()
        lines = await self._leader.count(work, periods)
        assert self._running() == before + tasks, what
        self._counts[what] = min(lines, self._counts.get(what, lines), key=Lines.total)

    async def count_all(self) -> dict[str, Lines]:
        for _ in range(ROUNDS):
            await self._service()
            await self._node()
        await self._idle()
        await self._reads()
        await self._outage()
        return self._counts

    async def _service(self) -> None:
        spec = partial(self._spec, "counted", "one")
        await self._count("create a service", self._create(spec(1)), 1)
        await self._count("a task starts", self._update(spec(2)), 1)
        changed = spec(2)
        changed["TaskTemplate"]["ForceUpdate"] = 1
        await self._count("update a service", self._update(changed), periods=4)
        await self._count("remove a service", self._ask("DELETE", "/services/counted_one"), -2)
        await self._count("create a service with a volume", self._create(_with_volume(spec(1))), 1)
        await self._ask("DELETE", "/services/counted_one")
        await self._leader.wait()
        await self._count("create a service with a published port", self._create(_exposed(spec(1), 9000)), 1)
        await self._count("a task starts behind a published port", self._update(_exposed(spec(2), 9000)), 1)
        await self._ask("DELETE", "/services/counted_one")
        await self._leader.wait()

    async def _node(self) -> None:
        leader = self._leader
        await self._count("a node joins", leader.join({"pool": "spare"}), periods=2)
        await self._create(self._spec("counted", "spread", 3))
        await leader.wait()
        agent = leader.agents[-1]
        assert agent.running

        async def beat() -> None:
            agent.tell(Heartbeat())
            await leader.clock.sleep(1)

        async def lose() -> None:
            agent.lost = True

        await self._count("a heartbeat", beat(), periods=0)
        await self._count("a node is lost", lose(), periods=5)
        await self._ask("DELETE", "/services/counted_spread")
        await self._ask("DELETE", f"/nodes/{agent.node_id}")
        await leader.wait()

    async def _outage(self) -> None:
        """A node of the stacks is down, and its tasks with volumes are waited for."""
        self._leader.agents[SPARES + 1].lost = True
        await self._leader.wait(10)
        for number in range(ROUNDS):
            spec = self._spec("counted", f"meanwhile{number}", 1)
            await self._count("create a service while a node is down", self._create(spec), 1)
        await self._count("the overview while a node is down", self._ask("GET", "/shoal/overview"), periods=0)

    async def _reads(self) -> None:
        """Each read follows a write, so that no whole answer is at hand."""
        stack = json.dumps({"label": ["com.docker.stack.namespace=stack0"]}, separators=(",", ":"))
        for number, (what, path) in enumerate(
            {
                "list the services": "/services?status=true",
                "list a stack's services": f"/services?status=true&filters={stack}",
                "list the tasks": "/tasks",
                "list a service's tasks": '/tasks?filters={"service":["stack0_s1"]}',
                "list a stack's tasks": f"/tasks?filters={stack}",
                "inspect a service": "/services/stack0_s1",
                "list the nodes": "/nodes",
                "list the problems": "/shoal/problems",
                "the overview": "/shoal/overview",
                "the metrics": "/internal/metrics",
            }.items()
        ):
            await self._ask("GET", path)
            await self._create(self._spec("counted", f"read{number}", 1))
            await self._leader.wait()
            await self._count(what, self._ask("GET", path), periods=0)

    async def _idle(self) -> None:
        leader, minute = self._leader, 60 * SECOND // HEARTBEAT
        await self._count(IDLE, leader.wait(minute), periods=0)
        core, file = leader.core, Path("/nonexistent/trends")
        recorder = Recorder(
            core.store, core.clock, file, core.leading, core.agents.counters, _no_other_leader
        )
        recording = asyncio.create_task(recorder.run())
        await leader.wait(minute)
        await self._count("a minute of trends", leader.wait(minute), periods=0)
        await cancel_and_wait(recording)


async def _no_other_leader() -> bytes:
    raise AssertionError("this manager leads")


def _exposed(spec: Json, port: int) -> Json:
    """Return the spec with a published port and a host name."""
    labels = spec["Labels"] | {"shoal.http.host": f"p{port}.example.org"}
    return spec | {"Labels": labels, "EndpointSpec": {"Ports": [{"TargetPort": 80, "PublishedPort": port}]}}


def _with_volume(spec: Json) -> Json:
    mount = {"Type": "volume", "Source": spec["Name"] + "-{{.Task.Slot}}", "Target": "/data"}
    spec["TaskTemplate"]["ContainerSpec"]["Mounts"] = [mount]
    return spec


def counts(services: int, nodes: int) -> dict[str, Lines]:
    """Return the lines of each thing in a cluster of this size."""

    async def story(leader: Leader) -> dict[str, Lines]:
        cluster = _Cluster(leader)
        await cluster.fill(services, nodes)
        return await cluster.count_all()

    return lead(story)


def growths(services: int, nodes: int) -> Iterator[Growth]:
    """Compare this size with larger ones. The last shows what grows with services times nodes."""
    small = counts(services, nodes)
    for among, size in {
        "services": (FACTOR * services, nodes),
        "nodes": (services, FACTOR * nodes),
        "services and nodes": (FACTOR * services, FACTOR * nodes),
    }.items():
        for what, lines in counts(*size).items():
            yield Growth(what, among, small[what], lines)


def run(options: Options) -> Bar:
    """Measure."""
    services, nodes = QUICK if options.quick else (SERVICES, NODES)
    bar = Bar(
        f"The leader's lines among {services:,} services and {nodes} nodes, and {FACTOR} times as many",
        f"at most {MORE} times as many, or {FACTOR} times where all of them are told or shown",
        ("what", "lines", "more services", "more nodes", "more of both"),
    )
    rows: dict[str, list[str]] = {}
    compared = list(growths(services, nodes))
    for each in compared:
        rows.setdefault(each.what, [each.what, f"{each.small.total():,}"]).append(f"× {each.ratio:.2f}")
    bar.rows += map(tuple, rows.values())
    grown = [f"{each.what} among more {each.among}" for each in compared if each.ratio > each.allowed]
    bar.check(not grown, "; ".join(grown) or "nothing grows faster than its work")
    return bar


if __name__ == "__main__":
    for growth in growths(int(sys.argv[1]), int(sys.argv[2])):
        print(growth if growth.ratio > growth.allowed else str(growth).partition("\n")[0], flush=True)
