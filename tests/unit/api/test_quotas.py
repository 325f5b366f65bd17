"""A stack's quota holds for every write through the manager's API, and plans and refusals say what is
left."""

import asyncio
import random
from collections.abc import Callable
from typing import Any

import pytest
from msgspec.structs import replace

from cluster.objects import ReplicatedVolume, Service, UpdateStatus, Volume, VolumeInfo
from cluster.quotas.task_limits import task_limits
from cluster.rbac import CALLER, SHARED, Caller, UserRole
from cluster.spec import Limits, NodeSpec, VolumeSpec
from cluster.states import UpdateState
from cluster.values.stack_label import STACK
from manager.orchestrator.snapshot import TaskFactory
from manager.store import Transaction
from manager.task_versions import dirty
from tests.unit.api.manager import Api, service_body
from tests.unit.api.replicated import mount

Json = dict[str, Any]
MIB = 1 << 20
ANN = {CALLER: Caller("ann", UserRole.DEPLOYER, ("shop",)).header()}
BOB = {CALLER: Caller("bob", UserRole.DEPLOYER, ("blog",)).header()}
OLGA = {CALLER: Caller("olga", UserRole.OPERATOR).header()}


def service(
    name: str, replicas: int = 1, task: Json | None = None, labels: Json | None = None, **more: Any
) -> Json:
    more = {"Mode": {"Replicated": {"Replicas": replicas}}, **more}
    made = service_body(name, Labels={STACK: name.partition("_")[0], **(labels or {})}, **more)
    made["TaskTemplate"] |= task or {}
    return made


def memory(kind: str, mebibytes: int) -> Json:
    return {"Resources": {kind: {"MemoryBytes": mebibytes * MIB}}}


async def bound(api: Api, **bounds: int) -> None:
    await api.ok("POST", "/shoal/quotas/shop", {"Bounds": bounds})


async def refusal(api: Api, spec: Json, who: dict[str, str] = ANN) -> str:
    """Create or update the service, and return why that is refused; "" if it is done."""
    known = api.manager.store.view().by_name(Service, spec["Name"])
    path = f"/services/{known.id}/update?version={known.version}" if known else "/services/create"
    status, said = await api("POST", path, spec, **who)
    assert status in (200, 201, 403), said
    return str(said.get("message", ""))


async def used(api: Api) -> Json:
    (quota,) = await api.ok("GET", "/shoal/quotas", **ANN)
    return {key: amount for key, amount in quota["Used"].items() if amount}


async def test_an_admin_sets_quotas_and_users_see_their_own(api: Api) -> None:
    await bound(api, Tasks=5, MemoryBytes=1536 * MIB)
    await api.ok("POST", "/shoal/quotas/blog", {"Priority": 3, "DefaultLimits": {"Pids": 9}})
    assert [each["Stack"] for each in await api.ok("GET", "/shoal/quotas")] == ["blog", "shop"]
    assert [each["Stack"] for each in await api.ok("GET", "/shoal/quotas", **BOB)] == ["blog"]
    for who in (ANN, OLGA):
        assert (await api("POST", "/shoal/quotas/shop", {}, **who))[0] == 403
        assert (await api("DELETE", "/shoal/quotas/shop", **who))[0] == 403
    await api.ok("DELETE", "/shoal/quotas/shop")
    assert (await api("DELETE", "/shoal/quotas/shop"))[0] == 404
    assert sorted(line for each in await api.ok("GET", "/shoal/audit") for line in each["Differences"]) == [
        "quota of blog: none → priority 3, default pids 9",
        "quota of shop: none → tasks 5, memory 1.5GiB",
        "quota of shop: tasks 5, memory 1.5GiB → none",
    ]


@pytest.mark.parametrize(
    ("wanted", "words"),
    [
        ({"Bounds": {"Tasks": -1}}, "invalid tasks -1"),
        ({"Bounds": {"Task": 1}}, "no bound 'Task': there are Tasks"),
        ({"Priority": 1001}, "from 0 to 1000"),
        ({"DefaultLimits": {"MemoryBytes": 5}}, "at least 4MiB"),
        ({"DefaultLimits": {"Pids": -1}}, "invalid default pids"),
    ],
)
async def test_a_quota_that_can_t_be_is_refused(api: Api, wanted: Json, words: str) -> None:
    status, said = await api("POST", "/shoal/quotas/shop", wanted)
    assert status == 400, said
    assert words in said["message"], said


