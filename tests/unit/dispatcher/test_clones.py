"""Of two machines with one identity, the one that is connected and answers keeps it."""

import pytest

from cluster.objects import Node, NodeDescription
from cluster.protocol.clones import Claim
from cluster.protocol.messages import Heartbeat, Hello, IdentityTaken, Leaving, Ping, Welcome
from cluster.seams import SECOND
from manager.dispatcher.clones import ANSWER_WITHIN, MAX_REPORTED, POLL, REPORTED_FOR, SENIORITY
from tests.fakes.agent import FakeAgent
from tests.fakes.clock import settle
from tests.fakes.dispatching import Cluster, running

HERE, THERE = "10.0.0.1", "10.0.0.7"


async def machine(cluster: Cluster, instance: str, address: str) -> FakeAgent:
    agent = FakeAgent(cluster.dispatcher, "n1")
    agent.channel.to_manager.get_nowait()
    agent.say(Hello(description=NodeDescription(), address=address, instance=instance))
    cluster.agents.append(agent)
    await settle()
    return agent


async def wait(cluster: Cluster, duration: int, answering: FakeAgent | None = None) -> None:
    for _ in range(duration // POLL):
        if answering is not None and Ping() in answering.listen():
            answering.say(Heartbeat())
        await settle()
        await cluster.clock.advance(POLL)


@pytest.mark.parametrize(("instance", "address"), [("b", THERE), ("b", HERE), ("a", THERE)])
async def test_a_clone_is_refused(cluster: Cluster, instance: str, address: str) -> None:
    await cluster.nodes("n1")
    async with running(cluster):
        original = await machine(cluster, "a", HERE)
        clone = await machine(cluster, instance, address)
        clone.say(Leaving())
        await wait(cluster, SECOND, original)
        assert clone.listen() == [IdentityTaken(holder=HERE)]
        assert not original.channel.closed
        assert not cluster.dispatcher.has_left("n1")
        assert cluster.get(Node, "n1").status.address == HERE
        assert cluster.dispatcher.observed().clones == {}


async def test_a_machine_moves_while_its_session_lingers(cluster: Cluster) -> None:
    await cluster.nodes("n1")
    async with running(cluster):
        before = await machine(cluster, "a", HERE)
        after = await machine(cluster, "b", THERE)
        before.say(Heartbeat())  # it was still on its way
        await wait(cluster, ANSWER_WITHIN + 5 * POLL)
        assert isinstance(after.listen()[0], Welcome)
        assert cluster.get(Node, "n1").status.address == THERE
        assert cluster.get(Node, "n1").status.down_at == 0


async def test_a_new_leader_waits_for_the_original(cluster: Cluster) -> None:
    await cluster.nodes("n1")
    async with running(cluster):
        await machine(cluster, "a", HERE)
    async with running(cluster):
        clone = await machine(cluster, "b", THERE)
        await wait(cluster, SECOND)
        await wait(cluster, SECOND, await machine(cluster, "a", HERE))
        assert clone.listen() == [IdentityTaken(holder=HERE)]


async def test_clones_are_listed_while_they_report(cluster: Cluster) -> None:
    await cluster.nodes("n1")
    async with running(cluster):
        for number in range(MAX_REPORTED + 1):
            await cluster.dispatcher.judge("n1", Claim("b", f"10.0.1.{number}", refused=True))
        assert len(cluster.dispatcher.observed().clones["n1"]) == MAX_REPORTED
        await cluster.clock.advance(REPORTED_FOR)
        assert cluster.dispatcher.observed().clones == {}


@pytest.mark.parametrize(
    ("claim", "gives_way"),
    [
        (Claim("b", THERE), False),
        (Claim("b", THERE, choice=1), True),
        (Claim("a", HERE, choice=1), False),
        (Claim("b", THERE, watched_for=SENIORITY), False),
        (Claim("b", THERE, watched_for=2 * SENIORITY), True),
    ],
)
async def test_a_manager_gives_way_to_its_successor(cluster: Cluster, claim: Claim, gives_way: bool) -> None:
    await cluster.nodes("n1")
    async with running(cluster):
        own = await machine(cluster, "a", HERE)
        cluster.dispatcher._term.clones.give_way("n1", claim)
        await settle()
        assert (IdentityTaken(holder=claim.address, choice=claim.choice) in own.listen()) == gives_way
