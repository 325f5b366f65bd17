"""A `Stack` goes with its remains."""

import logging

import pytest
from msgspec.structs import replace

from cluster.objects import AuditRecord, Deployment, Network, Service, Stack
from cluster.objects.stacks.inputs import ServiceInputs
from cluster.objects.stacks.project import ProjectIdentity
from cluster.objects.stacks.stack import Defaults
from cluster.seams import SECOND
from manager.rbac.visible import Visible
from manager.removals import nodes
from manager.removals.stack_controller import PAUSE
from manager.stacks.inputs import store_inputs
from manager.stacks.records import all_stacks, read_stack, write_stack
from manager.store import View
from manager.store.tables import KINDS
from tests.unit.deployments.live import PATH, REMOVAL, Live, remove, service
from tests.unit.deployments.stack_data import DATA, change, db, mount, restore

VARIABLES = "/shoal/stacks/shop/variables"
PROJECT = ProjectIdentity(marks=("remote:1", "folder:2"), origin="the repository ann/shop")


def unstamped(stack: Stack) -> Stack:
    return replace(stack, version=0, created_version=0, created_at=0, updated_at=0)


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


async def test_another_write_of_the_stack_does_not_restart_the_countdown(live: Live) -> None:
    await live.deploy(service("web"), Expires={"After": 200})
    live.clock.jump(-200 * SECOND)
    await later(live, 150 * SECOND)
    await live.api.ok("POST", VARIABLES, {"Set": {"A": "1"}})
    await later(live, 60 * SECOND)
    assert not live.view.count(Service)


async def test_an_expired_preview_leaves_nothing(live: Live) -> None:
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


async def test_a_restore_brings_back_what_was_remembered(live: Live) -> None:
    await live.deploy(service("web"))
    await identify(live)
    await live.api.ok("POST", VARIABLES, {"Set": {"A": "1"}})
    inputs = {"shop_web": ServiceInputs(fingerprints=("1",))}
    await live.store.update_retrying(lambda tx: store_inputs(tx, "shop", inputs))
    backup = live.view
    await remove(live, Volumes=True, Variables=True)
    await live.run(1)
    assert all_stacks(live.view) == []
    await restore(live, backup)
    assert unstamped(read_stack(live.view, "shop")) == unstamped(read_stack(backup, "shop"))


@pytest.mark.parametrize("backup", ["", "b1"])
async def test_only_a_restore_carries_a_stack_and_only_a_whole_one(live: Live, backup: str) -> None:
    wanted = {"Services": [service("web")], "Remembered": "é", "Backup": backup}
    assert (await live.api("POST", PATH, wanted))[0] == 400
    assert not live.view.count(Deployment)
