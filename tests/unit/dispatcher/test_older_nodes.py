"""A node gets a session only if its version reads the cluster's format."""

import pytest

from cluster.objects import Cluster as Settings
from cluster.objects import Node, NodeDescription
from cluster.objects.formats import NEWEST_FORMAT, PREVIOUS_FORMAT
from cluster.protocol.messages import Hello
from cluster.states import NodeState
from manager.dispatcher.queries.observed import Observed
from manager.problems.nodes import why_down
from tests.fakes.agent import FakeAgent
from tests.fakes.clock import settle
from tests.fakes.dispatching import Cluster, running
from tests.unit.api.upgrades import OLDER, PREVIOUS, TODAY


@pytest.mark.parametrize(
    ("format", "engine", "is_served"),
    [
        (PREVIOUS_FORMAT, OLDER, False),
        (PREVIOUS_FORMAT, PREVIOUS, True),
        (PREVIOUS_FORMAT, TODAY, True),
        (NEWEST_FORMAT, PREVIOUS, False),
        (NEWEST_FORMAT, TODAY, True),
    ],
)
async def test_a_refused_node_is_down_and_says_why(cluster: Cluster, format, engine, is_served):
    await cluster.nodes("n1")
    await cluster.put(Settings(id="c", format=int(format)))
    async with running(cluster):
        agent = FakeAgent(cluster.dispatcher, "n1")
        agent.channel.to_manager.get_nowait()
        agent.say(Hello(description=NodeDescription(engine=engine)))
        cluster.agents.append(agent)
        await settle()
        node = cluster.get(Node, "n1")
        assert bool(agent.listen()) == is_served
        assert node.status.state == (NodeState.READY if is_served else NodeState.DOWN)
        assert node.description.engine == engine
        if not is_served:
            assert why_down(cluster.store.view(), node, Observed()) == node.status.message
