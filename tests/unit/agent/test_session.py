"""How an agent finds the leader, and how it leaves one that fell silent; on virtual time."""

import asyncio
import random
from collections.abc import AsyncIterator, Iterable, Sequence

import pytest

from cluster.objects import NodeDescription
from cluster.protocol.messages import (
    AgentMessage,
    Assignments,
    Heartbeat,
    HeartbeatAck,
    Hello,
    LeaderChanged,
    Leaving,
    ManagerAddress,
    ManagerMessage,
    Removed,
    RestartAck,
    SessionRedirect,
    Welcome,
)
from cluster.seams import MILLISECOND, SECOND
from tests.fakes.clock import ManualClock, settle
from worker.agent.find_leader import Channel, SessionChannel, SessionClosed
from worker.agent.session import (
    FORMER_MANAGERS,
    HANG_TIMEOUT,
    LEAVE_TIMEOUT,
    MAX_GUESSES,
    RESTART_ACK_TIMEOUT,
    Session,
    former_managers,
)

MANAGERS = tuple(ManagerAddress(name, name) for name in ("a", "b", "c"))


class FakeChannel:
    """One connection to a manager of the world's."""

    def __init__(self, world: "World", address: str) -> None:
        self.world = world
        self.address = address
        self.closed = False
        self.sent: list[AgentMessage] = []
        self.frames: asyncio.Queue[ManagerMessage | None] = asyncio.Queue()  # None: it was closed

    async def send(self, message: AgentMessage) -> None:
        if self.closed:
            raise SessionClosed("closed")
        if self.address in self.world.dark:
            return
        self.sent.append(message)
        if isinstance(message, Heartbeat):
            self.world.beats.append(self.world.clock.monotonic())
            self.frames.put_nowait(HeartbeatAck(period=self.world.period))
        if isinstance(message, Hello):
            if self.world.removed:
                self.frames.put_nowait(Removed(message="removed"))
            elif self.world.leader == self.address or message.unreachable in self.world.relayed_to:
                self.frames.put_nowait(Welcome(session_id=self.address, heartbeat_period=SECOND))
            else:
                named = self.world.named
                self.frames.put_nowait(SessionRedirect(leader=self.world.leader, managers=named))

    async def receive(self) -> ManagerMessage:
        message = await self.frames.get()
        if message is None:
            raise SessionClosed("closed")
        if self.address in self.world.dark:
            await asyncio.Event().wait()
        return message

    async def close(self) -> None:
        self.closed = True
        self.frames.put_nowait(None)
        if self.address in self.world.dark:
            await self.world.clock.sleep(SECOND)  # a peer that never answers the closing handshake


class World:
    """Three managers, an agent's handler and its connector."""

    def __init__(self) -> None:
        self.clock = ManualClock()
        self.leader = "a"
        self.dark: set[str] = set()  # without power
        self.refusing: set[str] = set()  # without a daemon
        self.relayed_to: set[str] = set()  # followers reach these leaders
        self.removed = False
        self.period = 0  # as heartbeats are answered
        self.beats: list[int] = []
        self.named = MANAGERS  # by those that do not lead
        self.others: tuple[str, ...] = ()
        self.channels: list[FakeChannel] = []
        self.sessions: list[tuple[str, int]] = []
        self.given: list[SessionChannel] = []
        self.handled: list[ManagerMessage] = []
        self.handling = 0
        self.session = Session(self, self, MANAGERS, self.clock, random.Random(1))

    async def connect(self, address: str) -> FakeChannel:
        if address in self.dark:
            await self.clock.sleep(3 * SECOND)
            raise SessionClosed(f"can't reach manager {address}")
        await asyncio.sleep(0)
        if address in self.refusing:
            raise SessionClosed(f"manager {address} refuses the connection")
        channel = FakeChannel(self, address)
        self.channels.append(channel)
        return channel

    def hello(self) -> Hello:
        return Hello(description=NodeDescription(hostname="n"))

    async def opened(self, channel: Channel) -> None:
        assert isinstance(channel, SessionChannel)
        self.given.append(channel)
        assert isinstance(channel.connection, FakeChannel)
        self.sessions.append((channel.connection.address, self.clock.monotonic()))

    async def received(self, message: ManagerMessage) -> None:
        self.handled.append(message)
        await self.clock.sleep(self.handling)

    def managers_changed(self, managers: Sequence[ManagerAddress]) -> None:
        assert set(managers) >= set(MANAGERS)

    def peers(self) -> int:
        return len(self.others)

    def other_places(self, ports: Iterable[str]) -> Sequence[str]:
        return self.others

    def open(self) -> list[str]:
        return [channel.address for channel in self.channels if not channel.closed]


