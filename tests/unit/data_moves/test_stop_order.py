"""A move cuts no upgrade or job off, and stops its servers last."""

import pytest
from msgspec.structs import replace

from cluster.objects import Task, TaskStatus
from cluster.objects.restore import Restore, RestoreStep, StepKind
from cluster.objects.service import Served
from cluster.seams import SECOND
from cluster.states import Availability, TaskReason, TaskState
from manager.data.stop_order import JOB_TIMEOUT
from manager.dispatcher.gaps import holds_clients
from shoal.backup.restoring.run import write_restore
from tests.unit.api.proxy import Proxy
from tests.unit.data_moves.cluster import make, on_host1, running, stateful
from tests.unit.deployments.live import PATH, Live, migration, remove, service


async def explained(live: Live, name: str) -> str:
    return str(await live.api.ok("GET", f"/shoal/services/shop_{name}/explain"))


def nodes(live: Live, *names: str) -> list[str]:
    return [task.node_id for name in names for task in running(live, name)]


@pytest.mark.parametrize(("source", "after"), [("shop_data", ["host2"]), ("/srv/data", [])])
async def test_a_drain_waits_for_an_upgrade(source: str, after: list[str]) -> None:
    async with on_host1(stateful("db", source, port=80)) as live:
        await live.post(stateful("db", source, port=80, image="slow"))
        await live.run(5)
        (task,) = (each for each in live.view.all(Task) if each.status.state is TaskState.STARTING)
        wait = "waits for task shop_db.1, which may be setting up or upgrading its data"
        assert wait in str(await live.api.ok("GET", "/shoal/nodes/host1/drain"))
        await make(live, "host1", Availability.DRAIN)
        await live.run(10)
        assert wait in await explained(live, "db")
        await live.run(50)
        assert live.view.get(Task, task.id).running_at
        assert nodes(live, "db") == after


@pytest.mark.parametrize("command", ["cancel", "rollback"])
async def test_going_back_ends_the_wait_for_an_upgrade(command: str) -> None:
    async with on_host1(stateful("db", "shop_data", port=80)) as live:
        await live.post(stateful("db", "shop_data", port=80, image="deaf"))
        await live.run(5)
        await make(live, "host1", Availability.DRAIN)
        for _ in range(65 if command == "rollback" else 1):
            await live.clock.advance(10 * SECOND)
            await live.run(0)
        await live.run(2)
        assert "To stop waiting" in await explained(live, "db")
        await (live.api.ok("POST", f"{PATH}/2/cancel") if command == "cancel" else live.roll_back())
        await live.run(15)
        assert nodes(live, "db") == ["host2"]


@pytest.mark.parametrize("cause", ["first", "release", "restore", "rollback"])
async def test_a_drain_waits_whatever_started_the_task_until_the_advice_is_followed(cause: str) -> None:
    def hold(task: Task, status: TaskStatus) -> TaskStatus:
        starts = task.node_id == "host1" and status.state is TaskState.RUNNING and not task.running_at
        return replace(status, state=TaskState.STARTING) if starts else status

    async with on_host1(db := stateful("db", "shop_data", port=80)) as live:
        stored = {"Spec": (await live.api.ok("GET", "/services/shop_db"))["Spec"]}
        await (remove(live) if cause == "first" else live.deploy(stateful("db", "shop_data", image="v2")))
        live.amend = hold
        if cause == "rollback":
            await live.api.ok("POST", "/shoal/stacks/shop/rollback", {})
        else:
            await (live.post(stored, Backup="b1") if cause == "restore" else live.post(db))
        await live.run(5)
        await make(live, "host1", Availability.DRAIN)
        await live.run(15)
        assert "interrupt the task, run `shoal service update --force --detach shop_db`" in await explained(
            live, "db"
        )
        shown = await live.api.ok("GET", "/services/shop_db")
        shown["Spec"]["TaskTemplate"]["ForceUpdate"] = 1
        await live.api.ok(
            "POST", f"/services/shop_db/update?version={shown['Version']['Index']}", shown["Spec"]
        )
        await live.run(20)
        assert (nodes(live, "db"), live.images()) == (["host2"], {"db": {"v1"}})


async def test_a_task_that_keeps_crashing_holds_no_drain_up() -> None:
    async with on_host1(stateful("db", "shop_data", port=80)) as live:
        failed = TaskStatus(state=TaskState.FAILED)
        live.amend = lambda task, status: (
            failed if task.node_id == "host1" and status.state is TaskState.RUNNING else status
        )
        await live.run(5)
        await make(live, "host1", Availability.DRAIN)
        await live.run(40)
        assert nodes(live, "db") == ["host2"]


async def test_a_drain_waits_for_a_migration_and_leaves_it_its_database() -> None:
    async with on_host1(db := stateful("db", "shop_data", port=80)) as live:
        job = migration("long")
        job["Spec"]["Labels"] = {"shoal.depends-on": "db"}
        web = service("web", Spec={"Labels": {"shoal.depends-on": "migrate:service_completed_successfully"}})
        release = await live.post(db, job, web)
        await live.run(8)
        (run,) = live.view.tasks_of_service(live.service("migrate").id)
        for node in ("host1", run.node_id):
            await make(live, node, Availability.DRAIN)
        await live.run(10)
        assert nodes(live, "db") == ["host1"]
        for name in ("db", "migrate"):
            assert "waits for migration shop_migrate to finish" in await explained(live, name)
        assert (await live.ended(release))["Status"] == "deployed"
        await live.run(20)
        assert live.view.get(Task, run.id).status.state is TaskState.COMPLETE
        assert nodes(live, "db") in (["host2"], ["host3"])


