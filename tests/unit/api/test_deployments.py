"""A stack's lease has one holder and ends by itself, and a stack's addresses are listed for its users."""

from typing import Any

import pytest
from msgspec.structs import replace

from cluster.objects import Node, NodeStatus, Service, Task, TaskStatus
from cluster.rbac import CALLER, Caller, UserRole
from cluster.seams import SECOND
from cluster.spec import ContainerSpec, Mount, PortConfig, ServiceSpec, TaskSpec
from cluster.states import TaskState
from cluster.values.stack_label import STACK
from manager.controller.stack_leases import DURATION, GRACE, Lease, Leases
from manager.explain.addresses import Address, open_at
from tests.unit.api.manager import Api
from tests.unit.api.replicated import mount, with_mounts

ANN = {CALLER: Caller("ann", UserRole.DEPLOYER, ("shop",)).header()}
BOB = {CALLER: Caller("bob", UserRole.DEPLOYER).header()}
LEASE = "/shoal/stacks/shop/lease"


def holder(leases: Leases, id: str, now: int, *, renewal: bool = False) -> str | None:
    found = leases.take("shop", Lease(id, "ann", "laptop", now, now), renewal=renewal)
    return found and found.id


def test_a_lease_ends_unless_it_is_renewed() -> None:
    leases = Leases()
    assert holder(leases, "a", 0) == "a"
    assert holder(leases, "a", DURATION - 1, renewal=True) == "a"
    assert holder(leases, "b", 2 * DURATION - 2) == "a"
    assert holder(leases, "b", 2 * DURATION) == "b"
    assert holder(leases, "a", 2 * DURATION, renewal=True) == "b"


def test_a_new_leader_lets_holders_come_first() -> None:
    leases = Leases()
    leases.since = 0
    assert holder(leases, "new", SECOND) is None
    assert holder(leases, "old", 2 * SECOND, renewal=True) == "old"
    assert holder(leases, "new", GRACE) == "old"


async def test_the_second_is_told_who_holds_it_and_nothing_is_written(api: Api) -> None:
    writes = api.index
    assert (await api.ok("POST", LEASE, {"ID": "1", "Holder": "laptop"}, **ANN))["Granted"]
    for id in ("1", "2"):
        await api.ok("DELETE", f"{LEASE}?id={id}", **BOB)
        state = await api.ok("POST", LEASE, {"ID": id}, **BOB)
        assert (state["Granted"], state["User"], state["Holder"]) == (False, "ann", "laptop")
    await api.ok("DELETE", f"{LEASE}?id=1", **ANN)
    assert (await api.ok("POST", LEASE, {"ID": "2"}, **BOB))["Granted"]
    assert api.index == writes


async def test_a_team_has_only_its_own_stacks(api: Api) -> None:
    assert (await api("POST", "/shoal/stacks/blog/lease", {"ID": "1"}, **ANN))[0] == 403
    assert (await api("GET", "/shoal/stacks/blog/addresses", **ANN))[0] == 403


async def test_a_host_name_without_the_ingress_comes_with_the_command(api: Api) -> None:
    for stack in ("shop", "blog"):
        route: dict[str, Any] = {"shoal.http.host": f"{stack}.test", "shoal.http.port": "80"}
        await api.service(f"{stack}_web", Labels={STACK: stack, **route})
    found = await api.ok("GET", "/shoal/stacks/shop/addresses", **ANN)
    assert found["Addresses"] == [{"Service": "shop_web", "URL": "http://shop.test/", "EveryNode": False}]
    (warning,) = found["Warnings"]
    assert "`shoal ingress enable`" in warning


@pytest.mark.parametrize(
    ("place", "hosts"),
    [
        ("", ["10.0.0.1"]),
        ("127.0.0.1,::1", ["127.0.0.1", "[::1]"]),
        ("10.0.0.0/8", ["10.0.0.1"]),
        ("eth1", ["<address in eth1>"]),
    ],
)
def test_a_restricted_port_is_listed_where_it_is_open(place: str, hosts: list[str]) -> None:
    service = Service(id="s", spec=ServiceSpec(name="web", labels={"shoal.publish.80/tcp": place}))
    node = Node(id="n", status=NodeStatus(address="10.0.0.1"))
    found = open_at(service, PortConfig(published_port=80), [node], mesh=True)
    assert list(found) == [Address("web", f"tcp://{host}:80", not place) for host in hosts]


async def test_replicas_that_a_move_has_split_are_reported(api: Api) -> None:
    spec = with_mounts("shop_db", mount("shop_data", ""))
    spec["Labels"]["shoal.affinity"] = "db"
    await api.node("n1", "host1")
    await api.node("n2", "host2")
    id = (await api.ok("POST", "/services/create", spec))["ID"]
    task = Task(
        id="t1",
        service_id=id,
        node_id="n1",
        slot=1,
        spec=TaskSpec(container_spec=ContainerSpec(mounts=[Mount(type="volume", source="shop_data")])),
        desired_state=TaskState.RUNNING,
        status=TaskStatus(state=TaskState.RUNNING),
    )
    await api.put(task)
    assert (await api.ok("GET", "/shoal/stacks/shop/addresses"))["Warnings"] == []
    await api.put(replace(task, id="t2", slot=2, node_id="n2"))
    (warning,) = (await api.ok("GET", "/shoal/stacks/shop/addresses"))["Warnings"]
    assert "run on host1, host2, and each node has its own volume shop_data" in warning


async def test_a_lease_that_another_followed_neither_writes_nor_is_renewed(api: Api) -> None:
    spec = {"Name": "shop_web", "TaskTemplate": {"ContainerSpec": {"Image": "web:1"}}}
    for id in ("1", "2"):
        await api.ok("POST", LEASE, {"ID": id})
        await api.ok("DELETE", f"{LEASE}?id={id}")
    assert (await api.ok("POST", LEASE, {"ID": "1", "Renewal": True}))["Overtaken"]
    assert (await api.ok("POST", LEASE, {"ID": "2", "Renewal": True}))["Granted"]
    for path, body in (("/services/create", spec), ("/shoal/services/batch", {"Writes": [{"Spec": spec}]})):
        assert (await api("POST", path, body, **{"X-Shoal-Lease": "shop/1"}))[0] == 503
    await api.ok("POST", "/services/create", spec, **{"X-Shoal-Lease": "shop/2"})


async def test_a_lease_that_has_ended_is_renewed_only_for_an_unchanged_stack(api: Api) -> None:
    revision = (await api.ok("POST", LEASE, {"ID": "1"}))["Revision"]
    for stack, granted in (("blog", True), ("shop", False)):
        await api.ok("DELETE", f"{LEASE}?id=1")
        await api.service(f"{stack}_web", Labels={STACK: stack})
        state = await api.ok("POST", LEASE, {"ID": "1", "Renewal": True, "Revision": revision})
        assert state["Granted"] is granted