@pytest.fixture
async def world() -> AsyncIterator[World]:
    world = World()
    yield world
    assert world.open() == []


async def start(world: World) -> "asyncio.Task[None]":
    running = asyncio.create_task(world.session.run())
    await settle()
    return running


async def stop(world: World, running: "asyncio.Task[None]") -> None:
    running.cancel()
    await settle()
    await world.clock.advance(5 * SECOND)
    assert running.done()


async def test_the_leader_is_told_that_the_node_leaves(world: World) -> None:
    leaving = asyncio.create_task(world.session.take_leave())
    await world.clock.advance(LEAVE_TIMEOUT)
    assert leaving.done()  # without a session there is nobody to tell
    running = await start(world)
    await world.session.take_leave()
    assert [channel.sent[-1] for channel in world.channels if channel.address == "a"] == [Leaving()]
    await stop(world, running)


async def test_it_is_told_also_while_the_session_is_opened_anew(world: World) -> None:
    """`docker node demote` renews the node's certificate, and `docker swarm leave` may follow at once."""
    running = await start(world)
    world.session.reconnect()
    leaving = asyncio.create_task(world.session.take_leave())
    await world.clock.advance(SECOND)
    assert leaving.done()
    first, second = (channel for channel in world.channels if channel.address == "a")
    assert Leaving() not in first.sent
    assert second.sent[-1] == Leaving()
    await stop(world, running)


@pytest.mark.parametrize("answers", [True, False], ids=["leader", "silent leader"])
async def test_a_restart_waits_briefly_for_the_leader(world: World, answers: bool) -> None:
    assert not await world.session.restart_acknowledged(), "without a session there is nobody to wait for"
    running = await start(world)
    waiting = asyncio.create_task(world.session.restart_acknowledged())
    await world.clock.advance(SECOND)
    assert not waiting.done()
    if answers:
        next(each for each in world.channels if each.address == "a").frames.put_nowait(RestartAck())
    await world.clock.advance(SECOND if answers else RESTART_ACK_TIMEOUT)
    assert waiting.result() is answers
    await stop(world, running)


async def test_managers_without_power_do_not_hold_up_the_search(world: World) -> None:
    world.dark, world.leader = {"a", "b"}, "c"
    running = await start(world)
    await world.clock.advance(550 * MILLISECOND)
    assert [address for address, _ in world.sessions] == ["c"]
    await stop(world, running)


@pytest.mark.parametrize("was_connected", [True, False])
async def test_a_follower_is_asked_to_relay_when_only_the_leader_is_out_of_reach(
    world: World, was_connected: bool
) -> None:
    world.dark = set() if was_connected else {"a"}
    running = await start(world)
    world.dark, world.relayed_to = {"a"}, {"a"}
    await world.clock.advance(1900 * MILLISECOND)
    assert len(world.sessions) == was_connected
    await world.clock.advance(3 * SECOND)
    assert world.sessions[-1][0] in ("b", "c")
    assert world.session.answered
    await stop(world, running)


