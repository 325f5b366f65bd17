"""Advice about nodes, and about data that is on the wrong ones, works when it is followed."""

import inspect
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
from aiohttp.test_utils import make_mocked_request
from msgspec.structs import replace

from cluster.errors import Conflict
from cluster.objects import DataClaim, Node, ReplicatedVolume
from cluster.states import NodeState, Role
from manager.api.membership.nodes import check_not_the_last
from manager.local_volumes.by_hand import claimants
from shoal.commands.volumes.volume import volume
from tests.support.advice import advised_command
from tests.unit.advice.shop import (
    DB,
    DEPLOY,
    add_node,
    deployed,
    describe,
    edit,
    fill,
    nodes,
    refused,
    running,
    set_state,
    succeeds,
    write,
)
from tests.unit.advice.volume_commands import by_hand
from tests.unit.deployments.command_line import Ended, Shell
from worker.api.volumes import _Handlers

PLAIN = "x-shoal: {defaults: plain}"


def db_on(host: str) -> str:
    return DB.replace("}", f", deploy: {{placement: {{constraints: [node.hostname=={host}]}}}}}}")


async def test_the_removal_of_the_last_manager(shoal: Shell) -> None:
    (first,) = (node.id for node in shoal.live.view.all(Node) if node.role is Role.MANAGER)
    assert "promote another node first" in (await refused(shoal, f"node demote {first}")).err
    await succeeds(shoal, "node promote host2")
    assert "must be demoted" in (await refused(shoal, "node rm host2")).err
    await succeeds(shoal, "node demote host2")
    assert "force the removal" in (await refused(shoal, "node rm host2")).err
    await succeeds(shoal, "node rm --force host2", "node promote host1")
    check_not_the_last(shoal.live.view, shoal.live.view.get(Node, first))  # no node joins Raft here


async def test_one_task_s_data_on_two_nodes(shoal: Shell) -> None:
    await deployed(shoal, DB.replace("]", ", 'new:/n']"))
    await succeeds(shoal, "service scale -d shop_db=0")
    assert not (await by_hand(shoal, "import shop_new --node host2")).err
    await succeeds(shoal, "service scale -d shop_db=1")
    await shoal.live.run(2)
    advice = await shoal("service explain shop_db")
    await shoal.follow(advice, "=0")
    assert not (await by_hand(shoal, advised_command(advice.out, "import"))).err
    await shoal.follow(advice, "=1")
    assert len(nodes(shoal)) == 1


@pytest.mark.parametrize("imports", [True, False])
async def test_two_nodes_with_their_own_volume(shoal: Shell, imports: bool) -> None:
    await deployed(shoal, DB)
    await succeeds(shoal, "service scale -d shop_db=0")
    (claim,) = shoal.live.view.all(DataClaim)
    second = replace(claim, id="second", slot=2, node_id="host2", hostname="host2")
    await shoal.live.api.put(second)
    await add_node(shoal, "host3")
    line = "import shop_data --node host3"
    refusal = await (by_hand(shoal, line) if imports else shoal("volume abandon shop_data"))
    await shoal.follow(refusal, "--node host2")
    assert not (await by_hand(shoal, line)).err


async def test_an_import_in_place_of_a_silent_node(shoal: Shell) -> None:
    await deployed(shoal, DB)
    await set_state(shoal, "host1", NodeState.DOWN)
    line = "import shop_data --node host2"
    flag = (await by_hand(shoal, line)).err.split()[-1]
    assert not (await by_hand(shoal, f"{line} {flag}")).err
    await shoal.live.run(10)
    assert nodes(shoal) == ["host2"]


