"""Each wait of a deployment ends, and none ends a good release."""

import pytest
from msgspec.structs import replace

from cluster.objects import Node, NodeStatus, Task, TaskStatus
from cluster.seams import SECOND
from cluster.states import Availability, NodeState, TaskReason, TaskState
from manager.controller.board import Board
from manager.orchestrator.readiness import readiness
from tests.unit.deployments.live import PATH, Json, Live, migration, service
from tests.unit.deployments.shop import AFTER, ONCE, running


async def change_node(live: Live, name: str, **fields: object) -> None:
    await live.store.update(lambda tx: tx.update(replace(tx.get(Node, name), **fields)))


async def set_availability(live: Live, name: str, availability: Availability) -> None:
    spec = replace(live.view.get(Node, name).spec, availability=availability)
    await change_node(live, name, spec=spec)


async def end(live: Live, task: Task, reason: TaskReason = TaskReason.NONE) -> None:
    status = TaskStatus(state=TaskState.FAILED, error="gone", reason=reason)
    await live.store.update(lambda tx: tx.update(replace(tx.get(Task, task.id), status=status)))


@pytest.mark.parametrize("hours", [1, -1])
async def test_a_clock_that_jumps_ends_no_wait(live: Live, hours: int) -> None:
    await live.deploy(service("web", port=80), migration())
    release = await live.post(service("web", "slow", port=80, DependsOn=AFTER), migration("long"))
    await live.run(5)
    live.clock.jump(hours * 3600 * SECOND)
    await change_node(live, "host2", status=NodeStatus(state=NodeState.READY, message="anew"))
    assert (await live.ended(release))["Status"] == "deployed"


@pytest.mark.parametrize(
    "spec",
    [
        {"UpdateConfig": {"Parallelism": 1, "Delay": 350 * SECOND}},
        {"Labels": {"shoal.release.canary": "1", "shoal.release.after": "11m"}},
    ],
)
async def test_an_update_may_be_as_slow_as_its_file_says(live: Live, spec: Json) -> None:
    await live.deploy(service("web", replicas=2, Spec=spec))
    release = await live.post(service("web", "v2", replicas=2, Spec=spec))
    await live.run(2)
    for _ in range(80):
        await live.clock.advance(10 * SECOND)
        await live.run(0.5)
    assert (await live.ended(release))["Status"] == "deployed"


async def test_a_service_that_never_gets_back_is_not_waited_for_for_ever(live: Live) -> None:
    back = {"UpdateConfig": {"FailureAction": "rollback"}, "Labels": {"shoal.ready.ports": "80"}}
    await live.deploy(service("web", "deaf", Spec=back), Defaults="plain", Timeout=5)
    release = await live.ended(await live.post(service("web", "crash", Spec=back), Timeout=20), 60)
    assert release["Status"] == "failed"
    assert "was aborted" in release["Message"]


async def test_a_reboot_during_the_update_is_no_failure(live: Live) -> None:
    await live.deploy(service("web", port=80))
    release = await live.post(service("web", "v2", port=80))
    while not running(live, "v2"):
        await live.run(0)
    await end(live, running(live, "v2")[0], TaskReason.LOST)
    assert (await live.ended(release))["Status"] == "deployed"


async def test_a_node_that_is_lost_during_the_update_is_no_failure(live: Live) -> None:
    everywhere = {"Mode": {"Global": {}}}
    await live.deploy(service("web", replicas=2, port=80), service("agent", Spec=everywhere))
    release = await live.post(
        service("web", "v2", replicas=2, port=80), service("agent", "v2", Spec=everywhere)
    )
    await live.run(1)
    await change_node(live, "host2", status=NodeStatus(state=NodeState.DOWN))
    assert (await live.ended(release))["Status"] == "deployed"


@pytest.mark.parametrize("image", ["v1", "v2"])
async def test_a_global_service_needs_no_task_on_a_drained_node(live: Live, image: str) -> None:
    everywhere = {"Mode": {"Global": {}}}
    await live.deploy(service("agent", Spec=everywhere, Template=ONCE), AsDocker=True)
    await end(live, task := running(live, "v1")[0])
    await live.run(1)
    await set_availability(live, task.node_id, Availability.DRAIN)
    release = await live.deploy(service("agent", image, Spec=everywhere, Template=ONCE), Timeout=30)
    assert release["Status"] == "deployed", release["Message"]


