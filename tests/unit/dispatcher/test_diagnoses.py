"""Asking nodes how they are and how they reach each other: who is asked what, and who is waited for."""

import asyncio

import pytest

from cluster.errors import Unavailable
from cluster.protocol.diagnosis import HUNG_SECONDS, ClusterDiagnosis, NodeReport, TraceQuery
from cluster.protocol.messages import Diagnosis, DiagnosisRequest, DiagnosisStep, Heartbeat
from cluster.seams import SECOND
from manager.dispatcher.queries.diagnoses import ACK_TIMEOUT, MAX_TARGETS, TIMEOUT, _targets
from tests.fakes.agent import FakeAgent
from tests.fakes.clock import settle
from tests.fakes.dispatching import Cluster, running


def asked(agent: FakeAgent) -> DiagnosisRequest:
    """The last question that came."""
    agent.listen()
    return [message for message in agent.messages if isinstance(message, DiagnosisRequest)][-1]


def begin(cluster: Cluster, agent: FakeAgent, ahead: int = 0) -> DiagnosisRequest:
    """Its first word, with a clock that may be ahead."""
    question = asked(agent)
    agent.say(Diagnosis(request=question.request, clock=cluster.clock.now() + ahead))
    return question


def report(agent: FakeAgent, question: DiagnosisRequest) -> None:
    agent.say(
        Diagnosis(request=question.request, report=NodeReport(heard=dict.fromkeys(question.nodes, 1500)))
    )