@pytest.mark.parametrize("words", ["service rm", "volume rm"])
async def test_docker_s_removal_of_guarded_data(shoal: Shell, words: str) -> None:
    await deployed(shoal, DB)
    await succeeds(shoal, "service scale -d shop_db=0")
    engine = Mock(volumes=Mock(all=lambda: [SimpleNamespace(name="shop_data")]))
    handlers = _Handlers(
        engine, Mock(), Mock(remove=AsyncMock(return_value=False), managers=Mock(present=False))
    )
    handlers._claimed = AsyncMock(
        side_effect=lambda: Mock(services=claimants(shoal.live.view, "host1"), hostname="host1")
    )
    request = make_mocked_request("DELETE", "/", match_info={"name": "shop_data"})
    with pytest.raises(Conflict) as refusal:
        await handlers.remove(request)
    if words == "service rm":
        await shoal.follow(Ended(1, "", str(refusal.value)), words)
    else:
        assert not (await by_hand(shoal, advised_command(str(refusal.value), words))).err
    assert (await handlers.remove(request)).status == 204


@pytest.mark.parametrize("ran", [True, False])
async def test_a_constraint_away_from_an_unguarded_volume(shoal: Shell, ran: bool) -> None:
    await fill(shoal, "host1", "shop_data")
    if ran:
        write(db_on("host1"), PLAIN)
        await deployed(shoal)
    write(db_on("host2"), PLAIN)
    assert "the task on that node" in (await refused(shoal)).err
    edit("host2", "host1")
    await deployed(shoal)
    assert nodes(shoal) == ["host1"]


@pytest.mark.parametrize("last_use_is_known", [True, False])
async def test_two_copies_of_an_unguarded_volume(shoal: Shell, last_use_is_known: bool) -> None:
    for time, host in enumerate(("host1", "host2"), 1):
        await fill(shoal, host, "shop_data")
        await describe(shoal, host, used_volumes={"shop_data": time} if last_use_is_known else {})
    write(db_on("host1") if last_use_is_known else DB, PLAIN)
    assert not (await by_hand(shoal, advised_command((await refused(shoal)).err, "--node host2"))).err
    await deployed(shoal)
    assert nodes(shoal) == ["host1"]


async def test_an_unguarded_volume_on_a_paused_node(shoal: Shell) -> None:
    await fill(shoal, "host1", "shop_data")
    write(DB, PLAIN)
    await deployed(shoal)
    await succeeds(shoal, "node update --availability pause host1")
    edit("v1", "v2")
    assert "Wait until that node can run the task" in (await refused(shoal)).err
    await succeeds(shoal, "node update --availability active host1")
    assert await deployed(shoal) == {"db": {"v2:1"}}


async def test_a_task_that_waits_for_another_writer(shoal: Shell) -> None:
    await succeeds(shoal, "node update --availability drain host2")
    await deployed(shoal, DB.replace("data:", "/srv/db:"))
    await succeeds(shoal, "service scale -d shop_db=0", "node update --availability active host2")
    await succeeds(shoal, f"{DEPLOY} -p other")
    await running(shoal)
    await succeeds(shoal, "service scale -d shop_db=1")
    await shoal.live.run(2)
    await shoal.follow(await shoal("service explain shop_db"), "service rm")
    assert await running(shoal) == {"other_db": {"v1:1"}}


async def test_a_conversion(shoal: Shell, monkeypatch: pytest.MonkeyPatch) -> None:
    await deployed(shoal, DB)
    await fill(shoal, "host1", "shop_data")
    edit("data: {}", "data: {driver: shoal}")
    await shoal.follow(await refused(shoal), " stop ")
    order = Mock()
    monkeypatch.setitem(inspect.unwrap(volume.commands["convert"].callback).__globals__, "_post", order)
    order.return_value = {"Node": "host1", "SetAside": ""}
    await shoal.follow(await refused(shoal), "convert")
    assert order.call_args.args[1:3] == ("shop_data", "convert")
    await shoal.live.api.put(ReplicatedVolume(id="shop_data", node_id="host1"))  # as the node would report
    await fill(shoal, "host1")
    await succeeds(shoal, DEPLOY)
