"""HTTP by host name: a client with a site, an authority that gives certificates, and the promises about
routes, keys, and versions that answer with errors."""

import asyncio
from random import Random
from typing import TYPE_CHECKING, Any

from cluster.extensions.canary import AFTER, CANARY, DEADLINE, ERRORS
from cluster.extensions.http import ACME, HOST, PORT, TLS, acme_secret, http_route
from cluster.objects import AcmeAccount, Secret, Service, Task
from cluster.objects.acme import AcmeOrder
from cluster.protocol.usage import RequestUsage, Trial, TrialUsage
from cluster.seams import SECOND
from cluster.spec.payload import payload_bytes
from cluster.states import TaskState, UpdateState
from manager.acme.errors import Unanswered
from manager.store import View
from tests.simulator.clock import EPOCH
from tests.simulator.numbers import CALM
from tests.simulator.workload import OwnService

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from tests.simulator.machine import Machine
    from tests.simulator.world import World

ERRING = "erring"
"""The image whose containers run well, and answer with errors."""
REQUESTS = 20
"""A second, at each node that takes them."""
TRIED_FOR = 20
"""Seconds that canaries run alone."""
SHORT, LONG = 20 * SECOND, 60 * 86400 * SECOND
"""Until a certificate is renewed: one that is given while things go wrong, and another."""


class SiteOwner(OwnService):
    """Releases good versions and bad ones."""

    part, number = "http", 196

    def spec(self) -> dict[str, Any]:
        labels = {HOST: f"{self.service}.example.org", PORT: "80", TLS: ACME}
        labels |= {CANARY: "1", AFTER: f"{TRIED_FOR}s", ERRORS: "5%", DEADLINE: "45s"}
        return {
            "Labels": labels,
            "TaskTemplate": {"ContainerSpec": {"Image": "steady:1"}},
            "Mode": {"Replicated": {"Replicas": self.rng.randrange(2, 4)}},
            "UpdateConfig": {"Parallelism": 0, "Order": "start-first", "FailureAction": "rollback"},
        }

    async def act(self) -> None:
        service = await self.read(f"/services/{self.service}")
        state = (service or {}).get("UpdateStatus", {}).get("State")
        if state not in ("updating", "rollback_started") or self.rng.random() < 0.1:
            await self.new_version(self.rng.choice(("steady", ERRING)))


class Authority:
    """Implements the controller's Authority. A certificate is its host name and the time to renew it."""

    dns = None

    def __init__(self, world: "World") -> None:
        self._world = world
        self._rng = Random(f"{world.seed} authority")
        self.directory = "https://authority.example" if "http" in world.parts else ""

    async def _reach(self) -> None:
        await asyncio.sleep(self._rng.random())
        if not self._world.healing and self._rng.random() < 0.15:
            raise Unanswered("its server does not answer")

    async def register(self) -> AcmeAccount:
        await self._reach()
        return AcmeAccount(directory=self.directory, thumbprint=f"{self._rng.getrandbits(32):x}")

    def within(self, ingress: object) -> "Authority":
        return self

    async def addresses(self, host: str) -> None:
        return None

    async def renewal_info(self, certificate: bytes) -> None:
        return None

    async def order(self, account: AcmeAccount, host: str, replaces: bytes) -> AcmeOrder:
        return AcmeOrder(url=host)

    async def complete(self, account: AcmeAccount, host: str, order: AcmeOrder, *, dns: object) -> str:
        await self._reach()
        world = self._world
        for node in world.nodes:
            door = node.machine.door
            answers = door.account == account.thumbprint and host in door.hosts()
            if door.http and not answers and world.calm_for() >= CALM and not node.gone:
                world.checks.violated(f"the authority checks {host}, and {node.name} can't answer for it")
        leader = world.leader()
        now = leader.clock.now() if leader is not None else EPOCH
        return f"{host} {now + (LONG if world.healing else SHORT)}"


def renewal(secret: Secret) -> int:
    """Stands in for manager.acme.decide.renewal."""
    return int(payload_bytes(secret.spec.data).split()[1])