async def test_servers_and_their_proxy_serve_until_the_worker_has_ended() -> None:
    web = stateful("web", "shop_up", labels={"shoal.depends-on": "worker"})
    proxy = stateful("proxy", "shop_up", read_only=True, labels={"shoal.depends-on": "web"})
    async with on_host1(web, proxy, stateful("worker", "shop_up", image="deaf")) as live:
        (worker,) = running(live, "worker")
        live.amend = lambda task, status: task.status if task.id == worker.id else status
        await make(live, "host1", Availability.DRAIN)
        await live.run(8)
        assert live.view.get(Task, worker.id).desired_state.stops
        assert nodes(live, "web", "proxy") == ["host1"] * 2
        assert "waits for task shop_worker.1 to stop" in await explained(live, "web")
        live.amend = lambda _, status: status
        await live.run(20)
        assert nodes(live, "web", "proxy", "worker") == ["host2"] * 3


@pytest.mark.parametrize("hangs", [False, True])
async def test_a_running_job_may_finish(hangs: bool) -> None:
    job = stateful("report", "shop_up", image="long")
    job["Spec"]["Mode"] = {"ReplicatedJob": {}}
    async with on_host1(web := stateful("web", "shop_up")) as live:
        await live.post(web, job)
        await live.run(5)
        (run,) = live.view.tasks_of_service(live.service("report").id)
        await make(live, "host1", Availability.DRAIN)
        await live.run(8)
        assert nodes(live, "web") == ["host1"]
        assert "waits for task shop_report.1 to finish its job" in await explained(live, "web")
        if hangs:
            live.amend = lambda task, status: task.status if status.state is TaskState.COMPLETE else status
            await live.clock.advance(JOB_TIMEOUT)
        await live.run(30)
        assert nodes(live, "web") == ["host2"]
        assert hangs or live.view.get(Task, run.id).status.state is TaskState.COMPLETE


async def test_rejected_successors_are_a_problem_and_no_restarts() -> None:
    async with on_host1(service("web", port=80)) as live:
        rejected = TaskStatus(state=TaskState.REJECTED, error="no such image", reason=TaskReason.NO_IMAGE)
        live.amend = lambda task, status: status if task.node_id == "host1" else rejected
        await make(live, "host1", Availability.DRAIN)
        await live.run(30)
        assert nodes(live, "web") == ["host1"]
        explanation = await explained(live, "web")
        assert "rejected the replacement task: no such image" in explanation
        assert "service-no-image" in explanation
        live.amend = lambda _, status: status
        held: set[bool] = set()
        live.each_tick = lambda: held.add(holds_clients(live.view, live.service("web")))
        await live.run(40)
        assert held == {True}
        (moved,) = running(live, "web")
        assert moved.node_id != "host1"
        assert moved.restarts.count == 0


async def report_first_start(live: Live, served: Served) -> None:
    """Let the nodes say this of `db`, and that every other task listens."""
    live.amend = lambda task, status: replace(
        status, listening=(), served=served if task.service_name == "shop_db" else Served(ports=(80,))
    )
    await live.run(1)


@pytest.mark.parametrize("end", ["listens", "is declared a worker"])
async def test_a_drain_waits_for_the_first_port_of_a_running_task(end: str) -> None:
    async with on_host1(stateful("db", "shop_data")) as live:
        await report_first_start(live, Served(awaited_in_vain=80))
        await make(live, "host1", Availability.DRAIN)
        await live.run(20)
        assert nodes(live, "db") == ["host1"]
        assert "To stop waiting" in await explained(live, "db")
        if end == "listens":
            await report_first_start(live, Served(ports=(80,)))
        else:
            await live.deploy(stateful("db", "shop_data", labels={"shoal.ready.ports": "none"}))
        await live.run(20)
        assert nodes(live, "db") == ["host2"]


@pytest.mark.parametrize(
    ("served", "has_server", "is_told"),
    [
        (Served(), False, True),
        (Served(awaited_in_vain=80, has_health_check=True), False, False),
        (Served(awaited_in_vain=80), True, False),
    ],
)
async def test_a_drain_says_when_it_only_assumes_that_a_set_up_is_over(served, has_server, is_told) -> None:
    uploads = {"Type": "volume", "Source": "shop_data", "Target": "/data"}
    server = service("web", Container={"Mounts": [uploads], "Args": ["serve"]})
    async with on_host1(stateful("db", "shop_data"), *[server] * has_server) as live:
        await report_first_start(live, served)
        forecast = str(await live.api.ok("GET", "/shoal/nodes/host1/drain"))
        assert ("the drain interrupts it" in forecast) is is_told
        await make(live, "host1", Availability.DRAIN)
        await live.run(20)
        assert nodes(live, "db") == ["host2"]


@pytest.mark.parametrize("cause", ["drain of the last node", "restore"])
async def test_a_queue_without_a_successor_outlives_its_worker(cause: str) -> None:
    client = stateful("worker", "shop_up", labels={"shoal.depends-on": "queue"})
    step = RestoreStep(kind=StepKind.STACK, name="shop", services=("shop_queue", "shop_worker"))
    restore = Restore(subject="stack shop", backup="b1", run="r", steps=(step,))
    async with on_host1(stateful("queue", "shop_queue"), client) as live:
        (worker,) = running(live, "worker")
        live.amend = lambda task, status: task.status if task.id == worker.id else status
        if cause == "restore":
            await write_restore(Proxy(live.api), "", restore)
        else:
            for node in ("host3", "host2", "host1"):
                await make(live, node, Availability.DRAIN)
        await live.run(8)
        assert live.view.get(Task, worker.id).desired_state.stops
        assert nodes(live, "queue") == ["host1"]
        live.amend = lambda _, status: status
        await live.run(8)
        if cause == "restore":
            assert await write_restore(Proxy(live.api), "r", restore) == ["shop_queue"]
        assert nodes(live, "queue") == []
