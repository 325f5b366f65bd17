"""Sessions by way of managers that do not lead, with agents in memory, on virtual time."""

import asyncio
from collections.abc import AsyncIterator

import pytest
from msgspec.structs import replace

from cluster.objects import Node, Task, TaskStatus
from cluster.protocol.messages import (
    Assignments,
    Heartbeat,
    HeartbeatAck,
    LeaderChanged,
    Removed,
    SessionRedirect,
    UsersChanged,
    VolumesChanged,
    Welcome,
)
from cluster.seams import SECOND
from cluster.states import NodeState, Role, TaskState
from cluster.system import turns
from manager.dispatcher.dispatcher import RATE_LIMIT
from manager.dispatcher.relay import relays
from manager.dispatcher.relay.relays import fewest
from manager.dispatcher.relay.streams import WINDOW, Opening, Stream, StreamClosed, Streams
from tests.fakes.clock import ManualClock, settle
from tests.fakes.relaying import Agent, MemoryWire, Spread


@pytest.fixture
async def managers() -> AsyncIterator[Spread]:
    managers = Spread()
    await managers.nodes("n1", "n2", managers="abc")
    await managers.lead("a")
    await managers.pass_time(SECOND)
    yield managers
    for manager in managers.all.values():
        await manager.end()


def kinds(messages: list[object]) -> list[type]:
    return [type(message) for message in messages if not isinstance(message, UsersChanged)]