def renewing(view: View) -> bool:
    """Whether a certificate that is good for a short time only is left."""
    secrets = (each for each in view.all(Secret) if each.spec.name.startswith(f"{ACME}."))
    return any(renewal(each) < EPOCH + LONG // 2 for each in secrets)


class Door:
    """A machine's proxy. The first node has one for HTTP, the second and fourth for HTTPS, too."""

    def __init__(self, machine: "Machine", number: int) -> None:
        self._machine = machine
        self.https = "http" in machine.world.parts and number in (2, 4)
        self.http = "http" in machine.world.parts and number in (1, 2, 4)
        self.account = ""
        self.certificates: Sequence[str] = ()
        self._counts: dict[str, RequestUsage] = {}
        self._trials: Mapping[str, Trial] = {}
        self._on_trial: dict[str, tuple[float, float]] = {}
        """The requests that tasks on trial had, and those that failed."""
        self._counted = machine.loop.now

    def certify(self, certificates: "Mapping[str, str]", account: str) -> None:
        """What the agent is told."""
        self.certificates, self.account = list(certificates.values()), account

    def hosts(self) -> set[str]:
        """The names that it takes requests for."""
        services = self._machine.records.services.values()
        return {host for each in services for route in each.http_routes for host in route.hosts}

    def serving(self, service_id: str) -> set[str]:
        """The tasks that it leads a service's requests to."""
        endpoints = self._machine.records.endpoints.values()
        return {each.task_id for each in endpoints if each.service_id == service_id and each.serving}

    def count(self) -> dict[str, RequestUsage]:
        """The requests until now. Call it before the node's records change."""
        machine, promises = self._machine, self._machine.world.checks.releases
        if not self.http:
            return {}
        now, before = machine.loop.now, self._counted
        new, self._counted = now * REQUESTS // SECOND - before * REQUESTS // SECOND, now
        for record in machine.records.services.values():
            if record.http_routes and (tasks := self.serving(record.service_id)):
                old = self._counts.get(record.service_id, RequestUsage())
                failed = new * len(tasks & promises.erring) // len(tasks)
                self._counts[record.service_id] = RequestUsage(old.requests + new, old.failed + failed)
                tried = tasks.intersection(self._trials.get(record.service_id, Trial()).tasks)
                had, bad = self._on_trial.get(record.service_id, (0.0, 0.0))
                each = new / len(tasks)
                self._on_trial[record.service_id] = (
                    had + each * len(tried),
                    bad + each * len(tried & promises.erring),
                )
        return dict(self._counts)

    def count_trials(self, trials: "Mapping[str, Trial]") -> dict[str, TrialUsage]:
        """The requests of tasks on trial until the last `count`; from now on these tasks are on trial."""
        self._trials = trials
        return {
            id: TrialUsage(trials[id].id, int(had), int(bad))
            for id, (had, bad) in self._on_trial.items()
            if id in trials
        }

    def lose_power(self) -> None:
        """It counts from the beginning."""
        self._counts, self._trials, self._on_trial = {}, {}, {}


class ReleasePromises:
    """What must hold of the verdicts on versions."""

    def __init__(self, world: "World") -> None:
        self._world = world
        self.erring: set[str] = set()
        """The tasks that answer with errors."""
        self._begun: dict[str, int] = {}

    def committed(self, old: object, new: object) -> None:
        """A version is blamed only for its own requests; a bad one is not let through."""
        if isinstance(new, Task) and _errs(new.spec):
            self.erring.add(new.id)
        if not isinstance(old, Service) or not isinstance(new, Service) or http_route(new.spec) is None:
            return
        world, was, status = self._world, old.update_status, new.update_status
        if old.spec.task_template != new.spec.task_template:
            self._begun[new.id] = world.loop.now
        if status is None or was is None or was.state is not UpdateState.UPDATING:
            return
        begun = self._begun[new.id]
        if status.failing and not was.failing and not _errs(new.spec.task_template):
            world.checks.violated(f"{new.spec.name}: {status.failing}, and its new version has no errors")
        calm = world.calm_for() > world.loop.now - begun + CALM
        tried = world.loop.now - begun >= TRIED_FOR * SECOND
        if status.state is UpdateState.COMPLETED and _errs(new.spec.task_template) and calm and tried:
            world.checks.violated(f"{new.spec.name} answers with errors, and its update is completed")


def _errs(spec: Any) -> bool:
    return spec.container_spec is not None and spec.container_spec.image.startswith(ERRING)


def unrouted(world: "World", view: View) -> str:
    """A node that does not lead a site's requests to its tasks, or lacks its certificate; empty if none."""
    for service in view.all(Service):
        if (route := http_route(service.spec)) is None:
            continue
        secret = view.by_name(Secret, acme_secret(route.hosts[0]))
        if secret is None:
            return f"there is no certificate for {route.hosts[0]}"
        tasks = {
            task.id for task in view.tasks_of_service(service.id) if task.status.state is TaskState.RUNNING
        }
        for node in world.nodes:
            door = node.machine.door
            if door.http and (route.hosts[0] not in door.hosts() or door.serving(service.id) != tasks):
                return f"{node.name} leads {service.spec.name} to {door.serving(service.id)}, not to {tasks}"
            if door.https and payload_bytes(secret.spec.data).decode() not in door.certificates:
                return f"{node.name} lacks the certificate for {route.hosts[0]}"
    return ""
