"""A group's majority on one node is reported, and the advised commands spread the group."""

import pytest

from tests.support.advice import advised_commands
from tests.unit.advice.shop import FILE, add_node, deployed, nodes, succeeds
from tests.unit.deployments.command_line import Ended, Shell

REPLICAS = """
name: shop
services:
  kv: {image: "v1:1", volumes: ["data:/d"], deploy: {replicas: 3}}
volumes: {data: {name: "data-{{.Task.Slot}}"}}
"""
SERVICES = """
name: shop
services:
  kv1: {image: "v1:1", volumes: ["one:/d"]}
  kv2: {image: "v1:1", volumes: ["two:/d"]}
  kv3: {image: "v1:1", volumes: ["three:/d"]}
volumes: {one: {}, two: {}, three: {}}
"""


async def problems(shoal: Shell) -> list[dict]:
    await shoal.live.run(8)
    return [row for row in await shoal.live.api.ok("GET", "/shoal/problems") if "majority" in row["Kind"]]


@pytest.mark.parametrize("text", [REPLICAS, SERVICES], ids=["replicas", "services"])
@pytest.mark.parametrize("drained", [["host3"], ["host2", "host3"]], ids=["two on a node", "three on a node"])
async def test_after_a_drain_is_undone(shoal: Shell, text: str, drained: list[str]) -> None:
    await add_node(shoal, "host3")
    FILE.write_text(text)
    await deployed(shoal)
    assert await problems(shoal) == []
    await succeeds(shoal, *(f"node update --availability drain {name}" for name in drained))
    assert await problems(shoal) == [], "the active nodes can't do better"
    await succeeds(shoal, *(f"node update --availability active {name}" for name in drained))

    (problem,) = await problems(shoal)
    commands = advised_commands(problem["Advice"])
    assert len(commands) == len(drained)
    for command in commands:
        await shoal.follow(Ended(0, f"`{command}`", ""))
    assert await problems(shoal) == []
    assert sorted(nodes(shoal)) == ["host1", "host2", "host3"]


async def test_constraints_that_allow_nothing_better_are_no_problem(shoal: Shell) -> None:
    await add_node(shoal, "host3")
    FILE.write_text(REPLICAS.replace("3}", "3, placement: {constraints: [node.hostname!=host3]}}"))
    await deployed(shoal)
    assert len(nodes(shoal)) == 3
    assert await problems(shoal) == []
