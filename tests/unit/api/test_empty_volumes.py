"""A change that would start a service on an empty volume is refused, or made with a warning."""

from operator import methodcaller
from typing import Any

import pytest
from msgspec.structs import replace

from cluster.objects import Node, ReplicatedVolume, Service, Task
from cluster.rbac import CALLER, Caller, UserRole
from cluster.spec import NodeSpec
from cluster.states import Availability
from cluster.volumes.empty_volumes import FLAG, HEADER, REFUSE
from manager.admission.data_loss import Level, losses
from tests.unit.api.manager import Api
from tests.unit.api.replicated import host, mount, with_mounts

Json = dict[str, Any]
GUARD = {HEADER: REFUSE}
LOCAL, REPLICATED = mount("s_old", ""), mount("s_copied")
NFS = mount("s_new", "local", type="nfs", device=":/x", o="addr=192.0.2.1")


def db(*mounts: Json, **changes: Any) -> Json:
    return with_mounts("s_db", *mounts, **changes)


TWO = {"Replicated": {"Replicas": 2}}
"""So many replicas can't be given the driver of a replicated volume."""


async def cluster(api: Api) -> None:
    """host1 has local volumes with content; s_copied and s_converted are replicated ones on host2."""
    await host(api, 1, "s_old", "s_filled", "s_converted", "s_slot-1")
    await host(api, 2)
    await api.put(*(ReplicatedVolume(id=name, node_id="n2") for name in ("s_copied", "s_converted")))


async def update(api: Api, spec: Json, query: str = "", **headers: str) -> tuple[int, Any]:
    version = (await api.ok("GET", "/services/s_db"))["Version"]["Index"]
    return await api("POST", f"/services/s_db/update?version={version}{query}", spec, **headers)


@pytest.mark.parametrize(
    ("old", "new", "words"),
    [
        (db(LOCAL), db(mount("s_old")), "`shoal volume convert s_old`"),
        (db(REPLICATED), db(mount("s_copied", ""), Mode=TWO), "is replicated. The data is on host2"),
        (db(LOCAL), db(mount("s_new", "")), "its data is in volume s_old on host1"),
        (db(REPLICATED), db(mount("s_new", target="/d/")), "its data is in volume s_copied on host2"),
        (db(mount("s_slot-{{.Task.Slot}}", "")), db(mount("s_slot-{{.Task.Slot}}")), "convert s_slot-1"),
        (db(LOCAL), db(LOCAL, constraint="node.hostname==host2"), "the volume is on host1"),
        (
            db(mount("s_converted", ""), Mode={"Replicated": {"Replicas": 0}}),
            db(mount("s_converted", ""), Mode=TWO),
            "driver",
        ),
    ],
)
async def test_such_a_change_is_refused_on_request(api: Api, old: Json, new: Json, words: str) -> None:
    await cluster(api)
    await api.ok("POST", "/services/create", old)
    for path in ("/shoal/plan", "/shoal/plan?check=true"):
        (planned,) = (await api.ok("POST", path, {"Services": [new]}))["EmptyVolumes"]
        assert words in planned["Message"]
    index = api.index
    status, said = await update(api, new, **GUARD)
    assert (status, api.index) == (409, index)
    assert words in said["message"]
    assert FLAG in said["message"]
    assert await update(api, new) == (200, {"Warnings": [planned["Message"]]})


@pytest.mark.parametrize(
    ("old", "new"),
    [
        (db(mount("s_converted", "")), db(mount("s_converted"))),
        (db(mount("s_unused", "")), db(mount("s_unused"))),
        (db(mount("s_unused", "")), db(mount("s_new", ""))),
        (db(LOCAL), db(mount("s_filled", ""))),
        (db(LOCAL), db(REPLICATED)),
        (db(LOCAL), db(NFS)),
        (db(LOCAL), db(LOCAL, mount("s_new", "", "/other"))),
        (db(LOCAL), db(LOCAL, constraint="node.hostname==host1")),
        (db(REPLICATED), db(REPLICATED, constraint="node.hostname==host1")),
        (db(LOCAL, Mode={"Global": {}}), db(LOCAL, constraint="node.hostname==host2", Mode={"Global": {}})),
        (
            db(mount("s_slot-{{.Task.Slot}}", "")),
            db(mount("s_slot-{{.Task.Slot}}", ""), Mode={"Replicated": {"Replicas": 3}}),
        ),
    ],
)
async def test_other_changes_pass(api: Api, old: Json, new: Json) -> None:
    await cluster(api)
    await api.ok("POST", "/services/create", old)
    assert await update(api, new, **GUARD) == (200, {"Warnings": None})


