"""Labels that a version stored which did not check them: what means nothing is off, and ends no leader."""

import asyncio
from contextlib import suppress

import pytest
from msgspec.structs import replace

from cluster.extensions import autoscaling as scale
from cluster.extensions.canary import Release, release
from cluster.extensions.cron import schedule
from cluster.extensions.http import HTTP
from cluster.extensions.min_running import min_running
from cluster.extensions.priority import priority
from cluster.extensions.readiness import NAMES as READY_NAMES
from cluster.objects import Endpoint, Service
from cluster.rbac import CALLER, Caller, UserRole
from cluster.seams import SECOND
from cluster.spec import ContainerSpec, ReplicatedJobMode, ReplicatedMode, ServiceMode, ServiceSpec, TaskSpec
from cluster.states import TaskState
from manager.acme.decide import hosts_of
from manager.dispatcher.records import service_records
from tests.fakes.world import World
from tests.unit.api.manager import Api
from tests.unit.autoscaler.cluster import Cluster
from tests.unit.controller.leader import leading
from tests.unit.scheduler.cluster_of import node

NONSENSE = ("nightly", "", "-1", "1.2", "²", "\x1c5", "9999", "150%", "9" * 5000 + "s", "[" * 5000, "../x\0")
OPTIONS = ("privileged", "ipc", "pid", "cgroupns", "shm-size", "device", "gpus", "post-start", "pre-stop")
FAMILIES: dict[str, tuple[dict[str, str], tuple[str, ...]]] = {
    "schedule": ({"shoal.schedule": "@daily"}, ("", ".timezone", ".overlap", ".missed")),
    "scale": (
        {scale.MAX: "5", scale.CPU: "70%"},
        tuple(label.removeprefix("shoal.scale") for label in scale.AUTOSCALING.labels),
    ),
    "release": ({"shoal.release.canary": "100%"}, (".canary", ".after", ".deadline", ".errors")),
    "http": (
        {"shoal.http.host": "a.example", "shoal.http.port": "80"},
        tuple(label.removeprefix("shoal.http") for label in HTTP.labels),
    ),
    "ready": ({"shoal.ready.cmd": "true"}, tuple(f".{name}" for name in READY_NAMES)),
    "container": ({}, tuple(f".{name}" for name in OPTIONS)),
    "failover": ({}, (".after",)),
    "publish": ({}, ("", ".80", ".policy", ".proxy-protocol")),
    **dict.fromkeys(("priority", "min-running", "rebalance", "move", "depends-on", "shared"), ({}, ("",))),
}
"""For each family of labels: those that switch it on, and the ends of its keys."""
MODES = (
    ServiceMode(replicated=ReplicatedMode(replicas=2)),
    ServiceMode(replicated_job=ReplicatedJobMode(max_concurrent=1)),
)


def nonsense(family: str) -> list[dict[str, str]]:
    """Each label of the family with each value, alone and beside those that switch the family on."""
    on, ends = FAMILIES[family]
    alone = [{f"shoal.{family}{end}": value} for end in (*ends, ".unknown") for value in NONSENSE]
    return [*alone, *(on | labels for labels in alone if on)]


def spec(labels: dict[str, str], mode: ServiceMode = MODES[0], image: str = "v1") -> ServiceSpec:
    template = TaskSpec(container_spec=ContainerSpec(image=image))
    return ServiceSpec(name="web", labels=labels, mode=mode, task_template=template)


@pytest.mark.parametrize("family", FAMILIES)
def test_tasks_are_made_updated_and_told_of(family: str) -> None:
    for labels in nonsense(family):
        for mode in MODES:
            world = World()
            world.node("a")
            for image in ("v1", "v2"):
                service = world.service(spec(labels, mode, image))
                world.work()
            service_records(world.view, replace(service, endpoint=Endpoint()))
            hosts_of(service)
            assert world.tasks() or schedule(labels) is not None, labels


async def test_the_autoscaler_goes_on() -> None:
    cluster = Cluster()
    for number, labels in enumerate([*nonsense("scale"), {scale.MAX: "5", scale.PROMETHEUS: "up"}]):
        service = Service(id=str(number), spec=replace(spec(labels), name=f"s{number}"))
        await cluster.store.update(lambda tx, service=service: tx.create(service))  # type: ignore[misc]
    await cluster.service(1, max="5", cpu="70%")
    running = asyncio.create_task(cluster.scaler.run())
    try:
        await cluster.clock.advance(20 * SECOND)
        assert not running.done()
        assert "web" in cluster.scaler.reasons
    finally:
        running.cancel()
        with suppress(asyncio.CancelledError):
            await running


