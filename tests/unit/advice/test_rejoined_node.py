"""A machine that joins anew has its data and its hostname, but neither its labels nor its pending orders."""

import pytest

from cluster.objects import Node
from cluster.states import NodeState
from tests.unit.advice.reports import claimed_marks, connect
from tests.unit.advice.shop import DB, DEPLOY, add_node, deployed, fill, nodes, refused, set_state, succeeds
from tests.unit.deployments.command_line import Shell
from tests.unit.deployments.live import remove

EXPLAIN = "service explain shop_db"


async def lose_host1(shoal: Shell, constraints: str = "node.labels.db==1, node.labels.disk == ssd") -> None:
    await succeeds(shoal, "node update --label-add db=1 --label-add disk=ssd host1")
    await deployed(shoal, DB.replace("]", f"], deploy: {{placement: {{constraints: [{constraints}]}}}}"))
    await fill(shoal, "host1", "shop_data")
    await set_state(shoal, "host1", NodeState.DOWN)


async def follow_first(shoal: Shell, text: str) -> None:
    command = text.split("`")[1].partition(" ")[2]
    assert "\n" not in command
    await succeeds(shoal, command)
    await shoal.live.run(10)


async def test_the_labels_of_a_rejoined_node_come_first(shoal: Shell) -> None:
    await lose_host1(shoal)
    await add_node(shoal, "anew")
    await connect(shoal, "host1", claimed_marks(shoal), "anew")
    await shoal.live.run(10)
    assert "anew" not in nodes(shoal)
    await follow_first(shoal, (await shoal(EXPLAIN)).out)
    assert "anew" in nodes(shoal)


@pytest.mark.parametrize("constraint", ["node.labels.db==1", "node.hostname==host1"])
async def test_a_node_is_made_to_fit_before_a_restore_to_it(shoal: Shell, constraint: str) -> None:
    await lose_host1(shoal, constraint)
    await succeeds(shoal, "node rm --force host1")
    told = await shoal(EXPLAIN)
    assert "restore volume shop_data --node host2" in told.out
    await follow_first(shoal, told.out)
    await shoal.follow(told, "abandon")
    await shoal.live.run(10)
    assert nodes(shoal) == ["host2"]


async def test_the_removal_of_a_namesake(shoal: Shell) -> None:
    for node_id in ("old", "anew"):
        await add_node(shoal, node_id)
        await connect(shoal, "host3", {}, node_id)
    await set_state(shoal, "old", NodeState.DOWN)
    _, problem = await shoal.live.api("DELETE", "/nodes/host3?force=1")
    assert problem["message"].endswith("run `shoal node rm --force old`")
    await follow_first(shoal, (await refused(shoal, "node rm --force host3")).err)
    assert [node.id for node in shoal.live.view.all(Node) if node.display_name == "host3"] == ["anew"]


@pytest.mark.parametrize("labels", ["db=1", "other=1"])
async def test_data_that_outlives_its_deletion_is_named(shoal: Shell, labels: str) -> None:
    await lose_host1(shoal, "node.labels.db==1")
    lost = shoal.live.view.get(Node, "host1")
    await set_state(shoal, "host2", NodeState.DOWN)
    await remove(shoal.live, Volumes=True, OnlyVolumes={"host1": ["shop_data"]})
    await shoal.live.run(5)
    assert "`docker volume rm shop_data`" in (await shoal("node rm --force host1 host2")).err
    await shoal.live.api.put(Node(id="anew", description=lost.description, status=lost.status))
    await set_state(shoal, "anew", NodeState.READY)
    await succeeds(shoal, f"node update --label-add {labels} anew")
    plan = await shoal(f"{DEPLOY} --dry-run")
    assert "will use existing data: volume shop_data on host1 (last mounted" in plan.out + plan.err