async def beat(cluster: Cluster, nanoseconds: int) -> None:
    """Let time pass while all nodes are heard of."""
    for _ in range(nanoseconds // SECOND):
        for agent in cluster.agents:
            agent.say(Heartbeat())
        await cluster.talk(SECOND)


async def ask(cluster: Cluster, asker: str = "") -> "asyncio.Task[ClusterDiagnosis]":
    asking = asyncio.create_task(cluster.dispatcher.diagnose(asker))
    await settle()
    return asking


async def test_every_node_is_asked_about_the_others_and_answers_at_its_own_pace(cluster: Cluster) -> None:
    await cluster.nodes("n1", "n2", "n3")
    async with running(cluster):
        agents = [await cluster.agent(id) for id in ("n1", "n2", "n3")]
        asking = await ask(cluster)
        questions = [begin(cluster, agent, ahead=at * SECOND) for at, agent in enumerate(agents)]
        assert questions[0].nodes == {"n2": "10.0.0.2", "n3": "10.0.0.3"}
        assert len({question.token for question in questions}) == 1
        await beat(cluster, ACK_TIMEOUT + SECOND)  # they began in time, and take theirs
        assert not asking.done()
        for agent, question in zip(agents, questions, strict=True):
            report(agent, question)
        await settle()
        found = asking.result()
        assert [(node.id, node.answer, node.clock) for node in found.nodes] == [
            ("n1", "full", 0),
            ("n2", "full", SECOND),
            ("n3", "full", 2 * SECOND),
        ]
        assert found.nodes[0].report == NodeReport(heard={"n2": 1500, "n3": 1500})


async def test_a_silent_node_and_one_that_is_away_are_told_apart(cluster: Cluster) -> None:
    await cluster.nodes("n1", "n2", "n4")
    async with running(cluster):
        well = await cluster.agent("n1")
        await cluster.agent("n2")
        asking = await ask(cluster)
        question = begin(cluster, well)
        assert question.nodes == {"n2": "10.0.0.2"}
        report(well, question)
        await beat(cluster, TIMEOUT - SECOND)
        assert not asking.done()
        await beat(cluster, SECOND)
        answers = {node.id: node.answer for node in asking.result().nodes}
        assert answers == {"n1": "full", "n2": "silent", "n4": "away"}


async def take(agent: FakeAgent, step: int | None) -> None:
    agent.say(Diagnosis(request=asked(agent).request, step=step))
    await settle()


def allowed(agent: FakeAgent) -> int:
    """How often it was told to take its next step."""
    agent.listen()
    return sum(isinstance(message, DiagnosisStep) for message in agent.messages)


async def test_each_step_waits_for_the_slowest_node(cluster: Cluster) -> None:
    await cluster.nodes("n1", "n2")
    async with running(cluster):
        quick, slow = [await cluster.agent(id) for id in ("n1", "n2")]
        asking = await ask(cluster)
        assert asked(quick).in_steps
        for step in (1, 2):
            await take(quick, step)
            await beat(cluster, 20 * SECOND)
            assert (allowed(quick), allowed(slow)) == (step - 1, step - 1)
            await take(slow, step)
            assert (allowed(quick), allowed(slow)) == (step, step)
        report(quick, asked(quick))
        await beat(cluster, 20 * SECOND)
        report(slow, asked(slow))
        await settle()
        assert [node.answer for node in asking.result().nodes] == ["full", "full"]


@pytest.mark.parametrize("other", ["is lost", "is older", "hangs"])
async def test_no_step_waits_for_a_node_that_will_not_take_it(cluster: Cluster, other: str) -> None:
    await cluster.nodes("n1", "n2")
    async with running(cluster):
        one, two = [await cluster.agent(id) for id in ("n1", "n2")]
        asking = await ask(cluster)
        await take(one, 1)
        assert not allowed(one)
        if other == "is lost":
            two.drop()
            await settle()
        elif other == "is older":
            await take(two, None)
        else:
            await beat(cluster, TIMEOUT)
        assert allowed(one) == 1
        asking.cancel()


async def test_a_short_question_does_not_wait_for_a_silent_node(cluster: Cluster) -> None:
    await cluster.nodes("n1")
    async with running(cluster):
        agent = await cluster.agent("n1")
        asking = asyncio.create_task(cluster.dispatcher.diagnose(brief=True))
        await settle()
        assert not asked(agent).in_steps
        await cluster.clock.advance(ACK_TIMEOUT - 1)
        assert not asking.done()
        await cluster.clock.advance(1)
        assert [node.answer for node in asking.result().nodes] == ["silent"]


async def test_one_node_follows_a_packet(cluster: Cluster) -> None:
    await cluster.nodes("n1", "n2")
    query = TraceQuery(source="web", destination="db:5432")
    async with running(cluster):
        agents = [await cluster.agent(id) for id in ("n1", "n2")]
        asking = asyncio.create_task(cluster.dispatcher.trace("n2", query))
        await settle()
        question = begin(cluster, agents[1])
        assert (question.trace, question.nodes, question.examine) == (query, {}, False)
        agents[0].listen()
        assert not [message for message in agents[0].messages if isinstance(message, DiagnosisRequest)]
        told = NodeReport(trace={"Arrives": True})
        agents[1].say(Diagnosis(request=question.request, report=told))
        await settle()
        assert asking.result() == told
        assert await cluster.dispatcher.trace("n3", query) is None


async def test_a_node_that_never_ends_is_given_up(cluster: Cluster) -> None:
    await cluster.nodes("n1")
    async with running(cluster):
        agent = await cluster.agent("n1")
        asking = await ask(cluster)
        begin(cluster, agent)
        await beat(cluster, (HUNG_SECONDS - 1) * SECOND)
        assert not asking.done()
        await beat(cluster, SECOND)
        assert [node.answer for node in asking.result().nodes] == ["part"]


async def test_a_node_that_is_lost_meanwhile_is_not_waited_for(cluster: Cluster) -> None:
    await cluster.nodes("n1")
    async with running(cluster):
        agent = await cluster.agent("n1")
        asking = await ask(cluster)
        begin(cluster, agent)
        await settle()
        agent.drop()
        await settle()
        assert [node.answer for node in asking.result().nodes] == ["away"]


async def test_a_node_that_has_a_new_session_meanwhile_is_not_away(cluster: Cluster) -> None:
    await cluster.nodes("n1", "n2")
    async with running(cluster):
        one, two = [await cluster.agent(id) for id in ("n1", "n2")]
        asking = await ask(cluster)
        begin(cluster, one)
        await settle()
        one.drop()
        await cluster.agent("n1")
        report(two, begin(cluster, two))
        await settle()
        assert [node.answer for node in asking.result().nodes] == ["part", "full"]


async def test_a_worker_learns_of_its_own_ways_only(cluster: Cluster) -> None:
    await cluster.nodes("n1", "n2", "n3")
    async with running(cluster):
        agents = [await cluster.agent(id) for id in ("n1", "n2", "n3")]
        asking = await ask(cluster, "n2")
        questions = [begin(cluster, agent) for agent in agents]
        assert [sorted(question.nodes) for question in questions] == [["n2"], ["n1", "n3"], ["n2"]]
        assert [question.examine for question in questions] == [False, True, False]
        for agent, question in zip(agents, questions, strict=True):
            report(agent, question)
        await settle()
        assert asking.result().only == "n2"


async def test_two_who_ask_at_once_get_one_answer(cluster: Cluster) -> None:
    await cluster.nodes("n1")
    async with running(cluster):
        agent = await cluster.agent("n1")
        one, other = await ask(cluster), await ask(cluster)
        one.cancel()  # whoever asked may go away
        report(agent, begin(cluster, agent))
        await settle()
        assert other.result().nodes[0].answer == "full"
        assert len([each for each in agent.messages if isinstance(each, DiagnosisRequest)]) == 1


async def test_a_manager_that_does_not_lead_cannot_ask(cluster: Cluster) -> None:
    asking = await ask(cluster)
    await cluster.clock.advance(5 * SECOND)
    with pytest.raises(Unavailable, match="does not lead"):
        asking.result()


async def test_a_manager_that_was_just_elected_waits_for_the_nodes_to_come(cluster: Cluster) -> None:
    await cluster.nodes("n1")
    async with running(cluster):
        await cluster.agent("n1")
    cluster.agents.clear()
    asking = await ask(cluster)
    async with running(cluster):
        await cluster.clock.advance(SECOND)
        agent = await cluster.agent("n1")
        await cluster.clock.advance(SECOND // 5)
        report(agent, begin(cluster, agent))
        await settle()
        assert [node.answer for node in asking.result().nodes] == ["full"]


async def test_who_asks_a_leader_that_is_replaced_is_told_to_ask_again(cluster: Cluster) -> None:
    await cluster.nodes("n1")
    async with running(cluster):
        await cluster.agent("n1")
        asking = await ask(cluster)
    await settle()
    with pytest.raises(Unavailable, match="ask again"):
        asking.result()


def test_in_a_large_cluster_each_node_sends_to_some_and_is_sent_to_by_as_many() -> None:
    nodes = [f"n{number}" for number in range(3 * MAX_TARGETS)]
    targets = _targets(nodes, "")
    assert all(len(set(each) - {node}) == MAX_TARGETS for node, each in targets.items())
    received = [target for each in targets.values() for target in each]
    assert all(received.count(node) == MAX_TARGETS for node in nodes[:10])
    few = _targets(nodes[:3], "")
    assert few == {"n0": ("n1", "n2"), "n1": ("n2", "n0"), "n2": ("n0", "n1")}
    assert _targets(["n0"], "") == {"n0": ()}
