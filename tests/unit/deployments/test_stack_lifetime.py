"""A `Stack` is derived before an upgrade is finalized, migrated afterwards, and goes with its remains."""

import logging

import pytest
from manager.stacks.migration import migrate
from msgspec.structs import replace

from cluster.objects import AuditRecord, Config, Deployment, Network, Service, Stack, StackExpiry, Variables
from cluster.objects.formats import Format
from cluster.objects.stacks.inputs import ServiceInputs
from cluster.objects.stacks.project import ProjectIdentity
from cluster.objects.stacks.project_config import config_spec
from cluster.objects.stacks.stack import Defaults
from cluster.seams import SECOND
from manager.rbac.visible import Visible
from manager.removals import nodes
from manager.removals.stack_controller import PAUSE
from manager.stacks.inputs import store_inputs
from manager.stacks.records import all_stacks, read_stack, write_stack
from manager.store import View
from manager.store.entry import MAX_CHANGES
from manager.store.tables import KINDS
from tests.unit.api.upgrades import unstamped
from tests.unit.deployments.live import CI, PATH, REMOVAL, Live, remove, service
from tests.unit.deployments.stack_data import DATA, change, db, mount, restore

VARIABLES = "/shoal/stacks/shop/variables"
PROJECT = ProjectIdentity(marks=("remote:1", "folder:2"), origin="the repository ann/shop")


async def set_format(live: Live, format: Format) -> None:
    await live.store.update_retrying(lambda tx: tx.update(replace(tx.cluster(), format=format.value)))


async def identify(live: Live) -> None:
    await live.store.update_retrying(
        lambda tx: write_stack(tx, replace(read_stack(tx, "shop"), project=PROJECT, environment="staging"))
    )


async def later(live: Live, nanoseconds: int) -> None:
    await live.clock.advance(nanoseconds)
    await live.run(3)


async def remove_as_docker(live: Live) -> None:
    for kind in (Service, Network):
        for each in live.view.of_stack(kind, "shop"):
            await live.api.ok("DELETE", f"/{kind.kind}s/{each.id}")
            await live.run(1)


def everything(view: View) -> set[tuple[str, str]]:
    return {(kind, id) for kind, cls in KINDS.items() if cls is not AuditRecord for id in view.by_id(cls)}


async def test_a_stack_is_the_same_before_and_after_finalizing(live: Live) -> None:
    await set_format(live, Format.FOURTH)
    await live.deploy(service("web"), Expires={"After": 600})
    await identify(live)
    await live.api.ok("POST", VARIABLES, {"Set": {"A": "1"}}, **CI)
    earlier_kinds = (Config, Variables, StackExpiry)
    assert [live.view.count(each) for each in (Stack, *earlier_kinds)] == [0, 1, 1, 1]
    assert [each.spec for each in live.view.all(Config)] == [config_spec("shop", PROJECT, "staging")]
    before, web = read_stack(live.view, "shop"), live.service("web")
    assert (before.defaults, before.project, before.variables) == (Defaults.SAFE, PROJECT, {"A": "1"})

    await set_format(live, Format.FIFTH)
    await live.run(1)
    assert [unstamped(each) for each in live.view.all(Stack)] == [before]
    assert not any(map(live.view.count, earlier_kinds))
    assert live.service("web") == web


async def test_the_next_leader_finishes_a_migration_of_many_entries(live: Live) -> None:
    await live.depose()
    records = [
        Variables(id=f"s{n}", values={"A": "x" * (500_000 if n < 5 else 1)}) for n in range(MAX_CHANGES)
    ]
    await live.store.batch([lambda tx, each=each: tx.create(each) for each in records])
    before = all_stacks(live.view)
    await live.store.batch([lambda tx: migrate(tx, "s7")] * 2)
    await live.elect()
    await live.run(5)
    assert (live.view.count(Stack), live.view.count(Variables)) == (MAX_CHANGES, 0)
    assert [unstamped(each) for each in all_stacks(live.view)] == before


async def test_a_write_that_migrates_is_audited_as_any_other(live: Live) -> None:
    await live.depose()
    await live.api.put(Variables(id="shop", values={"A": "1"}), StackExpiry(id="shop", at=1))
    await live.api.ok("POST", VARIABLES, {"Set": {"B": "2"}}, **CI)
    await live.api.ok("POST", VARIABLES, {"Remove": ["A", "B"]}, **CI)
    assert [
        (e.action, e.object_kind, e.name, e.differences) for e in live.view.all(AuditRecord) if e.stack
    ] == [
        ("update", "variables", "shop", ("B was set",)),
        ("remove", "variables", "shop", ("A was removed", "B was removed")),
    ]


async def test_another_write_of_the_stack_does_not_restart_the_countdown(live: Live) -> None:
    await live.deploy(service("web"), Expires={"After": 200})
    live.clock.jump(-200 * SECOND)
    await later(live, 150 * SECOND)
    await live.api.ok("POST", VARIABLES, {"Set": {"A": "1"}})
    await later(live, 60 * SECOND)
    assert not live.view.count(Service)


