"""Which networks a node finds for whom."""

import json
from types import SimpleNamespace
from typing import Any

import pytest
from aiohttp.test_utils import make_mocked_request

from cluster.errors import NotFound
from cluster.objects import Task
from cluster.protocol.dataplane import EndpointRecord, NetworkRecord, ServiceRecord
from cluster.rbac import SHARED, UserRole
from cluster.values.stack_label import STACK
from netplane.errors import NetworkNotFound
from shoal.daemon.api.networks import NetworksAPI
from tests.fakes.clock import ManualClock
from tests.unit.daemon.api_client import asking


def node() -> NetworksAPI:
    def network(name: str) -> Any:
        if name != "br6":
            raise NetworkNotFound(name)
        return SimpleNamespace(id="br6id", name="br6")

    engine: Any = SimpleNamespace(network=SimpleNamespace(network=network), cluster_networks=dict)
    proxy: Any = SimpleNamespace(attached=False)
    members: Any = None
    return NetworksAPI(engine, proxy, members, ManualClock())


@pytest.mark.parametrize(
    ("name", "words"),
    [
        ("br6", "The network br6 cannot be used with services. Only networks scoped to the swarm"),
        ("br7", "network br7 not found$"),
    ],
)
async def test_a_network_of_the_node_is_none_for_services(name: str, words: str) -> None:
    """docker looks up the networks of `service create` by this call."""
    request = make_mocked_request("GET", f"/networks/{name}?scope=swarm", match_info={"id": name})
    with pytest.raises(NotFound, match=words) as refused:
        await node().inspect(request)
    assert str(refused.value).startswith(f"network {name} not found")


def worker() -> NetworksAPI:
    """Return the API of a worker with a task of each of the stacks a and b, both in the shared `proxy`."""
    labels = {"a_default": {STACK: "a"}, "b_default": {STACK: "b"}, "proxy": {SHARED: "true"}}
    records = {
        id: NetworkRecord(id=id, name=id, driver="overlay", labels=each) for id, each in labels.items()
    }
    tasks = [Task(id=f"t{s}", service_id=f"s{s}", service_labels={STACK: s}) for s in "ab"]
    known = SimpleNamespace(
        peers={},
        addresses={},
        services=[
            ServiceRecord(network_id="proxy", service_id=f"s{s}", name=f"{s}_web", stack=s) for s in "ab"
        ]
        + [ServiceRecord(network_id="proxy", service_id=f"far{s}", name=f"{s}_far", stack=s) for s in "ab"],
        endpoints=[
            EndpointRecord(
                network_id="proxy",
                task_id=f"t{s}",
                task_name=f"{s}_web.1",
                service_id=f"s{s}",
                node_id="n",
                address="10.0.0.2/24",
            )
            for s in "ab"
        ],
    )

    def no_local(name: str) -> None:
        raise NetworkNotFound(name)

    async def drops() -> tuple[dict[str, Any]]:
        return ({},)

    network = SimpleNamespace(
        network=no_local,
        networks=dict,
        known=lambda _: known,
        drops=drops,
        own_place=lambda _: None,
        residents=lambda _: {"a": "10.0.0.2/24", "b": "10.0.0.3/24"},
        sandboxes=lambda: {s: SimpleNamespace(macs={}, addresses6={}) for s in "ab"},
        specs=lambda: {s: SimpleNamespace(task_id=f"t{s}") for s in "ab"},
    )
    runtime = SimpleNamespace(get=lambda id: (SimpleNamespace(name=f"{id}_web.1"),))
    engine: Any = SimpleNamespace(network=network, runtime=runtime, cluster_networks=lambda: records)
    nothing: Any = SimpleNamespace(attached=False)
    return NetworksAPI(engine, nothing, nothing, ManualClock(), lambda: tasks)


async def inspected(name: str) -> Any:
    request = make_mocked_request("GET", f"/networks/{name}?verbose=true", match_info={"id": name})
    response: Any = await worker().inspect(request)
    return json.loads(response.body)


async def test_on_a_worker_a_team_sees_only_its_own_and_shared_networks() -> None:
    with asking(UserRole.DEPLOYER, "a"):
        listed: Any = await worker().index(make_mocked_request("GET", "/networks"))
        assert [each["Name"] for each in json.loads(listed.body)] == ["a_default", "proxy"]
        for name in ("b_default", "b_"):
            with pytest.raises(NotFound):
                await inspected(name)


async def test_in_a_shared_network_a_team_sees_only_its_own_services_and_containers() -> None:
    everything = await inspected("proxy")
    assert (list(everything["Services"]), list(everything["Containers"])) == (
        ["a_web", "b_web", "a_far", "b_far"],
        ["a", "b"],
    )
    with asking(UserRole.DEPLOYER, "a"):
        seen = await inspected("proxy")
    assert (list(seen["Services"]), list(seen["Containers"])) == (["a_web", "a_far"], ["a"])
