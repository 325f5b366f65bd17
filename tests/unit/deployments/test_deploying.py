"""A deployment ends wholly applied or wholly rolled back, with a status and a sentence."""

import pytest

from cluster.objects import AuditRecord, Deployment, DeploymentStep, Secret, Service, Task
from cluster.spec.payload import payload_bytes
from tests.unit.deployments.live import PATH, Json, Live, service
from tests.unit.deployments.shop import secret, shop, with_secret

V1 = {"db": {"pg"}, "web": {"v1"}, "worker": {"v1"}}


def content(live: Live, name: str = "") -> bytes:
    """Return the secret's content for a service, or under its name."""
    if name:
        stored = live.view.get(
            Secret, live.service(name).spec.task_template.container_spec.secrets[0].secret_id
        )
    else:
        stored = live.view.by_name(Secret, "shop_key")
    return payload_bytes(stored.spec.data)


def always_serving(live: Live) -> None:
    def check() -> None:
        tasks = live.view.tasks_of_service(live.service("web").id)
        assert any(task.running and task.status.listening for task in tasks)

    live.each_tick = check


async def test_a_stack_is_deployed_in_order_and_again_changes_nothing(live: Live) -> None:
    release = await live.deploy(*shop(), Commit="abc1234", Subject="First")
    assert (release["Status"], release["Number"], release["Commit"]) == ("deployed", 1, "abc1234")
    assert [name for name, _ in live.starts][:2] == ["db", "migrate"]
    assert live.images() == V1
    assert release["Serving"] == [{"Service": "shop_web", "Running": 1, "Wanted": 1, "Answered": False}]
    index = live.api.index
    again = await live.post(*shop())
    assert (again["Unchanged"], again["Number"], live.api.index) == (True, 1, index)


async def test_only_what_takes_traffic_and_has_no_data_starts_first(live: Live) -> None:
    stated = service("old", port=81, Spec={"UpdateConfig": {"Order": "stop-first", "Parallelism": 2}})
    await live.deploy(*shop(), stated)
    names = ("web", "worker", "db", "old")
    assert [name for name in names if live.service(name).spec.update_config.order == "start-first"] == ["web"]
    await live.deploy(*shop("v2"), stated)
    await live.roll_back()
    assert live.service("old").spec.update_config.order != "start-first"


async def test_a_plain_stack_stays_plain_until_it_opts_in(live: Live) -> None:
    await live.deploy(*shop(), Defaults="plain")
    await live.deploy(*shop("v2"))
    assert live.service("web").spec.update_config is None
    release = await live.deploy(*shop("crash", "v3", "v3"))
    assert release["Status"] == "failed"
    assert "Services on the new version: shop_migrate, shop_worker" in release["Message"]
    assert (await live.deploy(*shop("v2"), Defaults="safe"))["Status"] == "deployed"
    assert (await live.api.ok("GET", PATH))["Safe"]


@pytest.mark.parametrize("image", ["v2", "slow"])
async def test_a_good_release_is_no_outage(live: Live, image: str) -> None:
    await live.deploy(*shop())
    always_serving(live)
    assert (await live.deploy(*shop(image)))["Status"] == "deployed"
    assert live.images() == {"db": {"pg"}, "web": {image}, "worker": {"v2"}}
    assert (await live.post(*shop(image)))["Unchanged"]


@pytest.mark.parametrize(
    ("bad", "status", "cause"),
    [
        (shop("crash"), "rolled-back", "service shop_web was aborted"),
        (shop("deaf"), "rolled-back", "shop_web is not ready after 60 s (the default limit;"),
        (shop("v2", "crash"), "rolled-back", "service shop_worker was aborted"),
        (shop("v2", migrate="crash"), "failed", "service shop_migrate: task: non-zero exit (1)"),
        ([*shop("v2"), service("new", "crash")], "rolled-back", "shop_new does not start"),
    ],
)
async def test_a_bad_release_is_taken_back_whole(
    live: Live, bad: list[Json], status: str, cause: str
) -> None:
    await live.deploy(*shop())
    before = {name: live.service(name).spec for name in V1}
    always_serving(live)
    release = await live.deploy(*bad)
    assert release["Status"] == status
    assert cause in release["Message"]
    assert "Not undone: the changes made by shop_migrate" in release["Message"]
    assert any(step["Task"] for step in release["Steps"])
    await live.run(3)
    assert live.images() == V1
    assert {name: live.service(name).spec for name in V1} == before
    assert live.view.count(Service) == 4
    assert (await live.deploy(*shop("v3", "v3", "v3")))["Status"] == "deployed"


