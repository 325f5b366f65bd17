"""A client with a job that runs every minute, and the promise that each time has one run.

Its choices are its own, so that what the other clients choose is the same with and without it.
"""

import asyncio
from random import Random
from typing import TYPE_CHECKING, Any

from cluster.extensions.cron import LABEL, MISSED, MISSED_LABEL, OVERLAP_LABEL, OVERLAPS, schedule
from cluster.objects import Service
from cluster.seams import SECOND
from cluster.system.wall_clock import is_future
from manager.orchestrator.snapshot import iteration
from manager.store import View
from tests.simulator.workload import Client

if TYPE_CHECKING:
    from tests.simulator.checks import Checks
    from tests.simulator.world import World

NUMBER = 193
BEGINS_WITHIN = 3 * SECOND
ENDS_WITHIN = 15 * SECOND


class PeriodicClient(Client):
    """Works through the same API as everybody."""

    def __init__(self, world: "World") -> None:
        super().__init__(world, NUMBER)
        self.name = "periodic"
        self.rng = Random(f"{world.seed} periodic")
        self.works = "periodic" in world.parts
        self.job = ""

    async def work(self) -> None:
        """Random operations until cancelled; in some seeds only, so that many seeds stay cheap."""
        while self.works:
            await asyncio.sleep(self.rng.expovariate(self.world.pace / 3))
            if not self.job:
                await self._create()
            else:
                await self._change(self._run_now if self.rng.random() < 0.5 else self._renew)

    async def _create(self) -> None:
        op = self.op()
        name = f"c-{op}"
        labels = {"op": op, LABEL: "* * * * *"}
        labels |= {OVERLAP_LABEL: self.rng.choice(OVERLAPS), MISSED_LABEL: self.rng.choice(MISSED)}
        template = {"ContainerSpec": {"Image": "work:1"}, "RestartPolicy": {"Condition": "any"}}
        mode = {"ReplicatedJob": {"MaxConcurrent": 2, "TotalCompletions": self.rng.randrange(1, 3)}}
        spec = {"Name": name, "Labels": labels, "TaskTemplate": template, "Mode": mode}
        await self.write("POST", "/services/create", spec, op)
        if await self.read(f"/services/{name}") is not None:
            self.job = name

    async def _change(self, change: Any) -> None:
        service = await self.read(f"/services/{self.job}")
        if service is None:
            return
        spec, op = service["Spec"], self.op()
        spec["Labels"]["op"] = op
        change(spec["TaskTemplate"])
        path = f"/services/{service['ID']}/update?version={service['Version']['Index']}"
        await self.write("POST", path, spec, op)

    def _run_now(self, template: dict[str, Any]) -> None:
        template["ForceUpdate"] = template.get("ForceUpdate", 0) + 1

    def _renew(self, template: dict[str, Any]) -> None:
        container = template["ContainerSpec"]
        container["Image"] = f"work:{int(container['Image'].partition(':')[2]) % 5 + 1}"


class SchedulePromises:
    """No time of a schedule has two runs, whoever leads. Only a clock that goes back by more than a minute
    passes times anew."""

    def __init__(self, checks: "Checks") -> None:
        self._checks = checks
        self._served: dict[str, set[int]] = {}

    def written(self, old: Service | None, new: Service) -> None:
        """A run is one by schedule if nothing else of the service changed with it."""
        times = schedule(new.spec.labels)
        if old is None or times is None or new.job_status is None or iteration(old) == iteration(new):
            return
        due, served = times.latest(new.job_status.last_execution), self._served.setdefault(new.id, set())
        if old.job_status and is_future(old.job_status.last_execution, new.job_status.last_execution):
            served -= {each for each in served if each >= due}
        if old.spec != new.spec:
            return
        if due in served:
            self._checks.violated(f"job {new.spec.name} runs twice for one time of its schedule")
        served.add(due)


def scheduled(view: View) -> bool:
    """Whether any job runs by itself: then there is always something to do."""
    return any(schedule(service.spec.labels) is not None for service in view.all(Service))


def missed(service: Service, now: int) -> str:
    """Whether a job has not begun though its time has come. `now` by the leader's clock."""
    times, status = schedule(service.spec.labels), service.job_status
    if times is None or status is None:
        return ""
    if is_future(max(status.last_execution, service.updated_at), now):
        return f"job {service.spec.name} has not run since the clock went back"
    due = times.latest(now - BEGINS_WITHIN)
    if due > max(status.last_execution, service.updated_at):
        return f"job {service.spec.name} did not run at its time"
    return ""


def under_way(service: Service, now: int) -> bool:
    """Whether a run has begun lately, or none ever did."""
    status = service.job_status
    last = status.last_execution if status is not None else 0
    return schedule(service.spec.labels) is not None and (not last or now - last < ENDS_WITHIN)