async def joined(managers: Spread, manager: str, node_id: str) -> Agent:
    agent = Agent(managers.all[manager], node_id)
    await managers.pass_time(SECOND // 10)
    assert kinds(agent.listen()) == [Welcome, Assignments]
    return agent


async def test_a_relayed_session_is_like_any_other(managers: Spread) -> None:
    agent = await joined(managers, "b", "n1")
    leader = managers.all["a"].dispatcher
    assert leader.connected == {"n1"}
    node = managers.all["a"].store.view().get(Node, "n1")
    assert node is not None
    assert (node.status.state, node.status.address) == (NodeState.READY, "10.0.0.9")
    found = leader.observed().certificates["n1"]
    assert managers.clock.now() < found.overdue < found.expires
    status = TaskStatus(state=TaskState.ASSIGNED)
    task = Task(id="t", node_id="n1", status=status, desired_state=TaskState.RUNNING)
    await managers.all["a"].store.update(lambda tx: tx.create(task))
    await managers.pass_time(SECOND)
    (told,) = (each for each in agent.listen() if isinstance(each, Assignments))
    assert [each.id for each in told.tasks] == ["t"]


async def test_a_small_cluster_relays_only_for_an_agent_that_cannot_reach_the_leader(
    managers: Spread,
) -> None:
    async def answer(lost: str) -> type:
        agent = Agent(managers.all["c"], "n1", lost=lost)
        await managers.pass_time(SECOND)
        return kinds(agent.listen())[0]

    managers.all["c"].relay.wanted = lambda: False
    await managers.lead("b")
    await managers.pass_time(SECOND)
    assert await answer(lost="a:2377") is SessionRedirect
    assert not managers.all["c"].relay.ready
    assert [await answer(lost="b:2377") for _ in range(2)] == [SessionRedirect, Welcome]
    assert await answer(lost="") is SessionRedirect


async def test_agents_keep_their_connection_when_the_leader_is_lost(managers: Spread) -> None:
    here, elsewhere = await joined(managers, "b", "n1"), await joined(managers, "c", "n2")
    assert kinds(here.listen()) == [Assignments]  # of the other
    await managers.all["a"].end()
    managers.leader = ""
    await managers.pass_time(SECOND)
    assert kinds(here.listen()) == kinds(elsewhere.listen()) == [LeaderChanged]
    await managers.lead("b")
    await managers.pass_time(SECOND)
    assert kinds(here.listen()) == kinds(elsewhere.listen()) == [Welcome, Assignments]
    assert managers.all["b"].dispatcher.connected == {"n1", "n2"}
    assert not here.channel.closed
    assert not elsewhere.channel.closed


async def test_what_was_meant_for_the_last_leader_is_passed_over(managers: Spread) -> None:
    agent = await joined(managers, "b", "n1")
    await managers.all["a"].end()
    await managers.lead("b")
    await managers.pass_time(SECOND)
    agent.channel.to_manager.put_nowait(Heartbeat())
    assert kinds(agent.listen()) == [LeaderChanged]  # it says hello after the heartbeat
    await managers.pass_time(SECOND)
    assert kinds(agent.listen()) == [Welcome, Assignments]


async def test_a_relay_without_a_leader_sends_its_agents_away(managers: Spread) -> None:
    agent = await joined(managers, "b", "n1")
    await managers.all["a"].end()
    managers.leader = ""
    await managers.pass_time(SECOND)
    agent.listen()
    await managers.pass_time(10 * SECOND)
    assert kinds(agent.listen()) == [SessionRedirect]
    assert agent.channel.closed


async def test_the_sessions_of_a_relay_that_is_lost_end(managers: Spread) -> None:
    agent = await joined(managers, "b", "n1")
    await managers.all["b"].end()
    await settle()
    assert managers.all["a"].dispatcher.connected == frozenset()
    assert agent.serving.done()
    again = await joined(managers, "c", "n1")
    assert managers.all["a"].dispatcher.connected == {"n1"}
    assert not again.channel.closed


async def test_a_relay_answers_heartbeats_while_the_leader_is_silent(managers: Spread) -> None:
    agent = await joined(managers, "b", "n1")
    leader = managers.all["a"]
    leader.running[-1].cancel()  # as without power: nothing is closed, and nothing answered
    for wire in leader.wires:
        wire.other.other = MemoryWire()
    agent.channel.to_manager.put_nowait(Heartbeat())
    await settle()
    assert agent.listen() == [HeartbeatAck()]


async def test_heartbeats_of_many_agents_come_together(managers: Spread) -> None:
    agents = [await joined(managers, "b", node_id) for node_id in ("n1", "n2")]
    agents[0].listen()
    before = sum(wire.other.sent for wire in managers.all["a"].wires)
    for agent in agents:
        agent.channel.to_manager.put_nowait(Heartbeat())
        await managers.pass_time(SECOND // 50)
    await managers.pass_time(SECOND)
    assert sum(wire.other.sent for wire in managers.all["a"].wires) == before + 1
    for agent in agents:
        assert agent.listen() == [HeartbeatAck(), HeartbeatAck(period=SECOND)]


@pytest.mark.parametrize("frame", [b"", b"\xc1", b"\x81\xa1t\xa1\xff", b"\x90"])
async def test_what_is_no_message_ends_only_its_agents_session(managers: Spread, frame: bytes) -> None:
    bad, other = await joined(managers, "b", "n1"), await joined(managers, "b", "n2")
    bad.channel.to_manager.put_nowait(frame)  # type: ignore[arg-type]
    await managers.pass_time(SECOND // 10)
    assert bad.channel.closed
    assert bad.serving.done()
    assert bad.serving.exception() is None
    assert not other.channel.closed
    assert managers.all["a"].dispatcher.connected == {"n2"}


async def test_an_agent_that_does_not_read_holds_up_no_other(managers: Spread) -> None:
    slow, quick = await joined(managers, "b", "n1"), await joined(managers, "b", "n2")
    slow.listen()
    slow.channel.flowing.clear()
    dispatcher = managers.all["a"].dispatcher
    told = 5 * WINDOW
    for _ in range(told):
        for agent in (slow, quick):
            dispatcher.tell(agent.node_id, VolumesChanged())
    await managers.pass_time(SECOND)
    assert quick.listen().count(VolumesChanged()) == told
    assert dispatcher._term is not None
    assert dispatcher._term.sessions["n1"].congested
    slow.channel.flowing.set()
    await managers.pass_time(SECOND)
    assert slow.listen().count(VolumesChanged()) == told


async def test_a_leader_that_a_follower_cannot_reach_gets_the_agents_themselves(managers: Spread) -> None:
    agent = await joined(managers, "b", "n1")
    managers.all["c"].takes_no_relays = True
    await managers.lead("c")
    await managers.pass_time(SECOND)
    assert kinds(agent.listen()) == [LeaderChanged]
    await managers.pass_time(5 * SECOND)
    (answer,) = agent.listen()
    assert isinstance(answer, SessionRedirect)
    assert answer.leader == "c:2377"
    assert agent.channel.closed


async def test_a_node_that_is_removed_is_told_so(managers: Spread) -> None:
    agent = await joined(managers, "b", "n1")
    await managers.all["a"].store.update(lambda tx: tx.delete(Node, "n1"))
    await managers.pass_time(2 * SECOND)
    assert kinds(agent.listen())[-1] is Removed
    assert agent.channel.closed


async def test_a_manager_speaks_only_for_nodes_of_the_cluster_and_while_it_is_one(managers: Spread) -> None:
    stranger = Agent(managers.all["b"], "n1", certificate=managers.certificate("n1", "another"))
    await managers.pass_time(SECOND)
    assert stranger.listen() == []
    assert stranger.channel.closed

    def demote(tx):  # type: ignore[no-untyped-def]
        tx.update(replace(tx.get(Node, "b"), role=Role.WORKER))

    await managers.all["a"].store.update(demote)
    agent = Agent(managers.all["b"], "n1")
    await managers.pass_time(SECOND)
    assert agent.listen() == []
    assert agent.channel.closed


async def test_a_leader_of_many_sends_new_agents_to_who_has_fewer(
    managers: Spread, monkeypatch: pytest.MonkeyPatch
) -> None:
    await joined(managers, "a", "n1")  # a small cluster's agents are all the leader's
    await managers.nodes("n3", "n4", "n5", "n6")
    monkeypatch.setattr(relays, "MANY", 5)
    named = []
    for node_id in ("n2", "n3", "n4", "n5"):
        agent = Agent(managers.all["a"], node_id)
        await settle()
        (first, *_) = agent.listen()
        named.append(first.leader if isinstance(first, SessionRedirect) else "")
        if named[-1]:
            await joined(managers, named[-1][0], node_id)
    assert named.count("") == 1
    assert {"b:2377", "c:2377"} < set(named)


async def test_who_comes_back_stays(managers: Spread, monkeypatch: pytest.MonkeyPatch) -> None:
    await joined(managers, "a", "n1")
    monkeypatch.setattr(relays, "MANY", 1)
    away = Agent(managers.all["a"], "n2")
    await settle()
    assert kinds(away.listen()) == [SessionRedirect]
    await joined(managers, "a", "n2")


def test_the_fewest_sessions() -> None:
    assert fewest(10, {}) == ""
    assert fewest(10, {"b": 9, "c": 3}) == "c"
    assert fewest(3, {"b": 9, "c": 3}) == ""
    assert fewest(102, {"b": 100}) == ""  # not worth a connection more


async def test_streams_keep_their_order_and_end_with_what_was_sent() -> None:
    clock = ManualClock()
    mine, theirs = MemoryWire(), MemoryWire()
    mine.other, theirs.other = theirs, mine
    accepted: list[tuple[Opening, Stream]] = []
    here = Streams(mine, clock)
    there = Streams(theirs, clock, lambda opening, stream: accepted.append((opening, stream)))
    running = [asyncio.create_task(each.run()) for each in (here, there)]
    streams = [here.open(Opening(b"%d" % number)) for number in range(3)]
    frames = [b"%d" % number for number in range(WINDOW)]
    for frame in frames:
        for stream in streams:
            await stream.send(frame)
    for stream in streams:
        here.close(stream)
    await clock.advance(SECOND)
    assert mine.sent < WINDOW
    assert [opening.certificate for opening, _ in accepted] == [b"0", b"1", b"2"]
    for _, stream in accepted:
        assert [await stream.receive() for _ in frames] == frames
        with pytest.raises(StreamClosed):
            await stream.receive()
        assert not stream.lost
    left = here.open(Opening(b"x"))
    running[1].cancel()
    await settle()
    assert left.lost
    assert len(here) == len(there) == 0
    await asyncio.gather(*running, return_exceptions=True)
    with pytest.raises(StreamClosed):
        here.open(Opening(b"y"))


async def test_a_node_stands_in_line_once(managers: Spread, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(relays, "MANY", 1)
    first, second = (Agent(managers.all["a"], "n1", stays=False) for _ in range(2))
    monkeypatch.setattr(turns, "HELD_SECONDS", 600)
    monkeypatch.setattr(managers.all["a"].store, "turns", turns.Turns())
    with managers.all["a"].store.turns.held():
        await settle()
        assert (kinds(first.listen()), kinds(second.listen())) == ([], [SessionRedirect])
    await managers.pass_time(SECOND)
    assert kinds(first.listen()) == [Welcome, Assignments]


async def test_a_node_that_is_slowed_down_keeps_the_session_that_it_gets(managers: Spread) -> None:
    """It asks another manager while it waits. That hello must not end its session, or it would never have
    one for long."""
    for _ in range(RATE_LIMIT):
        await joined(managers, "b", "n1")
    first = Agent(managers.all["b"], "n1")
    await managers.pass_time(SECOND // 4)
    second = Agent(managers.all["c"], "n1")
    await managers.pass_time(2 * SECOND)
    assert (kinds(first.listen()), kinds(second.listen())) == ([Welcome, Assignments], [SessionRedirect])
    assert not first.channel.closed