async def test_a_file_that_says_pause_is_not_rolled_back(live: Live) -> None:
    pause = {"UpdateConfig": {"FailureAction": "pause"}}
    await live.deploy(service("web", Spec=pause), service("worker"))
    release = await live.deploy(service("web", "crash", Spec=pause), service("worker", "v2"))
    assert release["Status"] == "failed"
    assert live.images()["worker"] == {"v2"}
    again = await live.deploy(service("web", "crash", Spec=pause), service("worker", "v2"))
    assert "this deployment does not change the service" in again["Message"]


async def test_a_service_that_was_broken_before_takes_no_other_back(live: Live) -> None:
    assert (await live.deploy(service("web"), service("broken", "crash")))["Status"] == "failed"
    release = await live.deploy(service("web", "v2"), service("broken", "crash"))
    assert (release["Status"], live.images()) == ("failed", {"web": {"v2"}})


@pytest.mark.parametrize("bad", [False, True])
async def test_a_new_leader_goes_on_at_any_moment(live: Live, bad: bool) -> None:
    await live.deploy(*shop())
    release = await live.post(*shop("v2", "crash" if bad else "v2"))
    while live.view.active_deployments():
        await live.elect()
        await live.run(0)
    assert (await live.ended(release))["Status"] == ("rolled-back" if bad else "deployed")
    await live.run(3)
    assert live.images() == (V1 if bad else {"db": {"pg"}, "web": {"v2"}, "worker": {"v2"}})
    assert live.starts["migrate", "v2"] == 1


async def test_a_migration_that_succeeded_does_not_run_again_after_a_rollback(live: Live) -> None:
    await live.deploy(*shop())
    await live.deploy(*shop("crash"))
    assert (await live.deploy(*shop("v2")))["Status"] == "deployed"
    assert (live.starts["migrate", "v1"], live.starts["migrate", "v2"]) == (1, 1)


async def test_a_failed_migration_is_tried_again(live: Live) -> None:
    await live.deploy(*shop())
    for _ in range(2):
        await live.deploy(*shop("v2", migrate="crash"))
    assert live.starts["migrate", "crash"] == 2


async def test_two_at_once(live: Live) -> None:
    await live.deploy(*shop())
    first = await live.post(*shop("slow"), ID="mine")
    assert (await live.post(*shop("slow")))["Number"] == first["Number"]
    status, answer = await live.api("POST", PATH, {"Services": shop("v3"), "Supersede": True})
    assert status == 409
    assert "is being deployed, as release 2" in answer["message"]
    assert (await live.ended(first))["Status"] == "deployed"
    assert (await live.post(*shop("slow"), ID="mine", Revision="old"))["Number"] == first["Number"]


async def test_a_plain_deployment_gives_way(live: Live) -> None:
    first = await live.post(service("web", "crash"), Defaults="plain", AsDocker=True)
    await live.run(100)
    assert (await live.deploy(service("web"), Supersede=True))["Status"] == "deployed"
    assert (await live.ended(first))["Status"] == "superseded"


async def test_a_plan_is_for_the_stack_as_it_was(live: Live) -> None:
    await live.deploy(*shop())
    index = live.api.index
    preview = await live.api.ok("POST", f"{PATH}?dry-run=1&simulate=1", {"Services": shop("v2")})
    assert live.api.index == index
    actions = {each["Name"]: each["Action"] for each in preview["Outcome"]["Services"]}
    assert actions == {
        "shop_db": "keep",
        "shop_migrate": "update",
        "shop_web": "update",
        "shop_worker": "update",
    }
    await live.deploy(*shop("v3"))
    status, answer = await live.api("POST", PATH, {"Services": shop("v2"), "Revision": preview["Revision"]})
    assert status == 409
    assert "has changed since this plan" in answer["message"]