@pytest.mark.parametrize("format", [Format.FOURTH, Format.FIFTH])
async def test_an_expired_preview_leaves_nothing(live: Live, format: Format) -> None:
    await set_format(live, format)
    await live.run(1)
    before = everything(live.view)
    folder = {"Type": "bind", "Source": "/srv/shared", "Target": "/shared"}
    expires = {"After": 600, "Volumes": True, "Variables": True}
    await live.deploy(db(folder, mount("common", "")), Networks=[{"Name": "shop_net"}], Expires=expires)
    await identify(live)
    await live.api.ok("POST", VARIABLES, {"Set": {"A": "1"}})
    live.volumes = {"host1": [DATA], "host2": [DATA]}
    for _ in range(3):
        await later(live, 600 * SECOND)
    assert everything(live.view) == before
    assert not any(live.volumes.values())


async def test_docker_s_removal_leaves_nothing_for_ever(live: Live) -> None:
    await live.run(1)
    before = everything(live.view)
    await live.deploy(service("web"), Networks=[{"Name": "shop_net"}])
    await identify(live)
    await remove_as_docker(live)
    assert not live.view.count(Stack)
    await later(live, 48 * 3600 * SECOND)
    assert everything(live.view) == before


async def test_a_safe_stack_survives_a_moment_without_services(live: Live) -> None:
    await live.deploy(service("web"))
    await identify(live)
    await live.api.ok("DELETE", "/services/shop_web")
    await live.run(2)
    assert read_stack(live.view, "shop").defaults is Defaults.SAFE
    await later(live, PAUSE)
    assert not live.view.count(Stack)


@pytest.mark.parametrize(("defaults", "inherited"), [("safe", Defaults.SAFE), ("plain", Defaults.UNDECIDED)])
async def test_a_stack_is_remembered_while_its_data_remains(
    live: Live, defaults: str, inherited: str
) -> None:
    await live.deploy(db(), Defaults=defaults)
    await identify(live)
    node_id = live.view.tasks_of_service(live.service("db").id)[0].node_id
    await change(live, node_id, local_volumes={"shop_data": 1})
    await remove_as_docker(live)
    await later(live, PAUSE)
    stack = read_stack(live.view, "shop")
    assert (stack.defaults, stack.project.marks, stack.environment) == (inherited, PROJECT.marks, "staging")
    assert list(stack.project.removed_services) == ["db"]
    await live.store.update_retrying(lambda tx: nodes.forget(tx, node_id, ["shop_data"]))
    await live.run(1)
    assert not live.view.count(Stack)


async def test_variables_outlive_a_stack_and_show_nowhere(
    live: Live, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.DEBUG, "shoal")
    await live.deploy(service("web"), Expires={"After": 600})
    await identify(live)
    await live.api.ok("POST", VARIABLES, {"Set": {"KEY": "hunter2"}})
    paths = ("audit", "history", "overview", "expiries", "stacks/shop", "stacks/shop/deployments")
    shown = [await live.api.ok("GET", f"/shoal/{path}") for path in paths]
    shown.append(await live.api.ok("POST", f"{REMOVAL}?dry-run=true", {"Volumes": True, "Variables": True}))
    await remove(live, Volumes=True)
    await live.run(1)
    assert "hunter2" not in repr([shown, list(live.view.all(AuditRecord)), list(map(vars, caplog.records))])
    owner = replace(PROJECT, removed_services={"web": ""})
    kept = Stack(id="shop", environment="staging", variables={"KEY": "hunter2"}, project=owner)
    assert unstamped(read_stack(live.view, "shop")) == kept
    assert all_stacks(Visible().of(live.view, ("bank",))) == []


@pytest.mark.parametrize(("saved_in", "restored_in"), [(4, 4), (4, 5), (5, 3), (5, 4), (5, 5)])
async def test_a_restore_brings_back_what_was_remembered(live: Live, saved_in: int, restored_in: int) -> None:
    await set_format(live, Format(saved_in))
    await live.deploy(service("web"))
    await identify(live)
    if restored_in >= Format.FOURTH:
        await live.api.ok("POST", VARIABLES, {"Set": {"A": "1"}})
    if restored_in >= Format.FIFTH:
        inputs = {"shop_web": ServiceInputs(fingerprints=("1",))}
        await live.store.update_retrying(lambda tx: store_inputs(tx, "shop", inputs))
    backup = live.view
    await remove(live, Volumes=True, Variables=True)
    await live.run(1)
    assert all_stacks(live.view) == []
    await set_format(live, Format(restored_in))
    await restore(live, backup)
    assert unstamped(read_stack(live.view, "shop")) == unstamped(read_stack(backup, "shop"))
    assert live.view.count(Config) == (restored_in < Format.FIFTH)


@pytest.mark.parametrize("backup", ["", "b1"])
async def test_only_a_restore_carries_a_stack_and_only_a_whole_one(live: Live, backup: str) -> None:
    wanted = {"Services": [service("web")], "Remembered": "é", "Backup": backup}
    assert (await live.api("POST", PATH, wanted))[0] == 400
    assert not live.view.count(Deployment)