@pytest.mark.parametrize(("image", "status"), [("slow", "deployed"), ("deaf", "rolled-back")])
@pytest.mark.parametrize("after", [0, 5])
async def test_a_scale_that_the_file_leaves_open_may_change_meanwhile(
    live: Live, image: str, status: str, after: int
) -> None:
    await live.deploy(service("web", port=80), migration())
    release = await live.post(
        service("web", image, port=80, DependsOn=AFTER), migration("v2" if after else "long")
    )
    await live.run(after)
    web = await live.api.ok("GET", "/services/shop_web")
    web["Spec"]["Mode"]["Replicated"]["Replicas"] = 2
    await live.api.ok("POST", f"/services/shop_web/update?version={web['Version']['Index']}", web["Spec"])
    assert (await live.ended(release))["Status"] == status
    await live.run(5)
    assert len(running(live, image if status == "deployed" else "v1")) == 2


async def test_a_global_service_s_task_on_a_paused_node_is_not_waited_for(live: Live) -> None:
    everywhere = {"Mode": {"Global": {}}}
    await live.deploy(service("agent", Spec=everywhere))
    await set_availability(live, "host2", Availability.PAUSE)
    assert (await live.deploy(service("agent", "v2", Spec=everywhere), Timeout=30))["Status"] == "deployed"


async def test_a_slot_whose_task_went_with_a_removed_node_is_not_given_up(live: Live) -> None:
    await live.deploy(service("web"))
    await end(live, running(live, "v1")[0])
    await live.run(10)
    await live.depose()
    await live.store.update(lambda tx: tx.delete(Task, running(live, "v1")[0].id))
    state = readiness(live.view, live.service("web"))
    assert (state.met, state.failed) == (False, "")


async def test_a_service_that_has_just_gone_back_counts_as_one_that_works(live: Live) -> None:
    await live.deploy(service("web", port=80, Spec={"RollbackConfig": {"Monitor": 30 * SECOND}}))
    release = await live.post(
        service("web", "v2", port=80), service("other", "long", Spec={"Mode": {"ReplicatedJob": {}}})
    )
    await live.run(15)
    await live.api.ok("POST", f"{PATH}/2/cancel")
    await live.ended(release)
    assert live.service("web").updating
    release = await live.deploy(service("web", "deaf", port=80))
    assert "is not ready after 60 s" in release["Message"]


async def test_an_optional_migration_may_fail(live: Live) -> None:
    web = service("web", DependsOn=f"{AFTER}:required=false")
    release = await live.deploy(web, migration("crash"))
    assert (release["Status"], live.images()) == ("deployed", {"web": {"v1"}})


async def test_a_migration_whose_node_is_lost_is_not_run_beside_itself(live: Live) -> None:
    await live.deploy(service("web", DependsOn=AFTER), migration())
    wanted = service("web", "v2", DependsOn=AFTER), migration("long")
    release = await live.post(*wanted)
    await live.run(3)
    live.silent = {running(live, "long")[0].node_id}
    await change_node(live, *live.silent, status=NodeStatus(state=NodeState.DOWN))
    for ended in (await live.ended(release), await live.deploy(*wanted)):
        assert ended["Status"] == "failed"
        assert "may still run there" in ended["Message"]
    assert live.starts["migrate", "long"] == 1


async def test_cron_jobs_are_not_run_or_waited_for(live: Live) -> None:
    cron = {"Mode": {"ReplicatedJob": {}}, "Labels": {"shoal.schedule": "0 0 1 1 *"}}
    await live.deploy(service("web"), service("cron", Spec=cron))
    assert (await live.deploy(service("web", "crash"), service("cron", "v2", Spec=cron)))[
        "Status"
    ] == "rolled-back"
    assert live.service("cron").spec.task_template.image == "v1"
    assert not any(name == "cron" for name, _ in live.starts)


async def test_a_wait_ends_although_no_term_lasts_for_it(live: Live) -> None:
    await live.deploy(service("web", "v1", port=80))
    release, board = await live.post(service("web", "deaf", port=80)), Board()
    for _ in range(10):
        await live.elect(board)
        await live.run(8)
    assert not live.view.active_deployments()
    assert "is not ready after 60 s" in (await live.ended(release))["Message"]
