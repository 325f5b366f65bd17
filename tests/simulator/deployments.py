"""A client that deploys a safe stack, and the promise that a deployment ends wholly applied or wholly undone.

Besides the seed's faults, the leader dies when a deployment or one of its steps is written, and so does the
client while it waits for an answer.
"""

import asyncio
import base64
from random import Random
from typing import TYPE_CHECKING, Any, NamedTuple

from cluster.objects import Deployment, DeploymentStep, Node, Secret, Service, StoreObject, Task
from cluster.objects.deployment import DeploymentStatus
from cluster.seams import MILLISECOND
from cluster.spec.payload import payload_bytes
from cluster.states import NodeState, TaskReason, TaskState
from manager.store import View
from tests.simulator.machine import GRACE
from tests.simulator.numbers import LONG_JOBS
from tests.simulator.workload import Client, Unknown

if TYPE_CHECKING:
    from tests.simulator.checks import Checks
    from tests.simulator.machine import Container
    from tests.simulator.world import World

PART, NUMBER = "deployments", 189
STACK = "shop"
PATH = f"/shoal/stacks/{STACK}"
DB, MIGRATE, WEB, WORKER, KEY = (f"{STACK}_{name}" for name in ("db", "migrate", "web", "worker", "key"))
BUSY = 100.0
"""Virtual seconds with faults: enough for several deployments, with an election at many of their steps."""
ENDS_WITHIN = 700.0
"""Without faults, a deployment ends within its longest wait and the way back."""
ENTRY = 3
"""An entry of a batch holds so many objects, so that this stack is stored as a large one is."""
_GOOD = ("steady", "slow", "work", LONG_JOBS)


class Version(NamedTuple):
    """The stack has these images, and this content of its secret."""

    web: str
    worker: str
    key: str


class ReleaseClient(Client):
    """It posts good and bad releases and rollbacks, and cancels some."""

    def __init__(self, world: "World") -> None:
        super().__init__(world, NUMBER)
        self.name = PART
        self.rng = Random(f"{world.seed} {PART}")
        self._promises = world.checks.deployments
        self._key, self._migration = "first", "work:1"

    async def work(self) -> None:
        """Deploy until cancelled."""
        rng = self.rng
        while True:
            listed = await self.read(f"{PATH}/deployments")
            if any(each["Active"] for each in listed["Releases"]) and rng.random() < 0.9:
                await asyncio.sleep(1)  # or else this one comes too early
                continue
            if listed["RollbackTo"] and rng.random() < 0.2:
                release = await self._post(f"{PATH}/rollback", {"ID": self.op()})
            else:
                release = await self._post(f"{PATH}/deployments", self._wanted(may_fail=listed["Exists"]))
            if release and release["RollsBack"] and rng.random() < 0.2:
                await asyncio.sleep(rng.uniform(0, 8))
                await self._ask(f"{PATH}/deployments/{release['Number']}/cancel", None)
            await asyncio.sleep(rng.uniform(0, 2))

    def _wanted(self, *, may_fail: bool) -> dict[str, Any]:
        rng, op, tag = self.rng, self.op(), self.operations
        web, worker = rng.choice(("steady", "steady", "slow")), LONG_JOBS if tag % 4 else "steady"
        if rng.random() < 0.6 or self._migration.startswith("broken"):
            self._migration = f"work:{tag}"
        if rng.random() < 0.4:
            self._key = op
        match rng.choice(("web", "deaf", "worker", "migration")) if may_fail and rng.random() < 0.45 else "":
            case "web":
                web = "broken"
            case "deaf":
                web = "deaf"
            case "worker":
                worker = "broken"
            case "migration":
                self._migration = f"broken:{tag}"
        version = Version(f"{web}:{tag}", f"{worker}:{tag}", self._key)
        self._promises.wanted[op] = version, self._migration
        return {"ID": op, **_stack(version, self._migration)}

    async def _post(self, path: str, body: dict[str, Any]) -> Any:
        """Send a request until it is answered, and return the release; None if it is refused."""
        while True:
            try:
                async with asyncio.timeout(self.rng.uniform(0, 0.05) if self.rng.random() < 0.3 else None):
                    answer = await self._ask(path, body)
            except TimeoutError:
                self.world.story.note(self.name, f"{body['ID']}: the client dies")
                if self.rng.random() < 0.2:
                    return None
                continue
            if answer is not None and answer.status < 500:
                expected = (
                    answer.status in (200, 201, 409) or "may still be running on node" in answer.message
                )
                if not expected and path.endswith("deployments"):
                    self.world.checks.violated(f"{body['ID']} is refused: {answer.message}")
                return answer.json() if answer.status < 300 else None
            await asyncio.sleep(0.5)

    async def _ask(self, path: str, body: Any) -> Any:
        try:
            answer = await self.request("POST", path, body)
        except Unknown:
            return None
        text = answer.message if answer.status >= 400 else ""
        self.world.story.note(self.name, f"POST {path} {(body or {}).get('ID', '')}: {answer.status} {text}")
        return answer