@pytest.mark.parametrize(
    ("more", "use"),
    [
        ({"replicas": 3}, {"Tasks": 3}),
        ({"Mode": {"Global": {}}}, {"Tasks": 3}),
        (
            {"Mode": {"GlobalJob": {}}, "task": {"Placement": {"Constraints": ["node.labels.a==b"]}}},
            {"Tasks": 1},
        ),
        ({"Mode": {"ReplicatedJob": {"MaxConcurrent": 4, "TotalCompletions": 90}}}, {"Tasks": 4}),
        ({"labels": {"shoal.scale.max": "7", "shoal.scale.cpu": "50%"}}, {"Tasks": 7}),
        ({"replicas": 2, "task": memory("Reservations", 8)}, {"Tasks": 2, "MemoryBytes": 16 * MIB}),
        (
            {"task": {"Resources": {"Limits": {"NanoCPUs": 10**9}, "Reservations": {"NanoCPUs": 10**8}}}},
            {"Tasks": 1, "NanoCPUs": 10**9},
        ),
        (
            {"replicas": 2, "EndpointSpec": {"Ports": [{"TargetPort": 80}, {"TargetPort": 81}]}},
            {"Tasks": 2, "Addresses": 3, "Ports": 2},
        ),
        ({"EndpointSpec": {"Ports": [{"TargetPort": 80, "PublishMode": "host"}]}}, {"Tasks": 1, "Ports": 1}),
        ({"labels": {"shoal.http.host": "a.test", "shoal.http.port": "80"}}, {"Tasks": 1, "Addresses": 2}),
        (
            {"task": {"Networks": [{"Target": "proxy"}]}, "EndpointSpec": {"Mode": "dnsrr"}},
            {"Tasks": 1, "Addresses": 1},
        ),
    ],
)
async def test_use_is_counted_and_each_bound_holds(api: Api, more: Json, use: Json) -> None:
    await api.node("n1", "host1", spec=NodeSpec(labels={"a": "b"}))
    await api.node("n2", "host2")
    await api.ok(
        "POST", "/networks/create", {"Name": "proxy", "Driver": "overlay", "Labels": {SHARED: "true"}}
    )
    await api.ok("POST", "/services/create", service("blog_web", 50))
    for key, amount in use.items():
        await bound(api, **{key: amount - 1})
        assert "stack shop would exceed its quota" in await refusal(api, service("shop_web", **more), {})
    await bound(api, **use)
    assert not await refusal(api, service("shop_web", **more), {})
    assert await used(api) == use


async def test_own_networks_count_by_their_subnets_and_not_by_their_addresses(api: Api) -> None:
    await bound(api, Subnets=5, Addresses=0)
    own = {"Driver": "overlay", "Labels": {STACK: "shop"}}
    await api.ok("POST", "/networks/create", {"Name": "shop_a", **own})
    await api.ok(
        "POST", "/networks/create", {"Name": "shop_b", "IPAM": {"Config": [{"Subnet": "10.8.0.0/22"}]}, **own}
    )
    assert not await refusal(api, service("shop_web", task={"Networks": [{"Target": "shop_a"}]}))
    status, said = await api("POST", "/networks/create", {"Name": "shop_c", **own}, **ANN)
    assert status == 403
    assert "subnets: 1 more needed, 0 of 5 left" in said["message"]


async def test_only_what_raises_the_use_is_refused(api: Api) -> None:
    await bound(api, Tasks=10)
    assert not await refusal(api, service("shop_web", 7))
    assert "tasks: 99993 more needed, 3 of 10 left" in await refusal(api, service("shop_web", 100_000))
    await bound(api, Tasks=2)
    assert not await refusal(api, service("shop_web", 7, {"ForceUpdate": 1}))
    assert not await refusal(api, service("shop_web", 5))
    assert "1 more needed, 0 of 2 left" in await refusal(api, service("shop_web", 6))
    version = (await api.ok("GET", "/services/shop_web"))["Version"]["Index"]
    back = f"/services/shop_web/update?version={version}&rollback=previous"
    assert (await api("POST", back, service("shop_web", 5), **ANN))[0] == 403
    assert not await refusal(api, service("blog_web", 100), BOB)
    await api.ok("DELETE", "/services/shop_web", **ANN)


async def test_a_refusal_tells_nothing_of_another_stack_s_quota(api: Api) -> None:
    await bound(api, Tasks=0)
    words = await refusal(api, service("shop_web"), BOB)
    assert words
    assert "quota" not in words