async def test_a_new_service_and_a_rollback_are_looked_at_too(api: Api) -> None:
    await cluster(api)
    assert (await api("POST", "/services/create", db(mount("s_old")), **GUARD))[0] == 409
    await api.ok("POST", "/services/create", db(mount("s_converted", ""), Mode=TWO))
    await update(api, db(mount("s_converted")))
    assert (await update(api, db(), "&rollback=previous", **GUARD))[0] == 409


async def test_a_refusal_tells_nothing_of_another_stack_s_volume(api: Api) -> None:
    await cluster(api)
    bob, spec = (
        {CALLER: Caller("bob", UserRole.DEPLOYER, ("b",)).header()},
        with_mounts("b_db", mount("s_old")),
    )
    assert (await api("POST", "/services/create", spec, **GUARD, **bob))[0] == 403
    assert "host1" not in str(await api.ok("POST", "/shoal/plan?check=true", {"Services": [spec]}, **bob))


@pytest.mark.parametrize(("second", "warnings"), [("host1", 0), ("host2", 1)])
async def test_a_plan_warns_of_a_local_volume_on_two_nodes(api: Api, second: str, warnings: int) -> None:
    await cluster(api)
    services = [
        with_mounts(name, mount("s_files", ""), constraint=f"node.hostname=={where}")
        for name, where in (("s_web", "host1"), ("s_worker", second))
    ]
    sentences = (await api.ok("POST", "/shoal/plan", {"Services": services}))["Sentences"]
    assert sum("s_web on host1; s_worker on" in each for each in sentences) == warnings


async def test_mounts_in_another_order_restart_no_task(api: Api) -> None:
    """`docker service update` sorts them, whatever it changes."""
    mounts = [{"Type": "volume", "Source": name, "Target": f"/{name}"} for name in ("wal", "data")]
    await api.service("db", TaskTemplate={"ContainerSpec": {"Image": "x", "Mounts": mounts}})
    before = await api.ok("GET", "/services/db")
    spec = before["Spec"] | {"Labels": {"shoal.failover.after": "never"}}
    spec["TaskTemplate"] = {"ContainerSpec": {"Image": "x", "Mounts": mounts[::-1]}}
    await api.ok("POST", f"/services/db/update?version={before['Version']['Index']}", spec)
    assert (await api.ok("GET", "/services/db"))["Spec"]["TaskTemplate"] == before["Spec"]["TaskTemplate"]


async def test_a_replicated_volume_s_name_is_checked_at_once(api: Api) -> None:
    mount = {
        "Type": "volume",
        "Source": "d",
        "Target": "/d",
        "VolumeOptions": {"DriverConfig": {"Name": "shoal"}},
    }
    spec = {"Name": "db", "TaskTemplate": {"ContainerSpec": {"Image": "x", "Mounts": [mount]}}}
    status, said = await api("POST", "/services/create", spec)
    assert status == 400
    assert "volume name" in said["message"]


@pytest.mark.parametrize("drained", [False, True])
async def test_a_new_service_away_from_its_data_is_only_warned_of(api: Api, drained: bool) -> None:
    await cluster(api)
    near = {"Services": [db(LOCAL)]}
    assert (await api.ok("POST", "/shoal/plan", near))["UnreachedVolumes"] == []
    if drained:
        node = api.manager.store.view().get(Node, "n1")
        assert node is not None
        spec = NodeSpec(availability=Availability.DRAIN)
        await api.manager.store.update(lambda tx: tx.update(replace(node, spec=spec)))
    new = db(LOCAL, constraint="" if drained else "node.hostname==host2")
    plan = await api.ok("POST", "/shoal/plan", {"Services": [new]})
    (told,) = plan["UnreachedVolumes"]
    assert "empty volume s_old: its data is on host1" in told["Message"]
    assert plan["EmptyVolumes"] == []
    assert f"Warning: {told['Message']}." in plan["Sentences"]
    status, said = await api("POST", "/services/create", new, **GUARD)
    assert (status, said["Warnings"]) == (201, [told["Message"]])


async def test_a_plan_warns_of_the_data_that_a_removed_stack_left(api: Api) -> None:
    async def warnings(spec: Json) -> list[str]:
        return list((await api.ok("POST", "/shoal/plan", {"Services": [spec]}))["Warnings"])

    await host(api, 1, "s_old", "s_slot-1", "other_db", "s_x_db")
    slots = mount("s_slot-{{.Task.Slot}}", "", "/e")
    (existing,) = await warnings(db(LOCAL, slots))
    assert existing.startswith("stack s is new, but s_db will use existing data: volume s_old on host1")
    changed = db(mount("s_new", ""), slots)
    existing, told = await warnings(changed)
    assert "existing data: volume s_slot-1 on host1" in existing
    assert "no service would mount (s_old on host1)" in told
    await api.ok("POST", "/services/create", changed)
    assert await warnings(changed) == []