@pytest.mark.parametrize("family", FAMILIES)
async def test_the_api_explains_the_service(api: Api, family: str) -> None:
    mode = MODES[family == "schedule"]
    services = [
        Service(id=f"s{number}", spec=replace(spec(labels, mode), name=f"s{number}"))
        for number, labels in enumerate(nonsense(family))
    ]
    for service in services:  # one at a time, because each answer looks for the problems of all services
        await api.put(service)
        await api.ok("GET", f"/shoal/services/{service.id}/explain")
        await api.manager.store.update(lambda tx, id=service.id: tx.delete(Service, id))
    for service in services:
        await api.put(service)
    await api.ok("GET", "/shoal/services/s0/explain")
    await api.ok("GET", "/shoal/overview")
    await api.ok("GET", "/services?status=1")


def test_what_means_nothing_is_off() -> None:
    assert schedule({"shoal.schedule": "nightly"}) is None
    assert schedule({"shoal.schedule": "@daily", "shoal.schedule.timezone": "Mars/Base"}) is None
    assert scale.scaling(spec({scale.MAX: "5"})) is None
    assert scale.scaling(spec({scale.MAX: "5", scale.MEMORY: "50%"})) is None, "of no limit"
    said = {"canary": "150%", "after": "v2", "deadline": "friday", "errors": "5"}
    assert release({f"shoal.release.{key}": value for key, value in said.items()}) == Release()
    assert priority({"shoal.priority": "9999"}) == min_running({"shoal.min-running": "150%"}, 4) == 0


@pytest.mark.parametrize(
    "key",
    [
        *("priority", "min-running", "rebalance", "move", "schedule", "scale.max", "release.version"),
        *("release.after", "ready.since", "container.owner", "http.path", "depends-on", "failover.after"),
    ],
)
async def test_an_update_is_not_refused_for_labels_that_it_leaves_alone(api: Api, key: str) -> None:
    await api.put(Service(id="web", spec=spec({f"shoal.{key}": "a:b"})))
    found = await api.ok("GET", "/services/web")
    path = f"/services/web/update?version={found['Version']['Index']}"
    for labels in ({f"shoal.{key}": "a:c"}, {f"shoal.{key}": "a:b", "shoal.ready.retries": "many"}):
        assert (await api("POST", path, {**found["Spec"], "Labels": labels}))[0] == 400
    scaled = {**found["Spec"], "Mode": {"Replicated": {"Replicas": 5}}}
    await api.ok("POST", path, scaled, **{CALLER: Caller("ann", UserRole.DEPLOYER).header()})


async def test_a_label_that_means_nothing_hides_no_power(api: Api) -> None:
    labels = {"shoal.container.owner": "ann", "shoal.container.privileged": "true"}
    await api.put(Service(id="web", spec=spec(labels)))
    found = await api.ok("GET", "/services/web")
    found["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"] = "v2"
    path = f"/services/web/update?version={found['Version']['Index']}"
    status, said = await api(
        "POST", path, found["Spec"], **{CALLER: Caller("ann", UserRole.DEPLOYER).header()}
    )
    assert status == 403
    assert "privileged mode" in said["message"]


async def test_a_leader_runs_services_with_nonsense_in_every_family_and_the_others() -> None:
    one = ServiceMode(replicated=ReplicatedMode(replicas=1))
    keys = [f"shoal.{family}{end}" for family, (_, ends) in FAMILIES.items() for end in ends]
    stored = {key: {key: "[no:such \0"} for key in keys} | {"no measure": {scale.MAX: "5"}, "plain": {}}
    stored["shoal.ready.cmd"] = {"shoal.ready.cmd": ""}  # any other text is a command
    services = [
        Service(id=id, spec=replace(spec(labels, MODES[1] if "schedule" in id else one), name=id))
        for id, labels in stored.items()
    ]
    async with leading(node("n1"), *services) as leader:
        await leader.after(2)
        assert not leader.board.failures
        assert [id for id in stored if leader.states(id) != [TaskState.ASSIGNED]] == []