async def test_writes_at_the_same_moment_do_not_share_the_last_room(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    await bound(api, Tasks=3)
    propose: Callable[..., Any] = api.manager.store._propose

    async def slowly(tx: Transaction) -> None:
        await asyncio.sleep(0.02)  # as a round of Raft lets other requests in
        await propose(tx)

    monkeypatch.setattr(api.manager.store, "_propose", slowly)
    refused = await asyncio.gather(*(refusal(api, service(f"shop_{n}")) for n in range(10)))
    assert refused.count("") == 3


async def test_an_update_that_may_roll_back_keeps_its_room(api: Api) -> None:
    await bound(api, Tasks=10)
    await refusal(api, service("shop_web", 10))
    await refusal(api, service("shop_web", 1, {"ForceUpdate": 1}, UpdateConfig={"FailureAction": "rollback"}))
    for state, tasks in ((UpdateState.UPDATING, 10), (UpdateState.COMPLETED, 1)):
        known = api.manager.store.view().by_name(Service, "shop_web")
        assert known is not None
        changed = replace(known, update_status=UpdateStatus(state=state))
        await api.manager.store.batch([lambda tx, changed=changed: tx.update(changed)])
        assert await used(api) == {"Tasks": tasks}


async def test_tasks_that_name_no_memory_do_not_slip_past_its_quota(api: Api) -> None:
    await refusal(api, service("shop_old", 3))
    await bound(api, MemoryBytes=100 * MIB)
    assert "Give it --limit-memory" in await refusal(api, service("shop_web"))
    assert "Give it --limit-memory" in await refusal(api, service("shop_old", 4))
    assert not await refusal(api, service("shop_old", 2))
    assert not await refusal(api, service("shop_web", 1, memory("Limits", 100)))
    assert "Give it --limit-memory" in await refusal(api, service("shop_web"))


async def test_default_limits_reach_tasks_count_and_change_no_service(api: Api) -> None:
    defaults = {"MemoryBytes": 64 * MIB, "NanoCPUs": 10**9, "Pids": 50}
    await api.ok("POST", "/shoal/quotas/shop", {"DefaultLimits": defaults})
    wanted = {
        "shop_plain": ({}, Limits(memory_bytes=64 * MIB, nano_cpus=10**9, pids=50)),
        "shop_own": (memory("Limits", 8), Limits(memory_bytes=8 * MIB, nano_cpus=10**9, pids=50)),
        "shop_large": (memory("Reservations", 128), Limits(memory_bytes=128 * MIB, nano_cpus=10**9, pids=50)),
        "blog_web": ({}, Limits()),
    }
    for name, (given, limits) in wanted.items():
        await api.ok("POST", "/services/create", service(name, 1, given))
        view = api.manager.store.view()
        made = view.by_name(Service, name)
        assert made is not None
        task = TaskFactory(random.Random(1)).of(view.cluster()).new_task(made, 0, slot=1)
        assert task_limits(task) == limits
        assert dirty(made, replace(task, spec_version=0), None) is False
        plan = await api.ok("POST", "/shoal/plan", {"Services": [service(name, 1, given)]})
        assert plan["Services"][0]["Action"] == "keep"
    assert (await used(api))["MemoryBytes"] == 200 * MIB


async def test_a_plan_says_what_is_left_and_its_check_refuses(api: Api) -> None:
    await bound(api, Tasks=5, Ports=1)
    await refusal(api, service("shop_web", 2))
    fits = await api.ok("POST", "/shoal/plan", {"Services": [service("shop_db")]})
    assert fits["Quotas"][0]["Left"] == {"Tasks": 2, "Ports": 1}
    assert (
        fits["Sentences"][-1]
        == "Remaining quota of stack shop after this change: tasks 2 of 5, published ports 1 of 1."
    )
    large = {"Services": [service("shop_db", 2), service("shop_cache", 2)]}
    said = (await api.ok("POST", "/shoal/plan", large))["Sentences"][-1]
    assert said == "Stack shop would exceed its quota, so this would be refused: tasks 6 of 5."
    (refused,) = (await api.ok("POST", "/shoal/plan?check=true", large, **ANN))["Refusals"]
    assert refused["Name"] == "shop_cache"
    assert "2 more needed, 1 of 5 left" in refused["Message"]
    assert (await api.ok("POST", "/shoal/plan", {"Services": [service("blog_web")]}))["Quotas"] == []


async def test_a_rollback_counts_as_one_write(api: Api) -> None:
    versions = []
    for web, db in ((9, 1), (5, 1), (1, 5)):
        await refusal(api, service("shop_web", web))
        await refusal(api, service("shop_db", db))
        versions.append(str(api.index))
    await bound(api, Tasks=3)
    for path in ("/shoal/rollback/plan", "/shoal/rollback"):
        status, said = await api("POST", path, {"To": versions[0], "Stack": "shop"}, **ANN)
        assert status == 403
        assert "4 more needed, 0 of 3 left" in said["message"]
    await api.ok("POST", "/shoal/rollback", {"To": versions[1], "Stack": "shop"}, **ANN)
    assert (await api.ok("GET", "/services/shop_web"))["Spec"]["Mode"]["Replicated"]["Replicas"] == 5


async def test_volumes_over_their_size_are_a_problem_and_get_no_company(api: Api) -> None:
    def mounting(*names: str) -> Json:
        mounts = [mount(name, target=f"/{name}") for name in names]
        return service("shop_db", task={"ContainerSpec": {"Image": "db", "Mounts": mounts}})

    await bound(api, VolumeBytes=10 * MIB)
    assert not await refusal(api, mounting("shop_data"), {})
    info = VolumeInfo(volume_id="v", capacity_bytes=4 * MIB)
    await api.put(
        ReplicatedVolume(id="shop_data", service_name="shop_db", size=5 * MIB),
        ReplicatedVolume(id="shop_left", service_name="shop_gone", size=3 * MIB),
        ReplicatedVolume(id="blog_data", size=99 * MIB),
        Volume(id="v", spec=VolumeSpec(name="shop_big", labels={STACK: "shop"}), info=info),
    )
    problem = "Stack shop is over its quota: volume size 12MiB of 10MiB. "
    problem += "Reduce the stack's usage, or ask an admin to raise the quota."
    assert problem in (await api.ok("GET", "/shoal/overview", **ANN))["Problems"]
    assert problem not in (await api.ok("GET", "/shoal/overview", **BOB))["Problems"]
    assert "volume shop_more is new, 0B of 10MiB left" in await refusal(
        api, mounting("shop_data", "shop_more"), {}
    )
    assert not await refusal(api, mounting("shop_data", "shop_left"), {})
    local = {"ContainerSpec": {"Image": "db", "Mounts": [mount("shop_cache", driver="local")]}}
    assert not await refusal(api, service("shop_web", task=local), {})


async def test_a_cluster_volume_needs_room_for_its_capacity(api: Api) -> None:
    def volume(name: str) -> Json:
        access = {"Scope": "single", "Sharing": "all", "MountVolume": {}}
        spec = {"AccessMode": access, "CapacityRange": {"RequiredBytes": 6 * MIB}}
        return {"Name": name, "Driver": "disks", "ClusterVolumeSpec": spec}

    await bound(api, VolumeBytes=10 * MIB)
    await api.ok("POST", "/volumes/create", volume("shop_a"))
    await api.ok("POST", "/volumes/create", volume("blog_a"))
    status, said = await api("POST", "/volumes/create", volume("shop_b"))
    assert status == 403
    assert "volume size: 6MiB more needed, 4MiB of 10MiB left" in said["message"]


def urgent(replicas: int = 2, task: Json | None = None, priority: int = 10, **more: Any) -> Json:
    labels = {"shoal.priority": str(priority), **more.pop("labels", {})}
    return service("shop_prio", replicas, memory("Reservations", 64) | (task or {}), labels, **more)


@pytest.mark.parametrize(
    ("spec", "words"),
    [
        (urgent(3), "more replicas at priority 10"),
        (urgent(labels={"shoal.scale.max": "9", "shoal.scale.cpu": "50%"}), "more replicas"),
        (urgent(task=memory("Reservations", 20_000)), "more reservations"),
        (urgent(task={"Placement": {"Constraints": ["node.role==manager"]}}), "another placement"),
        (
            urgent(EndpointSpec={"Ports": [{"TargetPort": 80, "PublishedPort": 80, "PublishMode": "host"}]}),
            "other ports",
        ),
        (urgent(UpdateConfig={"Order": "start-first"}), "start before the old ones stop"),
    ],
)
async def test_more_room_at_a_priority_takes_an_operator_or_a_grant(api: Api, spec: Json, words: str) -> None:
    assert not await refusal(api, urgent(), OLGA)
    said = await refusal(api, spec)
    assert words in said, said
    assert "takes the role operator" in said, said
    await api.ok("POST", "/shoal/quotas/shop", {"Priority": 9})
    assert words in await refusal(api, spec)
    await api.ok("POST", "/shoal/quotas/shop", {"Priority": 10})
    assert not await refusal(api, spec)
    assert "priority 11" in await refusal(api, urgent(priority=11))


async def test_a_deployer_updates_and_shrinks_a_service_with_a_priority(api: Api) -> None:
    assert "priority 10" in await refusal(api, urgent())
    await refusal(api, urgent(), OLGA)
    pinned = {"ContainerSpec": {"Image": "nginx:2"}, "Placement": {"Platforms": [{"OS": "linux"}]}}
    assert not await refusal(api, urgent(task=pinned))
    assert not await refusal(api, urgent(1, memory("Reservations", 32), priority=5))
    assert not await refusal(api, urgent(9, priority=0))


async def test_a_granted_priority_does_not_leave_its_stack(api: Api) -> None:
    anywhere = {CALLER: Caller("dan", UserRole.DEPLOYER).header()}
    await api.ok("POST", "/shoal/quotas/shop", {"Priority": 10})
    assert not await refusal(api, urgent(), anywhere)
    assert "another stack" in await refusal(api, urgent(labels={STACK: "blog"}), anywhere)