async def test_the_leader_may_change_the_heartbeat_of_an_open_session(world: World) -> None:
    running = await start(world)
    await world.clock.advance(3 * SECOND)
    world.period = 4 * SECOND
    await world.clock.advance(12 * SECOND)
    world.period = SECOND // 2
    await world.clock.advance(9 * SECOND)
    gaps = [later - earlier for earlier, later in zip(world.beats, world.beats[1:], strict=False)]
    # What an answer says counts from the beat after the next one on.
    assert gaps[:6] == [*[SECOND] * 4, *[4 * SECOND] * 2]
    assert gaps[-3:] == [SECOND // 2] * 3
    assert len(world.sessions) == 1
    await stop(world, running)


async def test_a_redirect_is_followed_at_once_and_an_answered_session_kept(world: World) -> None:
    running = await start(world)
    assert [address for address, _ in world.sessions] == ["a"]
    await world.clock.advance(60 * SECOND)
    assert len(world.sessions) == 1
    assert world.open() == ["a"]
    await stop(world, running)


@pytest.mark.parametrize("after", [0, 300, 900])
async def test_a_leader_without_power_is_left_for_the_next_one(world: World, after: int) -> None:
    running = await start(world)
    await world.clock.advance(5 * SECOND + after * MILLISECOND)
    lost = world.clock.monotonic()
    world.dark, world.leader = {"a"}, ""
    await world.clock.advance(700 * MILLISECOND)
    world.leader = "b"
    await world.clock.advance(SECOND)
    address, at = world.sessions[-1]
    assert (address, len(world.sessions)) == ("b", 2)
    assert at - lost < 1700 * MILLISECOND
    await world.clock.advance(SECOND)
    assert world.open() == ["b"]
    await stop(world, running)


async def test_a_leader_that_is_only_slow_keeps_its_sessions(world: World) -> None:
    running = await start(world)
    world.dark = {"a"}
    await world.clock.advance(4 * SECOND)
    assert len({channel.address for channel in world.channels}) == 3  # the others were asked, and name it
    world.dark = set()
    await world.clock.advance(4 * SECOND)
    assert len(world.sessions) == 1
    assert world.open() == ["a"]
    await stop(world, running)


async def test_a_manager_that_hangs_is_left_though_no_other_leads(world: World) -> None:
    running = await start(world)
    world.dark = {"a"}
    await world.clock.advance(HANG_TIMEOUT - SECOND)
    assert world.session.connected
    await world.clock.advance(2 * SECOND)
    assert not world.session.connected
    assert world.session.error == "manager a has not answered for 7 s"
    world.dark = set()
    await world.clock.advance(5 * SECOND)
    assert world.open() == ["a"]
    await stop(world, running)


async def test_among_thousands_a_busy_manager_is_given_seconds_before_others_are_asked(world: World) -> None:
    world.period, world.others = 10 * SECOND, ("b",) * 5000
    running = await start(world)
    await world.clock.advance(30 * SECOND)
    asked, answered = len(world.channels), world.beats[-1]
    world.dark = {"a"}
    await world.clock.advance(answered + 14 * SECOND - world.clock.monotonic())
    assert len(world.channels) == asked
    await world.clock.advance(4 * SECOND)
    assert asked < len(world.channels) <= asked + 2 * 4, "two managers, once a second"
    assert world.session.connected
    await stop(world, running)


async def test_while_a_message_is_worked_on_the_leader_is_not_taken_for_silent(world: World) -> None:
    running = await start(world)
    world.handling = 5 * SECOND
    world.channels[-1].frames.put_nowait(Assignments(sequence=1))
    await world.clock.advance(4 * SECOND)
    assert len(world.channels) == len([c for c in world.channels if c.closed]) + 1
    asked = len(world.channels)
    await world.clock.advance(20 * SECOND)
    assert len(world.channels) == asked
    await stop(world, running)


async def test_a_manager_that_finds_the_next_leader_keeps_the_connection(world: World) -> None:
    running = await start(world)
    await world.clock.advance(3 * SECOND)
    world.channels[0].frames.put_nowait(LeaderChanged())
    await settle()
    assert [address for address, _ in world.sessions] == ["a", "a"]
    assert len(world.channels) == 1
    with pytest.raises(SessionClosed):  # what the first session had begun has no place in the second
        await world.given[0].send(Leaving())
    await world.clock.advance(20 * SECOND)
    assert len(world.sessions) == 2
    await stop(world, running)


@pytest.mark.parametrize("silent", [True, False])
async def test_a_manager_that_finds_no_leader_is_left(world: World, silent: bool) -> None:
    running = await start(world)
    world.leader = "b"
    world.channels[0].frames.put_nowait(LeaderChanged())
    if silent:
        await settle(1)  # it has heard this last word
        world.dark = {"a"}
    await world.clock.advance(6 * SECOND)
    assert [address for address, _ in world.sessions] == ["a", "b"]
    await world.clock.advance(2 * SECOND)
    assert world.open() == ["b"]
    await stop(world, running)


async def test_without_a_leader_it_asks_about_every_second(world: World) -> None:
    world.leader = ""
    running = await start(world)
    await world.clock.advance(20 * SECOND)
    world.leader = "b"
    elected = world.clock.monotonic()
    await world.clock.advance(1600 * MILLISECOND)
    assert [address for address, _ in world.sessions] == ["b"]
    assert world.sessions[0][1] - elected <= 1500 * MILLISECOND
    await stop(world, running)


@pytest.mark.parametrize("refusing", ["", "abc"])
@pytest.mark.parametrize("silent", [2, 40])
@pytest.mark.parametrize("after", range(300, 6000, 800))
async def test_silent_addresses_do_not_delay_the_next_attempt_at_a_manager(
    world: World, refusing: str, silent: int, after: int
) -> None:
    """Nodes behind NAT drop what is sent to them, and a new leader waits only so long for its agents."""
    world.others = tuple(f"n{number}" for number in range(silent))
    world.leader, world.refusing, world.dark = "", set(refusing), set(world.others)
    running = await start(world)
    await world.clock.advance(after * MILLISECOND)
    world.leader, world.refusing = "b", set()
    await world.clock.advance(1800 * MILLISECOND)
    found = [address for address, _ in world.sessions]
    await stop(world, running)
    assert found == ["b"]


async def test_a_node_that_was_removed_while_away_is_told_so(world: World) -> None:
    world.removed = True
    running = await start(world)
    assert world.handled == [Removed(message="removed")]
    await stop(world, running)


async def test_a_manager_that_is_behind_makes_the_agent_forget_no_other(world: World) -> None:
    """All that it names may be gone since, and what the agent forgot would never be found again."""
    world.named, world.leader = (ManagerAddress("gone", "gone"),), ""
    world.dark = {"gone"}
    running = await start(world)
    await world.clock.advance(20 * SECOND)
    world.leader = "c"
    await world.clock.advance(10 * SECOND)
    assert [address for address, _ in world.sessions] == ["c"]
    await stop(world, running)


async def test_the_reason_for_no_session_is_a_managers_and_not_another_nodes(world: World) -> None:
    world.dark, world.others = {"a", "b", "c", "worker"}, ("a", "b", "c", "worker")
    running = await start(world)
    await world.clock.advance(6 * SECOND)
    assert world.session.error in {f"can't reach manager {each}" for each in "abc"}
    await stop(world, running)


async def test_when_all_known_managers_are_gone_other_places_are_asked(world: World) -> None:
    world.dark, world.leader = {"a", "b", "c"}, "promoted"
    world.others = ("worker", "promoted")
    running = await start(world)
    await world.clock.advance(10 * SECOND)
    assert [address for address, _ in world.sessions] == ["promoted"]
    await stop(world, running)


def test_former_managers_are_remembered_the_latest_first() -> None:
    before, now = [ManagerAddress(name, name) for name in "ab"], [ManagerAddress("b", "b")]
    assert former_managers(("c", "b"), before, now) == ("a", "c")
    many = tuple(str(number) for number in range(40))
    assert former_managers(many, before, now) == ("a", *many[: FORMER_MANAGERS - 1])


async def test_without_a_leader_a_node_asks_some_of_thousands_and_others_later() -> None:
    world = World()
    world.leader, world.others = "", tuple(f"n{number}" for number in range(5000))
    running = asyncio.create_task(world.session.run())
    await settle(5000)
    first = {channel.address for channel in world.channels}
    await world.clock.advance(2 * SECOND)
    await settle(5000)
    running.cancel()
    await asyncio.wait((running,))
    assert len(first) == len(MANAGERS) + FORMER_MANAGERS + MAX_GUESSES
    assert set(world.others[:FORMER_MANAGERS]) < first < {channel.address for channel in world.channels}


@pytest.mark.parametrize(("nodes", "back"), [(5, range(20, 21)), (5000, range(1, 10))])
async def test_thousands_of_nodes_do_not_all_come_back_at_once(nodes: int, back: range) -> None:
    soon = 0
    for seed in range(20):
        world = World()
        world.others = tuple(map(str, range(nodes)))
        running = asyncio.create_task(Session(world, world, MANAGERS, world.clock, random.Random(seed)).run())
        await settle(200)
        await world.given[0].close()
        await settle(200)
        await world.clock.advance(SECOND // 4)
        await settle(200)
        soon += len(world.sessions) == 2
        running.cancel()
        await asyncio.wait((running,))
    assert soon in back
