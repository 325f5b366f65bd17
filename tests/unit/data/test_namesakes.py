"""Volume commands call nodes that share a hostname by their ids."""

from collections.abc import AsyncIterator
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
from msgspec.structs import replace

from cluster.errors import EITHER, Conflict, InvalidArgument, NotFound
from cluster.objects import DataClaim, Node
from cluster.volumes.catalog import Listings
from cluster.volumes.replicated import Locate
from manager.local_volumes.catalog import catalog
from manager.replicated_volumes.operations import located
from manager.replicated_volumes.survey import survey
from shoal.daemon.api.local_volumes import LocalVolumesAPI
from tests.unit.api.proxy import Proxy
from tests.unit.data.world import World, world_in

NODES = ["host1", "host2"]


def as_twin(node: Node) -> Node:
    engine = node.description.engine
    return replace(node, description=replace(node.description, engine=engine, hostname="twin"))


@pytest.fixture
async def world(tmp_path: Path) -> AsyncIterator[World]:
    async with world_in(tmp_path) as world:
        await world.drain("founder")
        mounts = [{"Type": "volume", "Source": "re_data", "Target": "/d"}]
        template = {"ContainerSpec": {"Image": "v:1", "Mounts": mounts}, "Placement": {"MaxReplicas": 1}}
        spec = {"Name": "db", "Labels": {"shoal.data.guard": "true"}, "TaskTemplate": template}
        await world.api.ok("POST", "/services/create", spec | {"Mode": {"Replicated": {"Replicas": 2}}})
        await world.live.run(40)
        for name in NODES:
            await world.change(name, as_twin)
        yield world


@pytest.mark.parametrize("is_one_down", [False, True])
async def test_the_list_tells_the_nodes_apart(world: World, is_one_down: bool) -> None:
    if is_one_down:
        await world.lose("host2")
    assert [each.node for each in catalog(world.live.view, Listings({}, {})).volumes] == NODES


@pytest.mark.parametrize("node", ["", "twin"])
async def test_each_offered_choice_reaches_its_node(world: World, node: str) -> None:
    proxy = SimpleNamespace(attached=True, call=Proxy(world.api).call)
    volumes = LocalVolumesAPI(AsyncMock(), proxy)
    volumes._hosts = AsyncMock(return_value=survey(world.live.view).hosts)
    volumes._catalog = AsyncMock(return_value=catalog(world.live.view, Listings({}, {})))
    with pytest.raises(InvalidArgument) as refusal:
        await volumes.locate("re_data", node)
    choices = [each.removeprefix("--node=") for each in refusal.value.overrides[0].split(EITHER)]
    assert [(await volumes.locate("re_data", each)).node_id for each in choices] == NODES
    with pytest.raises(NotFound):
        await volumes.locate("re_data", "other")


@pytest.mark.parametrize("node", ["", "twin"])
async def test_a_conversion_offers_the_ids(world: World, node: str) -> None:
    with pytest.raises(Conflict):  # neither choice would be accepted while two replicas mount the volume
        located(world.live.view, Locate("re_data", "convert", node=node))
    await world.api.ok("DELETE", "/services/db")
    with pytest.raises(InvalidArgument) as refusal:
        located(world.live.view, Locate("re_data", "convert", node=node))
    assert [each for each in NODES if each in str(refusal.value)] == NODES


async def test_a_shared_hostname_abandons_no_data(world: World) -> None:
    for name in NODES:
        await world.lose(name)
    response = await world.api.client.post("/shoal/data/abandon", json={"Node": "twin"})
    assert response.status == InvalidArgument.status
    await world.api.ok("POST", "/shoal/data/abandon", {"Node": "host2"})
    assert {id for each in world.live.view.all(DataClaim) for id in each.abandoned} == {"host2"}
