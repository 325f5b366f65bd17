"""A published port that has answered goes on answering, and no address is dead in silence."""

import pytest
from msgspec.structs import replace

from cluster.objects import Task
from cluster.objects.service import Served
from cluster.values.stack_label import EXPOSE
from manager.dispatcher.dataplane import DataplaneIndex
from manager.store import Event
from tests.unit.deployments.following import problems
from tests.unit.deployments.live import PATH, Json, Live, remove, service
from tests.unit.deployments.shop import preview


def web(
    image: str = "v1", target: int = 80, *others: int, name: str = "web", replicas: int | None = None
) -> Json:
    ports = [{"TargetPort": each, "PublishedPort": 8080 + at} for at, each in enumerate((target, *others))]
    return service(name, image, replicas=replicas, Spec={"EndpointSpec": {"Ports": ports}})


def always_answering(live: Live) -> None:
    """Check at each tick that the nodes' records lead port 8080 only to tasks that listen there."""
    seen = live.view
    index = DataplaneIndex(seen)

    def check() -> None:
        nonlocal seen
        view, id = live.view, live.service("web").id
        objects = [(seen.get(type(each), each.id), each) for each in (live.service("web"), *view.all(Task))]
        gone = [(each, None) for each in seen.all(Task) if view.get(Task, each.id) is None]
        index.apply(view, [Event(old, new) for old, new in (*objects, *gone) if old != new])
        seen = view
        assert index.networks == DataplaneIndex(view).networks
        (ingress,) = (index.networks[each] for each in index.ingress)
        target = ingress.services[id].ports[0].target
        backends = [each for each in ingress.endpoints.values() if each.serving and not each.without]
        assert backends
        assert all(target in view.get(Task, each.task_id).status.listening for each in backends)

    live.each_tick = check


async def warnings(live: Live) -> list[str]:
    return list((await live.api.ok("GET", "/shoal/stacks/shop/addresses"))["Warnings"])


@pytest.mark.parametrize("image", ["v1", "v2"])
async def test_a_wrong_target_is_rolled_back_and_never_gets_a_request(live: Live, image: str) -> None:
    await live.deploy(web())
    always_answering(live)
    release = await live.deploy(web(image, 82))
    assert release["Status"] == "rolled-back"
    assert "nothing listens on port 82" in release["Message"]


@pytest.mark.parametrize("replicas", [1, 5])
async def test_each_task_gets_requests_at_its_own_target_there_and_back(live: Live, replicas: int) -> None:
    await live.deploy(web("slow", replicas=replicas))
    await live.run(30)
    always_answering(live)
    assert (await live.deploy(web("slow-on81", 81, replicas=replicas)))["Status"] == "deployed"
    assert (await live.roll_back())["Status"] == "deployed"
    assert live.images() == {"web": {"slow"}}


async def test_a_failure_of_another_service_takes_the_target_back_without_a_gap(live: Live) -> None:
    await live.deploy(web(), service("worker"))
    await live.deploy(web("v2"), service("worker"))
    always_answering(live)
    release = await live.deploy(
        web("on81", 81), service("worker", "deaf", Spec={"Labels": {"shoal.ready.ports": "80"}})
    )
    await live.run(5)
    assert (release["Status"], live.images()["web"]) == ("rolled-back", {"v2"})


async def test_a_route_to_a_wrong_port_is_rolled_back(live: Live) -> None:
    def routed(port: str) -> Json:
        return service("web", Spec={"Labels": {"shoal.http.host": "shop.test", "shoal.http.port": port}})

    await live.deploy(routed("80"))
    assert (await live.deploy(routed("82")))["Status"] == "rolled-back"


@pytest.mark.parametrize("exists", [False, True])
async def test_a_port_that_moves_to_another_service_must_answer_there(live: Live, exists: bool) -> None:
    await live.deploy(web(), *[service("app", "deaf", port=9000)] * exists)
    wanted = service("web"), web("deaf", name="app")
    assert "8080/tcp will be unavailable" in "".join((await preview(live, *wanted))["Lines"])
    assert (await live.deploy(*wanted))["Status"] == "rolled-back"
    assert [port.published_port for port in live.service("web").spec.ports] == [8080]


async def test_a_bad_rename_goes_back_at_its_first_crash_and_the_old_service_stays(live: Live) -> None:
    await live.deploy(web())
    lines = (await preview(live, web("crash", name="app"), Prune=True))["Lines"]
    assert "8080/tcp will be unavailable" in lines[0]
    release = await live.post(web("crash", name="app"), Prune=True)
    while not (task := (await live.api.ok("GET", f"{PATH}/2"))["Steps"][-1].get("Task")):
        await live.run(0)
    await live.run(1)  # a client looks so often, and then reads the log
    assert live.view.get(Task, task) is not None
    release = await live.ended(release)
    await live.run(10)
    assert (release["Status"], release["Serving"][0]["Running"]) == ("rolled-back", 1)
    assert (live.starts["app", "crash"], live.starts["web", "v1"]) == (1, 2)


