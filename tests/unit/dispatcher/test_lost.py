"""Nodes that are down: the others say whether their machines answer, while somebody looks."""

from msgspec.structs import replace

from cluster.objects import Node
from cluster.protocol.diagnosis import NodeReport
from cluster.protocol.messages import Diagnosis, DiagnosisRequest, Heartbeat, ManagerAddress
from cluster.seams import SECOND
from cluster.states import NodeState
from manager.dispatcher.queries.down_nodes import EVERY
from manager.dispatcher.queries.on_demand import STALE
from tests.fakes.agent import FakeAgent
from tests.fakes.clock import settle
from tests.fakes.dispatching import Cluster, running


def questions(agent: FakeAgent) -> list[DiagnosisRequest]:
    """Those for lost nodes; the ways between the others are tried, too."""
    agent.listen()
    return [each for each in agent.messages if isinstance(each, DiagnosisRequest) and each.managers]


async def lose(cluster: Cluster, node_id: str) -> None:
    node: Node = cluster.get(Node, node_id)
    status = replace(node.status, state=NodeState.DOWN, address="10.0.0.9")
    await cluster.put(replace(node, status=status))


async def say(agent: FakeAgent, reason: str) -> None:
    """Its answer to the last question."""
    question = questions(agent)[-1]
    report = NodeReport(managers={place.node_id: reason for place in question.managers})
    agent.say(Diagnosis(request=question.request, report=report))
    await settle()


async def test_the_others_are_asked_for_a_lost_node(cluster: Cluster) -> None:
    await cluster.nodes("n1", "n2", "n3")
    async with running(cluster):
        agents = [await cluster.agent(id) for id in ("n1", "n2")]
        await lose(cluster, "n3")
        assert cluster.dispatcher.observed().reached == {}
        await settle()
        (question,) = questions(agents[0])
        assert question.managers == (ManagerAddress("n3", "10.0.0.9:2377"),)
        assert (question.nodes, question.examine) == ({}, False)  # that is all that it takes
        await say(agents[0], "no answer")
        await say(agents[1], "")
        assert cluster.dispatcher.observed().reached == {"n3": {"n1": "no answer", "n2": ""}}


async def test_nobody_is_asked_unless_somebody_looks_and_a_node_is_lost(cluster: Cluster) -> None:
    await cluster.nodes("n1", "n2")
    async with running(cluster):
        agent = await cluster.agent("n1")
        await cluster.agent("n2")
        cluster.dispatcher.observed()
        await settle()
        assert questions(agent) == []
        await lose(cluster, "n2")
        await settle()
        assert questions(agent) == []


async def test_an_answer_is_renewed_and_an_old_one_forgotten(cluster: Cluster) -> None:
    await cluster.nodes("n1", "n2")
    async with running(cluster):
        agent = await cluster.agent("n1")
        await lose(cluster, "n2")
        cluster.dispatcher.observed()
        await settle()
        await say(agent, "no answer")
        cluster.dispatcher.observed()
        await settle()
        assert len(questions(agent)) == 1
        await beat(cluster, agent, EVERY)
        assert cluster.dispatcher.observed().reached == {"n2": {"n1": "no answer"}}
        await settle()
        assert len(questions(agent)) == 2
        await say(agent, "")
        await beat(cluster, agent, EVERY + STALE)
        assert cluster.dispatcher.observed().reached == {}


async def beat(cluster: Cluster, agent: FakeAgent, nanoseconds: int) -> None:
    """Let time pass while the node is heard of."""
    for _ in range(nanoseconds // SECOND):
        agent.say(Heartbeat())
        await cluster.talk(SECOND)


async def test_a_refused_certificate_is_told_until_the_node_is_back(cluster: Cluster) -> None:
    await cluster.nodes("n1")
    async with running(cluster):
        cluster.dispatcher.refused("n1", "it has expired")
        assert cluster.dispatcher.observed().refused == {"n1": "it has expired"}
        await cluster.agent("n1")
        assert cluster.dispatcher.observed().refused == {}