def _stack(version: Version, migration: str) -> dict[str, Any]:
    def service(name: str, image: str, needs: str, restart: str = "any", **more: Any) -> dict[str, Any]:
        file = {"Name": "key", "UID": "0", "GID": "0", "Mode": 0o400}
        container = {"Image": image, "Secrets": [{"SecretName": KEY, "File": file}] * (name != DB)}
        if image.startswith(LONG_JOBS):
            container["StopGracePeriod"] = 3 * GRACE
        template = {
            "ContainerSpec": container,
            "RestartPolicy": {"Condition": restart},
            "Networks": [{"Target": f"{STACK}_default"}],
        }
        return {"Spec": {"Name": name, "TaskTemplate": template, **more}, "DependsOn": needs}

    after = "migrate:service_completed_successfully"
    ports = {"Ports": [{"Protocol": "tcp", "TargetPort": 80, "PublishedPort": 8090}]}
    return {
        "Services": [
            service(DB, "steady:1", ""),
            service(MIGRATE, migration, "db:service_healthy", "none", Mode={"ReplicatedJob": {}}),
            service(WEB, version.web, after, Mode={"Replicated": {"Replicas": 2}}, EndpointSpec=ports),
            service(WORKER, version.worker, after),
        ],
        "Networks": [{"Name": f"{STACK}_default", "Driver": "overlay"}],
        "Secrets": [{"Name": KEY, "Data": base64.b64encode(version.key.encode()).decode()}],
    }


