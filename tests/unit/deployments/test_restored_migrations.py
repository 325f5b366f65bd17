"""A restore runs the migrations that its data lacks, or leaves them to the next deployment."""

from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from cluster.objects import Task
from cluster.objects.restore import Restore, RestoreStep, StepKind
from cluster.states import TaskState
from manager.orchestrator.jobs.job import is_undone
from shoal.backup.restoring import migrations
from tests.unit.deployments.live import Json, Live, service
from tests.unit.deployments.stack_data import restore

RECORD = "/shoal/backup/restore/record"
DONE = "service_completed_successfully"


class Proxy:
    """Each request takes a tick of the cluster's time."""

    def __init__(self, live: Live) -> None:
        self.live = live

    async def call(self, method: str, path: str, body: Any) -> Any:
        await self.live.run(0)
        return await self.live.api.ok(method, path, body)


@pytest.fixture(autouse=True)
def no_pauses(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(migrations, "PAUSE_SECONDS", 0.001)
    monkeypatch.setattr(migrations, "START_SECONDS", 0.1)


def job(name: str, image: str, after: str) -> Json:
    spec = {"Mode": {"ReplicatedJob": {}}, "Labels": {"shoal.depends-on": after}}
    return service(name, image, Spec=spec, Template={"RestartPolicy": {"Condition": "none"}})


def shop(version: str) -> list[Json]:
    return [
        service("db"),
        job("schema", version, "db:service_healthy"),
        job("rows", version, f"schema:{DONE}"),
        service("web", version, Spec={"Labels": {"shoal.depends-on": f"rows:{DONE}"}}),
    ]


def backed_up(live: Live, users: tuple[str, ...] = ("shop_db", "shop_web"), **more: Any) -> Restore:
    step = RestoreStep(kind=StepKind.VOLUME, name="data", services=users, as_of=live.clock.now())
    return Restore(subject="volume data", backup="b1", run="r", steps=(replace(step, **more),))


async def carry_out(live: Live, plan: Restore, state: Any = None) -> migrations.Outcome:
    await live.api.ok("POST", RECORD, {"expected": "", "restore": msgspec.to_builtins(plan)})
    await live.run(1)
    for step in plan.steps:
        if step.kind is StepKind.STACK:
            await restore(live, state)
        plan = replace(plan, steps=tuple(replace(s, done=True) if s is step else s for s in plan.steps))
        await live.api.ok("POST", RECORD, {"expected": "r", "restore": msgspec.to_builtins(plan)})
    await live.api.ok("POST", RECORD, {"expected": "r"})
    return await migrations.finish(Proxy(live), plan.steps, lambda _: None)


async def test_migrations_run_in_order_and_another_job_with_the_next_deployment(live: Live) -> None:
    plan, files = backed_up(live), [*shop("v1"), job("mail", "v1", "db:service_healthy")]
    await live.deploy(*files)
    left, *lines = await migrations.plan_lines(Proxy(live), plan)
    assert "no service waits for it" in left
    assert [line.split()[1] for line in lines] == ["shop_schema", "shop_rows"]
    live.starts.clear()

    assert await carry_out(live, plan) == ([], [left])
    await live.run(2)
    assert [name for name, _ in live.starts] == ["db", "schema", "rows", "web"]
    assert "shop_mail has not run" in str(await live.api.ok("GET", "/shoal/overview"))

    await live.deploy(*files)
    assert live.starts == {(name, "v1"): 1 for name in ("db", "schema", "rows", "web", "mail")}
    assert (await live.post(*files))["Unchanged"]


async def test_only_data_that_lacks_a_run_gets_it(live: Live) -> None:
    await live.deploy(*shop("v1"))
    for plan, count in [
        (backed_up(live), 0),
        (backed_up(live, ("shop_web",), as_of=1), 0),
        (backed_up(live, (), target="beside"), 0),
        (backed_up(live, target="of_another_stack"), 2),
        (backed_up(live, (), kind=StepKind.DUMP, name="shop_db", as_of=1), 2),
    ]:
        assert len(await migrations.plan_lines(Proxy(live), plan)) == count, plan


@pytest.mark.parametrize("reason", ["was taken back", "db is stopped", "stack is stopped"])
async def test_a_migration_that_must_not_run_is_left_to_the_next_deployment(live: Live, reason: str) -> None:
    await live.deploy(*shop("v1"))
    plan = backed_up(live)
    await live.deploy(*shop("v2"))
    if reason == "stack is stopped":
        await live.store.update(lambda tx: tx.update(replace(live.service("web"), stopped=True)))
    if reason.endswith("is stopped"):
        await live.store.update(lambda tx: tx.update(replace(live.service("db"), stopped=True)))
    else:
        await live.roll_back()
    assert reason in (await carry_out(live, plan)).warnings[0]
    assert live.starts["schema", "v2"] == 1
    assert (await live.deploy(*shop("v2")))["Status"] == "deployed"
    assert live.starts["schema", "v2"] == 2


async def test_a_migration_that_fails_is_an_error_and_a_deployment_mends_it(live: Live) -> None:
    plan, usual = backed_up(live), live.amend
    await live.deploy(*shop("v1"))
    live.amend = lambda _, s: replace(s, state=TaskState.FAILED) if s.state is TaskState.COMPLETE else s
    assert "shop_schema has failed" in (await carry_out(live, plan)).errors[0]
    await live.run(2)
    assert "web" in live.images(), "it must not wait for a run that can't begin"
    live.amend = usual
    assert (await live.deploy(*shop("v1")))["Status"] == "deployed"
    assert not any(task.held for task in live.view.all(Task))


async def test_a_restored_stack_gets_later_migrations_with_the_next_deployment(live: Live) -> None:
    await live.deploy(service("db"), service("web"))
    plan, state = backed_up(live), live.view
    await live.deploy(*shop("v2"))
    everyone = tuple(each["Spec"]["Name"] for each in shop("v2"))
    plan = replace(
        plan, steps=(*plan.steps, RestoreStep(kind=StepKind.STACK, name="shop", services=everyone))
    )
    await carry_out(live, plan, state)
    assert is_undone(live.service("schema"))
    assert (await live.deploy(*shop("v2")))["Status"] == "deployed"
    assert live.starts["schema", "v2"] == 2