async def test_cancelling_goes_back_and_lets_a_migration_end(live: Live) -> None:
    await live.deploy(*shop())
    release = await live.post(*shop("v2", migrate="long"))
    await live.run(5)
    await live.api.ok("POST", f"{PATH}/2/cancel")
    assert (await live.ended(release))["Status"] == "cancelled"
    await live.run(40)
    assert live.images() == V1
    assert (await live.api("POST", f"{PATH}/2/cancel"))[0] == 409
    assert (await live.deploy(*shop("v2", migrate="long")))["Status"] == "deployed"
    assert live.starts["migrate", "long"] == 1


@pytest.mark.parametrize("after", [5, 40])
async def test_a_change_by_hand_stays_and_the_rest_goes_back(live: Live, after: int) -> None:
    await live.deploy(*shop())
    release = await live.post(*shop("slow", migrate="long"))
    await live.run(after)
    worker = await live.api.ok("GET", "/services/shop_worker")
    worker["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"] = "hotfix"
    await live.api.ok(
        "POST", f"/services/shop_worker/update?version={worker['Version']['Index']}", worker["Spec"]
    )
    release = await live.ended(release)
    assert "somebody else has changed service shop_worker during this deployment" in release["Message"]
    await live.run(40)
    assert live.images() == {**V1, "worker": {"hotfix"}}


async def test_secrets_go_back_with_their_services_and_stay_in_no_step(live: Live) -> None:
    await live.deploy(with_secret("web", port=80), with_secret("other"), **secret("one"))
    release = await live.deploy(with_secret("web", "crash", port=80), **secret("two"))
    assert release["Status"] == "rolled-back"
    assert {content(live), content(live, "web"), content(live, "other")} == {b"one"}
    assert live.starts["web", "v1"] == 1
    await live.deploy(with_secret("web", port=80), **secret("three"))
    assert {content(live), content(live, "web"), content(live, "other")} == {b"three"}
    assert (await live.roll_back())["Status"] == "deployed"
    assert {content(live), content(live, "web"), content(live, "other")} == {b"one"}
    assert not any(step.secret for step in live.view.all(DeploymentStep))


async def test_a_rollback_whose_secret_is_gone_changes_nothing(live: Live) -> None:
    for each in ("one", "two", "three", "four"):
        await live.deploy(with_secret("web"), **secret(each))
    await live.run(40)
    status, answer = await live.api("POST", "/shoal/stacks/shop/rollback", {"Release": 1})
    assert status == 400
    assert "its old content is no longer stored" in answer["message"]
    assert (content(live, "web"), live.view.count(Secret)) == (b"four", 2)


async def test_each_rollback_goes_one_good_release_further_and_runs_no_job(live: Live) -> None:
    await live.deploy(*shop(), service("old"))
    await live.deploy(*shop("v2"), Prune=True)
    await live.deploy(*shop("crash", "v2", "v3"))
    await live.deploy(*shop("v4", "v4", "v4"), service("new"))
    preview = await live.api.ok("POST", "/shoal/stacks/shop/rollback?dry-run=1", {})
    assert preview["Irreversible"][0].startswith("job shop_migrate ran in release 4")
    assert (await live.roll_back())["Restores"] == 2
    await live.run(3)
    assert live.images() == {"db": {"pg"}, "web": {"v2"}, "worker": {"v2"}}
    assert (await live.roll_back())["Restores"] == 1
    assert live.images() == {**V1, "old": {"v1"}}
    assert (await live.api("POST", "/shoal/stacks/shop/rollback", {}))[0] == 400
    assert max(count for (name, _), count in live.starts.items() if name == "migrate") == 1


async def test_a_crash_loop_soon_after_is_recorded_on_the_release(live: Live) -> None:
    await live.deploy(service("web"))
    release = await live.deploy(service("web", "late"))
    assert release["Status"] == "deployed"
    await live.run(60)
    release = await live.ended(release)
    assert (release["Status"], release["Message"].partition(":")[0]) == (
        "crashing",
        "service shop_web keeps crashing",
    )
    assert (await live.roll_back())["Status"] == "deployed"
    assert live.images() == {"web": {"v1"}}


