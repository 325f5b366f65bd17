"""Nodes that lose each other's packets are found while somebody looks."""

import pytest

from cluster.protocol.diagnosis import NodeReport
from cluster.protocol.messages import Diagnosis, DiagnosisRequest
from tests.fakes.agent import FakeAgent
from tests.fakes.clock import settle
from tests.fakes.dispatching import Cluster, running


async def answer(agents: list[FakeAgent], deaf: str) -> None:
    """All hear each other, except that one."""
    await settle()
    for agent in agents:
        agent.listen()
        (*_, question) = (each for each in agent.messages if isinstance(each, DiagnosisRequest))
        heard = {} if agent.node_id == deaf else dict.fromkeys(question.nodes, 1500)
        agent.say(Diagnosis(request=question.request, report=NodeReport(heard=heard)))
    await settle()


@pytest.mark.parametrize(("again", "lost"), [("n1", {("n2", "n1"), ("n3", "n1")}), ("", set())])
async def test_a_loss_is_told_when_it_is_there_twice(
    cluster: Cluster, again: str, lost: set[tuple[str, str]]
) -> None:
    await cluster.nodes("n1", "n2", "n3")
    async with running(cluster):
        agents = [await cluster.agent(id) for id in ("n1", "n2", "n3")]
        assert cluster.dispatcher.observed().lost_ways == set()
        await answer(agents, "n1")
        assert cluster.dispatcher.observed().lost_ways == set()
        await answer(agents, again)
        assert cluster.dispatcher.observed().lost_ways == lost