class DeploymentPromises:
    """The stack is compared with what its client asked for, and with what it was before."""

    def __init__(self, checks: "Checks") -> None:
        self._checks, self._world = checks, checks.world
        self._rng = Random(f"{checks.world.seed} deaths of leaders")
        self._deaths = self._rng.choice((0.05, 0.1, 0.3))
        self._dying = False
        self.wanted: dict[str, tuple[Version, str]] = {}
        """The version and the migration's image that each request has asked for."""
        self._numbers: dict[str, int] = {}
        self._released: dict[int, Version] = {}
        self._before: dict[str, object] = {}
        self._harmed = False
        """A fault has hit a task of the stack, or a node, during the last deployment."""
        self._succeeded: tuple[str, str] | None = None
        """The last run of the migration has succeeded, with this image and secret."""
        self._keys: dict[str, str] = {}

    def committed(self, old: StoreObject | None, new: StoreObject | None, view: View) -> None:
        """Note a write of an object."""
        if PART not in self._world.parts:
            return
        if isinstance(new, Deployment):
            self._changed(old if isinstance(old, Deployment) else None, new, view)
        elif isinstance(new, Secret) and new.spec.name == KEY:
            self._keys[new.id] = payload_bytes(new.spec.data).decode()
        elif isinstance(new, Task) and new.service_name in (DB, MIGRATE, WEB, WORKER):
            self._harmed |= _is_harmed(new)
            if isinstance(old, Task) and old.running and new.desired_state.stops:
                self._check_serving(new, view)
        elif isinstance(old, Node) and not (isinstance(new, Node) and _takes_tasks(new)):
            self._harmed = True
        if isinstance(new, Deployment | DeploymentStep) and not self._dying and view.active_deployments():
            self._dying = True
            self._world.later(self._rng.choice((0, 0, 5, 50)) * MILLISECOND, self._kill_leader)

    def _kill_leader(self) -> None:
        world, self._dying = self._world, False
        if (leader := world.leader()) and not world.healing and self._rng.random() < self._deaths:
            world.fault(f"kill -9 of the leader {leader.name} amid a deployment")
            leader.end_manager("kill -9")

    def _changed(self, old: Deployment | None, new: Deployment, view: View) -> None:
        name, violated = f"release {new.number}", self._checks.violated
        self._world.story.note(PART, f"{name} ({new.request}) is {new.status}: {new.message}")
        if sum(each.status.active for each in view.all(Deployment)) > 1:
            violated(f"{name} is active beside another")
        if self._numbers.setdefault(new.request, new.number) != new.number:
            violated(f"{new.request} has started {name} and release {self._numbers[new.request]}")
        if old is None:
            self._before = self._state(view)
            self._harmed = not all(map(_takes_tasks, view.all(Node)))
        elif not old.status.active and new.status.active:
            violated(f"{name} was {old.status}, and is {new.status}")
        elif old.status.active and not new.status.active and (wrong := self._wrong_end(old, new, view)):
            violated(f"{name} is {new.status}, and {wrong}")

    def _wrong_end(self, old: Deployment, new: Deployment, view: View) -> str:
        version, migration = (self._released[new.restores], "") if new.restores else self.wanted[new.request]
        good = all(each.startswith(_GOOD) for each in (version.web, version.worker, migration or "work"))
        if new.status is DeploymentStatus.DEPLOYED:
            self._released[new.number] = version
            return self._unapplied(view, version, migration)
        if not new.message:
            return "does not say why"
        if good and not (self._harmed or new.cancelled_by or old.status is DeploymentStatus.STORING):
            return f"nothing was wrong with it: {new.message}"
        state = self._state(view)
        left = [name for name in state if state[name] != self._before[name] and not new.first]
        return f"{', '.join(left)} is not as it was" if left else ""

    def _state(self, view: View) -> dict[str, object]:
        """Return all that a rollback puts back."""
        services = {name: view.by_name(Service, name) for name in (DB, WEB, WORKER)}
        key = view.by_name(Secret, KEY)
        return {KEY: key and key.spec.data, **{name: each and each.spec for name, each in services.items()}}

    def _unapplied(self, view: View, version: Version, migration: str) -> str:
        if migration and self._succeeded != (migration, version.key):
            return "its migration has not succeeded"
        for name, image, count in ((WEB, version.web, 2), (WORKER, version.worker, 1)):
            service = view.by_name(Service, name)
            tasks = view.tasks_of_service(service.id) if service else ()
            runs = [self._version(task) for task in tasks if task.running]
            # A task may be stopped in the entry before the verdict's.
            if set(runs) - {(image, version.key)} or (len(runs) < count and not self._harmed):
                return f"{name} runs {runs}"
        return ""

    def _version(self, task: Task) -> tuple[str, str]:
        return task.spec.image, self._keys[task.spec.container_spec.secrets[0].secret_id]

    def _check_serving(self, task: Task, view: View) -> None:
        """The managers stop a task of the site only when another runs in its place."""
        others = (each for each in view.tasks_of_service(task.service_id) if each.slot == task.slot)
        if task.service_name == WEB and not self._harmed and not any(each.running for each in others):
            self._checks.violated(f"{task.name} is stopped, and nothing runs in its place")

    def started(self, container: "Container") -> None:
        """A container runs."""
        if container.task.service_name == MIGRATE:
            if self._succeeded == self._version(container.task):
                self._checks.violated(f"the migration {self._succeeded} has succeeded, and runs again")
            self._succeeded = None

    def ended(self, container: "Container") -> None:
        """A container has ended."""
        if container.task.service_name == MIGRATE and not container.exit_code and not container.stopping:
            self._succeeded = self._version(container.task)


def _takes_tasks(node: Node) -> bool:
    return node.status.state is not NodeState.DOWN and node.spec.availability == "active"


def _is_harmed(task: Task) -> bool:
    """Return whether a fault has ended a task. A reboot is no excuse if the task is simply replaced."""
    replaced = task.status.reason == TaskReason.LOST and task.service_name != MIGRATE
    failed = task.status.state in (TaskState.FAILED, TaskState.REJECTED)
    return failed and task.spec.image.startswith(_GOOD) and not replaced


def unended(view: View) -> str:
    """Return which deployment has yet to end, or ""."""
    active = (each for each in view.all(Deployment) if each.status.active)
    return next((f"release {each.number} is {each.status}" for each in active), "")