async def test_a_first_release_on_loopback_fails(live: Live) -> None:
    for _ in range(2):
        release = await live.ended(await live.post(web("local")), seconds=90)
        assert (release["Status"], release["Serving"][0]["Running"]) == ("failed", 0)
        assert "port 80 listens only on 127.0.0.1" in release["Message"]
    assert (await live.deploy(web()))["Status"] == "deployed"


@pytest.mark.parametrize(
    ("wanted", "defaults", "warning"),
    [
        (web(), "safe", ""),
        (web("local"), "plain", "port 80 listens only on loopback (127.0.0.1), not on 0.0.0.0"),
        (web("deaf"), "safe", "nothing listens on port 80 of its tasks so far"),
        (web("v1", 80, 5678, 5679), "safe", "nothing listens on port 5678, 5679 of its tasks so far"),
        (web(replicas=0), "safe", "it has 0 replicas"),
    ],
)
async def test_a_dead_address_has_a_warning(live: Live, wanted: Json, defaults: str, warning: str) -> None:
    assert (await live.deploy(wanted, Defaults=defaults))["Status"] == "deployed"
    told = await warnings(live)
    assert [each.startswith(f"service shop_web: {warning}") for each in told] == [True] * bool(warning)


async def test_a_further_port_replaces_no_task_and_is_not_vouched_for(live: Live) -> None:
    await live.deploy(web())
    await live.deploy(web("v1", 80, 90))
    assert live.starts["web", "v1"] == 1
    assert "not known whether port 90 is open" in (await warnings(live))[0]


@pytest.mark.parametrize(
    ("image", "status"),
    [("slow", "deployed"), ("on81", "deployed"), ("deaf", "rolled-back"), ("local", "rolled-back")],
)
async def test_an_inner_port_must_go_on_listening_or_move(live: Live, image: str, status: str) -> None:
    await live.deploy(service("app"))
    assert (await live.deploy(service("app", image)))["Status"] == status
    assert all(task.status.listening for task in live.view.all(Task) if task.running)


def behind_proxy(app: str, proxy: str) -> list[Json]:
    route = {"shoal.http.host": "shop.test", "shoal.http.port": "80", "shoal.depends-on": "app"}
    return [service("app", app), service("proxy", proxy, Spec={"Labels": route})]


@pytest.mark.parametrize(("proxy", "status"), [("v2", "deployed"), ("crash", "rolled-back")])
async def test_a_proxy_follows_a_moved_port_and_the_move_is_told(live: Live, proxy: str, status: str) -> None:
    await live.deploy(*behind_proxy("v1", "v1"))
    release = await live.post(*behind_proxy("on81", proxy))
    await live.run(15)
    assert not live.starts["proxy", proxy]
    release = await live.ended(release)
    assert release["Status"] == status
    assert release["Message"].count("shop_app: the new version does not listen on port 80") == 1


async def test_an_unchanged_published_dependent_protects_a_port(live: Live) -> None:
    def proxy(image: str) -> Json:
        return service("proxy", image, port=8080, Spec={"Labels": {"shoal.depends-on": "app"}})

    await live.deploy(service("app"), proxy("v1"))
    assert (await live.deploy(service("app", "on81"), proxy("v1")))["Status"] == "rolled-back"
    assert live.starts["app", "v1"] == 1
    assert (await live.deploy(service("app", "on81"), proxy("v2")))["Status"] == "deployed"


async def test_a_mapping_that_replaces_another_must_answer_and_needs_no_warning(live: Live) -> None:
    moved = {"EndpointSpec": {"Ports": [{"TargetPort": 81, "PublishedPort": 9090}]}}
    await live.deploy(web())
    assert (await live.deploy(service("web", Spec=moved)))["Status"] == "rolled-back"
    release = await live.deploy(service("web", "on81", Spec=moved))
    assert (release["Status"], release.get("Message", "")) == ("deployed", "")
    assert (await live.post(service("web", "on81", Spec=moved)))["Unchanged"]


@pytest.mark.parametrize(
    ("labels", "unchecked"),
    [
        ({}, ["shop_web"]),
        ({"shoal.ready.http": "80"}, None),
        ({"shoal.http.host": "shop.test", "shoal.http.port": "80"}, None),
    ],
)
async def test_unchecked_answers_are_named(live: Live, labels: Json, unchecked: list[str] | None) -> None:
    await live.deploy(service("web", port=8080, Spec={"Labels": labels}), service("worker"))
    assert (await live.api.ok("GET", "/shoal/stacks/shop/addresses")).get("Unchecked") == unchecked