async def test_a_plan_names_the_volumes_that_nobody_has(api: Api) -> None:
    await cluster(api)
    await api.ok("POST", "/services/create", with_mounts("s_other", mount("s_used", "")))
    mounts = (mount(name, "", f"/{name}") for name in ("s_old", "s_copied", "s_used", "typo"))
    assert (await api.ok("POST", "/shoal/plan", {"Services": [db(*mounts)]}))["UnknownVolumes"] == ["typo"]


@pytest.mark.parametrize(
    ("old", "new", "told"),
    [
        (LOCAL, {"Type": "tmpfs", "Target": "/d"}, True),
        (LOCAL, mount("s_new", "", "/d/db"), True),
        (mount("s_old", "", "/d/db"), mount("s_new", ""), True),
        (LOCAL, mount("s_filled", "", "/d/db"), False),
        (LOCAL, mount("s_new", "", "/d2"), True),
        (mount("s_unused", ""), {"Type": "tmpfs", "Target": "/d"}, False),
    ],
)
async def test_a_plan_names_data_that_gives_way_to_another_mount(
    api: Api, old: Json, new: Json, told: bool
) -> None:
    await cluster(api)
    await api.ok("POST", "/services/create", db(old))
    found = (await api.ok("POST", "/shoal/plan", {"Services": [db(new)]}))["UnreachedVolumes"]
    assert ["in volume s_old on host1" in each["Message"] for each in found] == [True] * told


@pytest.mark.parametrize(
    ("uses", "constraint", "words"),
    [
        ((9, 5), "", ""),
        ((5, 9), "", ""),
        ((9, 0), "", "host1, host2 each have a volume s_old, and it is not known which was used last"),
        ((0, 0), "node.hostname==host2", ""),
        (
            (9, 5),
            "node.hostname==host2",
            "on older data in volume s_old: the most recently used copy is on host1",
        ),
    ],
)
async def test_a_plan_tells_if_a_task_may_not_get_the_volume_that_was_used_last(
    api: Api, uses: tuple[int, int], constraint: str, words: str
) -> None:
    for number, at in enumerate(uses, 1):
        await host(api, number, "s_old")
        node = api.manager.store.view().get(Node, f"n{number}")
        assert node is not None
        has = replace(node.description, used_volumes={"s_old": at} if at else {})
        await api.manager.store.update(methodcaller("update", replace(node, description=has)))
    plan = await api.ok("POST", "/shoal/plan", {"Services": [db(LOCAL, constraint=constraint)]})
    assert [words in each["Message"] for each in plan["UnreachedVolumes"]] == [True] * bool(words)


@pytest.mark.parametrize(
    ("old", "new", "told"),
    [
        (db(LOCAL), db(), 1),
        (db(REPLICATED), db(), 1),
        (db(LOCAL), db({"Type": "bind", "Source": "/redis", "Target": "/d"}), 1),
        (db(mount("s_unused", "")), db(), 0),
        (
            db(mount("s_slot-{{.Task.Slot}}", "")),
            db(mount("s_slot-{{.Task.Slot}}", ""), Mode={"Replicated": {"Replicas": 0}}),
            0,
        ),
    ],
)
async def test_a_plan_tells_of_a_removed_mount_with_data(api: Api, old: Json, new: Json, told: int) -> None:
    await cluster(api)
    await api.ok("POST", "/services/create", old)
    found = (await api.ok("POST", "/shoal/plan", {"Services": [new]}))["UnreachedVolumes"]
    assert ["would no longer mount" in each["Message"] for each in found] == [True] * told


async def test_an_update_that_leaves_the_node_with_the_data_is_told(api: Api) -> None:
    await cluster(api)
    id = (await api.ok("POST", "/services/create", db(LOCAL)))["ID"]
    await api.put(Task(id="t", service_id=id, node_id="n1", running_at=1))
    view = api.manager.store.view()
    old = view.get(Service, id)
    assert old is not None
    task = replace(old.spec.task_template, force_update=1)
    new = replace(old, spec=replace(old.spec, task_template=task))
    (told,) = losses(view, old, new, ["n2"])
    assert told.level is Level.UNREACHED
    assert "local volume s_old: the volume is on host1" in told.message
    assert losses(view, old, new, ["n1"]) == losses(view, old, old, ["n2"]) == []
