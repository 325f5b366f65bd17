"""A release is judged by its answers, and neither a timer nor a rollback makes data worse."""

import msgspec
import pytest
from msgspec.structs import replace

from cluster.api.deployments import Release
from cluster.objects import Task, TaskStatus
from cluster.objects.task import Served
from cluster.protocol.usage import NO_ANSWER, NOT_SENT
from cluster.seams import SECOND
from cluster.states import TaskReason, TaskState
from shoal.deploy.following import News
from tests.unit.deployments.following import deploy, problems
from tests.unit.deployments.ingress import ROUTE, Ingress, route_errors
from tests.unit.deployments.live import PATH, Json, Live, service
from tests.unit.deployments.shop import preview, secret, with_secret


def volume(name: str) -> Json:
    return {"Mounts": [{"Type": "volume", "Source": f"shop_{name}", "Target": "/data"}]}


def db(image: str) -> Json:
    return service("db", image, port=5432, Container=volume("db"))


def site(image: str, database: str = "db7") -> list[Json]:
    return [
        service("proxy", "nginx", Spec=ROUTE, DependsOn="web"),
        service("web", image, port=8000, Container=volume("uploads"), DependsOn="db"),
        service("worker", image, Container=volume("uploads")),
        db(database),
    ]


async def skip(live: Live, seconds: int) -> None:
    await live.run(3)
    for _ in range(seconds // 20):
        await live.clock.advance(20 * SECOND)
        await live.run(0)


async def test_a_port_that_moves_without_its_proxy_leaves_the_old_task_unless_stated(live: Live) -> None:
    proxy = service("proxy", Spec={"Labels": ROUTE["Labels"] | {"shoal.depends-on": "web"}})
    await Ingress(live, 0).open(proxy, service("web"))
    release = await live.deploy(proxy, service("web", "on81"))
    assert (release["Status"], live.starts["web", "v1"]) == ("rolled-back", 1)
    assert "nothing listens on port 80" in release["Message"]
    stated = service("web", "on81", Spec={"Labels": {"shoal.ready.ports": "81"}})
    assert (await live.deploy(proxy, stated))["Status"] == "deployed"


@pytest.mark.parametrize("visits", [0, 1, 50])
async def test_errors_behind_a_proxy_take_the_application_back_but_not_its_database(
    live: Live, visits: int
) -> None:
    await Ingress(live, visits).open(*site("v1"))
    posted = await live.post(*site("bad", "db8"))
    await live.run(5)
    await live.elect()
    release = await live.ended(posted, 30)
    assert (release["Status"], release["Kept"], release["Failing"]) == ("rolled-back", ["shop_db"], [])
    assert "the route of service shop_proxy answers with server errors" in release["Message"]
    assert live.images() == {"proxy": {"nginx"}, "web": {"v1"}, "worker": {"v1"}, "db": {"db8"}}


@pytest.mark.parametrize("visits", [0, 1, 50])
async def test_neither_a_gap_nor_a_stray_error_fails_or_delays_a_release(live: Live, visits: int) -> None:
    ingress = await Ingress(live, visits).open(*site("v1"))
    posted = await live.post(*site("slow"))
    while live.images().get("web") != {"slow"}:
        await live.run(0)
    statuses = iter([200, 500])
    ingress.status = lambda: next(statuses, 200)
    assert (await live.ended(posted, 8))["Status"] == "deployed"


@pytest.mark.parametrize("visits", [0, 5])
async def test_a_route_that_was_broken_fails_no_release_but_a_rollback(live: Live, visits: int) -> None:
    await Ingress(live, visits).open(*site("bad"))
    release = await live.deploy(*site("bad2"))
    assert (release["Status"], release["Failing"]) == ("deployed", ["shop_proxy"])
    assert (await live.roll_back())["Status"] == "failed"
    assert live.images()["web"] == {"bad"}


@pytest.mark.parametrize(
    ("status", "seconds", "ending", "text"),
    [(NO_ANSWER, 80, "rolled-back", "does not answer"), (NOT_SENT, 10, "deployed", "")],
)
async def test_a_route_must_answer_if_its_node_can_probe_it(
    live: Live, status: int, seconds: int, ending: str, text: str
) -> None:
    ingress = await Ingress(live, 0).open(*site("v1"))
    ingress.status = lambda: status if live.images().get("web") == {"v2"} else 200
    release = await live.ended(await live.post(*site("v2")), seconds)
    assert release["Status"] == ending
    assert text in release["Message"]


@pytest.mark.parametrize(
    ("image", "interval", "ending"),
    [("bad", 9, "rolled-back"), ("v2", 9, "deployed"), ("v2", 999, "deployed")],
)
async def test_late_counts_are_awaited(live: Live, image: str, interval: int, ending: str) -> None:
    ingress = await Ingress(live, 2).open(*site("v1"))
    ingress.of_probe, ingress.interval = lambda _: 200, interval * SECOND
    release = await live.deploy(*site(image))
    assert release["Status"] == ending
    assert ("could not be checked" in release["Message"]) is (interval == 999)


@pytest.mark.parametrize(("old", "new", "warnings"), [(200, 403, 1), (404, 400, 1), (404, 404, 0)])
async def test_a_new_rejection_is_a_warning(live: Live, old: int, new: int, warnings: int) -> None:
    ingress = await Ingress(live, 50).open(*site("v1"))
    ingress.status = lambda: new if live.starts["web", "v2"] else old
    result, _ = await deploy(live, *site("v2"))
    assert (result.status.exit_code, len(result.warnings)) == (0, warnings)


async def test_no_probe_follows_a_deployment(live: Live) -> None:
    await Ingress(live, 0).open(*site("v1"))
    await live.run(3)
    before = live.ask_routes((), {}).answers
    await skip(live, 100)
    assert live.ask_routes((), {}).answers == before


async def test_502_after_a_lost_port_fails_soon_even_on_an_earlier_version(live: Live) -> None:
    proxy = service("proxy", Spec=ROUTE)
    ingress = await Ingress(live, 0).open(proxy, service("web"))
    await live.deploy(proxy, service("web", "on81"))
    ingress.status = lambda: 502 if live.images().get("web") == {"v1"} else 200
    release = await live.ended(await live.post(proxy, service("web")), 30)
    assert release["Status"] == "rolled-back"
    assert "does not listen on port 81" in release["Message"]


async def test_later_errors_point_to_the_changed_or_stopped_service_behind_the_route(live: Live) -> None:
    def chain(image: str) -> list[Json]:
        proxy = service("proxy", Spec={"Labels": ROUTE["Labels"] | {"shoal.depends-on": "web"}})
        return [proxy, service("web", image, Spec={"Labels": {"shoal.depends-on": "db"}}), db("db7")]

    ingress = await Ingress(live, 20).open(*chain("v1"))
    await live.deploy(*chain("v2"))
    ingress.status = lambda: 500
    await skip(live, 40)
    assert "`shoal service logs shop_web`" in await route_errors(live)
    await live.api.ok("POST", "/shoal/services/shop_db/stop")
    assert (await route_errors(live)).endswith("stopped service shop_db. `shoal compose start db` starts it.")
    await live.run(3)
    await live.api.ok("POST", "/shoal/services/shop_db/start")
    await live.run(3)
    assert not await route_errors(live)


async def test_a_site_is_called_up_only_when_it_has_answered(live: Live) -> None:
    await Ingress(live, 0).open(*site("bad"))
    result, _ = await deploy(live, *site("bad2"))
    assert any("does NOT work yet" in warning for warning in result.warnings)
    await live.deploy(*site("v1"))
    result, _ = await deploy(live, *site("bad"))
    assert (
        "The site is up: shop_proxy with 1 of 1 tasks.\nRunning (responses not checked): shop_"
        in result.error
    )


async def test_a_first_release_or_a_new_route_with_errors_ends_with_a_warning(live: Live) -> None:
    ingress = await Ingress(live, 0).open(*site("bad"))
    await live.deploy(service("proxy", "nginx"), *site("bad")[1:])
    for release in (ingress.first_release, await live.deploy(*site("bad"))):
        assert release["Status"] == "deployed"
        assert "get status 500" in release["Message"]


@pytest.mark.parametrize(("image", "ending"), [("bad", "rolled-back"), ("v2", "deployed")])
async def test_a_promoted_canary_is_judged_by_its_answers(live: Live, image: str, ending: str) -> None:
    proxy, canary = service("proxy", Spec=ROUTE), {"Labels": {"shoal.release.canary": "1"}}
    await Ingress(live, 0).open(proxy, service("web", replicas=2, Spec=canary))
    release = await live.deploy(proxy, service("web", image, replicas=2, Spec=canary))
    await live.api.ok("POST", "/shoal/services/shop_web/promote")
    await live.run(40)
    assert (await live.ended(release))["Status"] == ending
    assert "bad" not in live.images()["web"]


@pytest.mark.parametrize(("stopped", "visits"), [("web", 5), ("proxy", 0)])
async def test_a_stop_excuses_no_errors(live: Live, stopped: str, visits: int) -> None:
    await Ingress(live, visits).open(*site("v1"))
    await live.api.ok("POST", f"/shoal/services/shop_{stopped}/stop")
    await live.run(3)
    assert (await live.deploy(*site("bad")))["Status"] == "rolled-back"


async def test_a_release_is_not_blamed_for_a_service_that_stays_stopped(live: Live) -> None:
    ingress = await Ingress(live, 5).open(*site("v1"))
    await live.deploy(with_secret("cache"), **secret("one"))
    await live.api.ok("POST", "/shoal/services/shop_cache/stop")
    ingress.status = lambda: 500
    await live.run(30)
    release = await live.deploy(*site("v2"), **secret("two"))
    assert live.service("cache").stopped
    assert release["Status"] == "deployed"
    assert live.images()["web"] == {"v2"}


async def test_a_site_that_still_answers_errors_after_the_rollback_is_not_called_up(live: Live) -> None:
    ingress = await Ingress(live, 3).open(*site("v1"))
    ingress.status = lambda: 500 if live.starts["web", "v2"] else 200
    result, _ = await deploy(live, *site("v2"))
    assert result.status.exit_code == 1
    assert "The rollback also failed: the route" in result.error
    assert "The site is up" not in result.error


@pytest.mark.parametrize("status", ["deployed", "cancelled"])
async def test_a_server_may_answer_503_while_it_upgrades_its_data(live: Live, status: str) -> None:
    old, new = (service("proxy", image, Spec=ROUTE, Container=volume("home")) for image in ("v1", "v2"))
    ingress = await Ingress(live, 1).open(old)
    ingress.status = lambda: 503 if live.starts["proxy", "v2"] else 200
    posted = await live.post(new)
    await skip(live, 200)
    assert (await live.api.ok("GET", f"{PATH}/2"))["Steps"][-1]["Upgrading"]
    if status == "cancelled":
        await live.api.ok("POST", f"{PATH}/2/cancel")
    ingress.status = lambda: 200
    assert (await live.ended(posted))["Status"] == status
    assert live.images() == {"proxy": {"v2" if status == "deployed" else "v1"}}


async def test_an_old_version_that_crashes_soon_after_its_start_is_not_back(live: Live) -> None:
    await live.deploy(db("db7"))

    def refuse_data(task: Task, status: TaskStatus) -> TaskStatus:
        ran = task.running and live.clock.now() - task.running_at > 2 * SECOND
        return TaskStatus(state=TaskState.FAILED) if ran and live.starts["db", "crash"] else status

    live.amend = refuse_data
    release = await live.deploy(db("crash"))
    assert (release["Status"], release["Failing"]) == ("failed", ["shop_db"])
    assert "may have changed the data of shop_db" in release["Message"]


@pytest.mark.parametrize("web", ["v1", "deaf", "crash"])
async def test_no_default_timer_stops_an_upgrade(live: Live, web: str) -> None:
    await live.deploy(db("db7"), service("web", port=80))
    posted = await live.post(db("deaf8"), service("web", web, port=80, DependsOn="db"))
    await skip(live, 640)
    release = await live.ended(posted, 5)
    assert release["Status"] == "failed"
    assert "shop_db is not ready after 600 s. It is left running" in release["Message"]
    assert (live.starts["db", "db7"], live.starts["db", "deaf8"]) == (1, 1)
    assert (await live.roll_back())["Status"] == "deployed"
    assert live.images() == {"db": {"db7"}, "web": {"v1"}}


@pytest.mark.parametrize("web", ["v1", "crash"])
@pytest.mark.parametrize("timeout", [0, 20])
async def test_a_cancel_or_a_timeout_does_stop_it(live: Live, web: str, timeout: int) -> None:
    await live.deploy(db("db7"), service("web"))
    posted = await live.post(db("deaf8"), service("web", web, DependsOn="db"), Timeout=timeout)
    await live.run(10)
    if not timeout:
        await live.api.ok("POST", f"{PATH}/2/cancel")
    assert (await live.ended(posted, 40))["Status"] == ("rolled-back" if timeout else "cancelled")
    assert live.images() == {"db": {"db7"}, "web": {"v1"}}


@pytest.mark.parametrize(("reason", "waits"), [(TaskReason.NOT_READY, False), (TaskReason.UNHEALTHY, True)])
async def test_a_task_that_answers_its_readiness_check_is_not_upgrading(
    live: Live, reason: TaskReason, waits: bool
) -> None:
    await live.deploy(db("db7"))

    def hold(task: Task, status: TaskStatus) -> TaskStatus:
        is_new = task.spec.image == "db8" and status.state is TaskState.RUNNING
        return replace(status, state=TaskState.STARTING, reason=reason) if is_new else status

    live.amend = hold
    await live.post(db("db8"))
    await skip(live, 60)
    await live.run(10)
    assert bool(live.view.active_deployments()) is waits


@pytest.mark.parametrize(("image", "waits"), [("v1", False), ("v2", True)])
async def test_only_a_newly_pulled_image_may_be_upgrading_on_loopback(
    live: Live, image: str, waits: bool
) -> None:
    await live.deploy(db("v1"))
    confined = TaskStatus(state=TaskState.STARTING, reason=TaskReason.NOT_LISTENING, loopback=(80,))

    def confine(task: Task, status: TaskStatus) -> TaskStatus:
        is_new = task.spec.container_spec.env and status.state is TaskState.RUNNING
        return replace(confined, container=status.container) if is_new else status

    live.amend = confine
    await live.post(service("db", image, port=5432, Container={"Env": ["BIND=127.0.0.1"], **volume("db")}))
    await skip(live, 60)
    await live.run(10)
    assert bool(live.view.active_deployments()) is waits


@pytest.mark.parametrize("timeout", [0, 30])
async def test_a_grace_period_does_not_count(live: Live, timeout: int) -> None:
    patient = {"StopGracePeriod": 1800 * SECOND, **volume("jobs")}
    await live.deploy(service("worker", Container=patient))
    live.amend = lambda task, status: task.status if task.spec.image == "v1" else status
    posted = await live.post(service("worker", "v2", Container=patient), Timeout=timeout)
    await skip(live, 700)
    live.amend = lambda _, status: status
    assert (await live.ended(posted))["Status"] == "deployed"


@pytest.mark.parametrize("image", ["db8", "slow8"])
async def test_a_database_stays_with_what_it_needs_until_a_person_takes_it_back(
    live: Live, image: str
) -> None:
    def keyed(image: str, **more: str) -> Json:
        wanted = with_secret("db", image, port=5432, **more)
        wanted["Spec"]["TaskTemplate"]["ContainerSpec"] |= volume("db")
        return wanted

    await live.deploy(keyed("db7"), service("web"), **secret("old"))
    upgraded = keyed(image, DependsOn="helper"), service("helper", "h1")
    result, _ = await deploy(live, *upgraded, service("web", "crash", DependsOn="db"), **secret("new"))
    assert (result.status.exit_code, result.kept) == (3, ["shop_helper", "shop_db"])
    assert "as before, except for shop_helper, shop_db." in result.error
    again = await preview(live, *upgraded, service("web"), **secret("new"))
    assert {step["Action"] for step in again["Steps"]} == {"keep"}
    plan = await live.api.ok("POST", "/shoal/stacks/shop/rollback?dry-run=1", {})
    assert "service shop_db is downgraded to an older image" in str(plan["Warnings"])
    assert (await live.roll_back())["Status"] == "deployed"
    assert "older image" not in str((await preview(live, *upgraded, **secret("new")))["Warnings"])


@pytest.mark.parametrize("path", [f"{PATH}/2/cancel", "/shoal/services/shop_web/abort"])
async def test_a_cancel_or_an_abort_downgrades_no_database(live: Live, path: str) -> None:
    canary = {"Labels": {"shoal.release.canary": "1"}}
    await live.deploy(db("db7"), service("web", replicas=2, Spec=canary))
    posted = await live.post(db("db8"), service("web", "v2", replicas=2, Spec=canary))
    await live.run(3 if "cancel" in path else 10)
    await live.api.ok("POST", path)
    await live.run(1)
    assert (await live.ended(posted))["Kept"] == ["shop_db"]
    assert live.images() == {"db": {"db8"}, "web": {"v1"}}


@pytest.mark.parametrize(("image", "left"), [("db8", "db8"), ("slow8", "slow8"), ("crash8", "db7")])
async def test_a_renamed_database_returns_to_its_name_with_the_image_that_works(
    live: Live, image: str, left: str
) -> None:
    await live.deploy(db("db7"), service("web"))
    renamed = service("pg", image, port=5432, Container=volume("db"))
    release = await live.deploy(renamed, service("web", "crash", DependsOn="pg"), Prune=True)
    assert (release["Status"], live.images()) == ("rolled-back", {"db": {left}, "web": {"v1"}})
    assert ("Kept on the new version: shop_db" in release["Message"]) is (left == image)


async def test_a_renamed_database_keeps_the_name_that_a_kept_service_calls(live: Live) -> None:
    await live.deploy(db("db7"), service("app", "a1", Container=volume("app")), service("web"))
    renamed = service("pg", "db8", port=5432, Container=volume("db"))
    app = service("app", "a2", Container=volume("app"), DependsOn="pg")
    release = await live.deploy(renamed, app, service("web", "crash", DependsOn="app"), Prune=True)
    assert live.images() == {"pg": {"db8"}, "app": {"a2"}, "web": {"v1"}}
    assert "stays on the new version uses the same data: shop_db" in release["Message"]


@pytest.mark.parametrize(
    ("source", "embedded", "left"),
    [
        ("db", False, "v2"),
        ("db{{.Task.Slot}}", False, "v2"),
        ("db{{.Node.ID}}", False, "v2"),
        ("common", False, "v1"),
        ("common", True, "v2"),
    ],
)
async def test_the_owner_of_data_stays_when_its_image_fails_elsewhere(
    live: Live, source: str, embedded: bool, left: str
) -> None:
    def amend(task: Task, status: TaskStatus) -> TaskStatus:
        if (task.service_name, task.spec.image) == ("shop_side", "v2") and task.running:
            return TaskStatus(state=TaskState.FAILED)
        return replace(status, embedded_database=embedded and task.service_name == "shop_db")

    live.amend = amend
    for image in ("v1", "v2"):
        side = service("side", image, Container=volume("common"), DependsOn="db")
        await live.deploy(service("db", image, port=5432, Container=volume(source)), side)
    assert live.images()["db"] == {left}
    assert live.starts["side", "v1"] == (1 if embedded else 2)


async def test_server_errors_take_back_an_embedded_database_and_name_no_worker(live: Live) -> None:
    def amend(task: Task, status: TaskStatus) -> TaskStatus:
        served = Served() if task.service_name == "shop_worker" else None
        return replace(status, served=served, embedded_database=True)

    live.amend, worker = amend, service("worker", "bad", Container=volume("uploads"), DependsOn="db")
    proxy = service("proxy", "nginx", Spec=ROUTE)
    await Ingress(live, 5).open(proxy, *site("v1")[1:])
    release = await live.deploy(proxy, site("bad")[1], worker, db("db7"))
    assert [step["Name"] for step in release["Steps"] if step["Task"]] == ["shop_web"]
    assert live.images()["web"] == live.images()["worker"] == {"v1"}


async def test_the_problem_of_a_task_that_may_be_upgrading_says_so(live: Live) -> None:
    await live.deploy(db("db7"))
    await live.post(db("deaf8"))
    await skip(live, 20)
    assert any("may be upgrading its data" in each.advice for each in (await problems(live)).values())


@pytest.mark.parametrize("same_image", [False, True])
async def test_only_a_new_image_is_said_to_upgrade_data(live: Live, same_image: bool) -> None:
    await live.deploy(db("db7"))
    changed = db("db7" if same_image else "db8")
    changed["Spec"]["TaskTemplate"]["ContainerSpec"]["Env"] = ["MODE=slow"]
    starting = TaskStatus(state=TaskState.STARTING, reason=TaskReason.NOT_LISTENING, error="no port")
    live.amend = lambda task, status: starting if status.state is TaskState.RUNNING else status
    await live.post(changed)
    await skip(live, 20)
    release = msgspec.convert(await live.api.ok("GET", "/shoal/stacks/shop/deployments/2"), Release)
    news = News()
    told = " ".join(line for now in (0, 60) for line in news.of(release, now))
    advice = " ".join(each.advice for each in (await problems(live)).values())
    assert "shoal cancel" in told
    assert ("upgrad" in told) != same_image
    assert ("upgrad" in advice) != same_image