async def test_a_file_without_replicas_leaves_the_scale_alone(live: Live) -> None:
    await live.deploy(service("web", replicas=3))
    await live.deploy(service("web", "v2"))
    assert live.service("web").spec.mode.replicated.replicas == 3


@pytest.mark.parametrize("image", ["v2", "crash"])
async def test_ports_are_swapped_and_given_back(live: Live, image: str) -> None:
    await live.deploy(service("a", port=81), service("b", port=82))
    release = await live.deploy(service("a", "v2", port=82), service("b", image, port=81))
    ports = [live.service(name).endpoint.ports[0].published_port for name in "ab"]
    assert (release["Status"], ports) == (
        ("deployed", [82, 81]) if image == "v2" else ("rolled-back", [81, 82])
    )


async def test_a_renamed_database_never_runs_twice(live: Live) -> None:
    data = {"Mounts": [{"Type": "volume", "Source": "shop_data", "Target": "/data"}]}
    await live.deploy(service("db", Container=data), service("other"))

    def one_writer() -> None:
        assert (
            len(
                {
                    t.service_id
                    for t in live.view.all(Task)
                    if t.spec.mounts and t.status.container and not t.status.state.terminal
                }
            )
            < 2
        )

    live.each_tick = one_writer
    release = await live.deploy(service("pg", Container=data), service("web", "crash"), Prune=True)
    assert (release["Status"], live.images()) == ("rolled-back", {"db": {"v1"}, "other": {"v1"}}), release[
        "Message"
    ]


async def test_a_changed_dependency_restarts_who_asks_for_it(live: Live) -> None:
    web = service("web", DependsOn="db:restart=true")
    await live.deploy(web, service("db"))
    await live.deploy(web, service("db", "v2"))
    assert (await live.post(web, service("db", "v2")))["Unchanged"]
    assert live.starts["web", "v1"] == 2


async def test_a_canary_ends_the_wait_and_its_promotion_makes_the_release_good(live: Live) -> None:
    canary = {"Labels": {"shoal.release.canary": "1"}}
    await live.deploy(service("web", replicas=3, Spec=canary))
    release = await live.deploy(service("web", "v2", replicas=3, Spec=canary))
    assert (release["Status"], live.images()) == ("canary", {"web": {"v1", "v2"}})
    await live.api.ok("POST", "/shoal/services/shop_web/promote", {})
    await live.run(20)
    assert (await live.ended(release))["Status"] == "deployed"


async def test_a_deployer_writes_with_its_own_rights(live: Live) -> None:
    ann = {"X-Shoal-Caller": '{"name": "ann", "role": 2, "stacks": ["shop"]}'}
    root = service("web", Container={"Mounts": [{"Type": "bind", "Source": "/", "Target": "/host"}]})
    status, answer = await live.api("POST", PATH, {"Services": [root]}, **ann)
    assert status == 400
    assert "ann may not give service shop_web" in answer["message"]
    assert (await live.api("GET", "/shoal/stacks/blog/deployments", **ann))[0] == 403
    release = await live.ended(await live.api.ok("POST", PATH, {"Services": [service("web")]}, **ann))
    assert (release["Status"], release["User"]) == ("deployed", "ann")
    assert [(each.user, each.name) for each in live.view.all(AuditRecord)] == [("ann", "shop_web")]


async def test_old_releases_are_trimmed(live: Live) -> None:
    for number in range(53):
        await live.deploy(service("web", f"v{number}", replicas=0))
    await live.run(1)
    assert live.view.count(Deployment) == 50
    assert len({step.deployment_id for step in live.view.all(DeploymentStep)}) == 10
    status, answer = await live.api("POST", "/shoal/stacks/shop/rollback", {"Release": 5})
    assert status == 400
    assert "too old" in answer["message"]


async def test_a_thousand_services(live: Live) -> None:
    release = await live.deploy(*(service(f"s{number}", replicas=0) for number in range(1000)))
    assert (release["Status"], live.view.count(Service)) == ("deployed", 1000)