async def test_a_task_that_is_not_ready_is_explained_by_its_obstacle_alone(live: Live) -> None:
    await live.post(web("local"))
    await live.run(5)
    explanation = str(await live.api.ok("GET", "/shoal/services/shop_web/explain"))
    assert "it is not ready: port 80" in explanation
    assert "its container is starting" not in explanation


async def test_the_served_ports_outlast_the_last_task(live: Live) -> None:
    await live.deploy(service("app"))
    await live.deploy(service("app", replicas=0))
    await live.run(5)
    assert not list(live.view.all(Task))
    await live.deploy(service("app", replicas=1))
    assert [task.expectation.served.ports for task in live.view.all(Task) if task.running] == [(80,)]


async def test_a_stopped_service_must_listen_again_on_a_new_image(live: Live) -> None:
    await live.deploy(service("app"))
    await live.deploy(service("app", replicas=0))
    await live.run(5)
    await live.deploy(service("app", "deaf", replicas=0))
    await live.post(service("app", "deaf", replicas=1))
    await live.run(70)
    assert live.starts["app", "deaf"]
    assert not any(task.running for task in live.view.all(Task))


async def test_an_expose_that_was_not_stored_makes_no_release(live: Live) -> None:
    await live.deploy(service("app"))
    assert (await live.post(service("app", Spec={"Labels": {EXPOSE: "80"}})))["Unchanged"]


async def test_a_check_behind_the_stacks_proxy_gets_its_host_name(live: Live) -> None:
    route = {"shoal.http.host": "shop.test", "shoal.http.port": "80", "shoal.depends-on": "app"}
    app = service("app", Spec={"Labels": {"shoal.ready.http": "80"}})
    await live.deploy(app, service("proxy", Spec={"Labels": route}))
    (task,) = live.view.tasks_of_service(live.service("app").id)
    assert (task.expectation.host, task.expectation.is_called) == ("shop.test", True)


def with_data(name: str, image: str, **labels: str) -> Json:
    mounts = [{"Type": "volume", "Source": "shop_data", "Target": "/data"}]
    return service(name, image, Container={"Mounts": mounts}, Spec={"Labels": labels})


@pytest.mark.parametrize(("name", "is_removed"), [("db", True), ("kv", True), ("kv", False)])
async def test_a_service_succeeds_the_one_that_served_its_data(
    live: Live, name: str, is_removed: bool
) -> None:
    await live.deploy(with_data("db", "v1", **{EXPOSE: "80"}))
    if is_removed:
        await remove(live)
    release = await live.post(with_data(name, "slow", **{EXPOSE: "80"}), Prune=True)
    await live.run(24)
    assert live.starts[name, "slow"]
    assert not any(task.running for task in live.view.all(Task))
    assert (await live.ended(release))["Status"] == "deployed"


async def test_a_first_start_with_data_is_replaced_only_after_a_cancel(live: Live) -> None:
    await live.post(with_data("db", "deaf", **{"shoal.ready.ports": "80"}))
    await live.run(3)
    assert (await live.api.ok("GET", f"{PATH}/1"))["Steps"][-1]["Upgrading"]
    with pytest.raises(AssertionError, match="shoal cancel --stack shop"):
        await live.post(with_data("db", "v2"), Supersede=True)
    await live.api.ok("POST", f"{PATH}/1/cancel")
    await live.run(1)
    release = await live.deploy(with_data("db", "v2"))
    assert release["Status"] == "deployed"
    assert "can damage the data" in str(release["Warnings"])


@pytest.mark.parametrize(("first", "failing"), [("crash1", ["shop_web"]), ("deaf", ["shop_web"]), ("v1", [])])
async def test_the_way_back_to_an_unproven_version_is_watched(
    live: Live, first: str, failing: list[str]
) -> None:
    live.amend = lambda task, _: task.status
    await live.post(service("web", first, Spec={"Labels": {"shoal.ready.ports": "80"}}))
    await live.run(1)
    posted = await live.post(service("web", "crash2"), Supersede=True)
    live.amend = lambda _, status: status
    assert (await live.ended(posted)).get("Failing", []) == failing


async def test_a_wait_that_was_given_up_is_told(live: Live) -> None:
    live.amend = lambda _, status: replace(status, served=Served(awaited_in_vain=80))
    assert "nothing listens on port 80" in (await live.deploy(with_data("db", "deaf")))["Message"]
    assert any("nothing listens on port 80" in each.text for each in (await problems(live)).values())


async def test_a_release_and_its_address_have_the_same_warning(live: Live) -> None:
    live.amend = lambda _, status: replace(status, served=Served(awaited_in_vain=80))
    mounts = [{"Type": "volume", "Source": "shop_data", "Target": "/data"}]
    release = await live.deploy(service("db", "deaf", port=8080, Container={"Mounts": mounts}))
    assert await warnings(live) == [release["Message"]]
