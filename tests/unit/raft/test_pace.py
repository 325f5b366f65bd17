"""The election timeout follows slow machines and links, and returns when they are quick again."""

from collections import deque

import pytest

from cluster.seams import MILLISECOND, SECOND
from manager.raft.pace import MAX_ADAPTED, REMEMBERED
from manager.raft.status import ELECTIONS_WINDOW, RaftStatus
from tests.fakes.raft_world import World

BUILT_IN = 350 * MILLISECOND
STEP = 50 * MILLISECOND


class Running(World):
    """Nodes that elect by themselves, over links with a latency."""

    def __init__(self, ids: str = "ABC", seed: int = 1, latency: int = 0, election_timeout: int = 0) -> None:
        super().__init__(ids, seed, election_timeout=election_timeout)
        self.latency = latency
        self._arrivals: dict[tuple[str, str], deque[int]] = {}

    def run(self, nanoseconds: int, frozen: str = "") -> None:
        for _ in range(nanoseconds // STEP):
            self.clock.time += STEP
            for (source, target), frames in list(self.links.items()):
                arrivals = self._arrivals.setdefault((source, target), deque())
                arrivals.extend([self.clock.time + self.latency] * (len(frames) - len(arrivals)))
                while target not in frozen and arrivals and arrivals[0] <= self.clock.time:
                    arrivals.popleft()
                    self.deliver(source, target, 1)
            for node_id in self.nodes:
                if node_id not in frozen:
                    self.step(node_id)

    def leader(self) -> str:
        (leader,) = (id for id, node in self.nodes.items() if node.leads)
        return leader

    def status(self, node_id: str) -> RaftStatus:
        self[node_id].node.reporting.renew()
        return self[node_id].node.reporting.status

    def term(self) -> int:
        return self.status(self.leader()).term

    def pulse(self, times: int, nanoseconds: int) -> None:
        """Freeze whoever leads, again and again."""
        for _ in range(times):
            self.run(nanoseconds, frozen=self.leader())
            self.run(6 * SECOND)

    def failover(self) -> int:
        """Freeze the leader for good, and return how long it takes until another leads."""
        lost, begun = self.leader(), self.clock.time
        while not any(node.leads for id, node in self.nodes.items() if id != lost):
            assert self.clock.time - begun < 60 * SECOND
            self.run(STEP, frozen=lost)
        return self.clock.time - begun


def started(*arguments, **options) -> Running:
    world = Running(*arguments, **options)
    world.run(3 * SECOND + 4 * options.get("election_timeout", 0))
    return world


@pytest.mark.parametrize(("ids", "seed"), [("ABC", 1), ("ABC", 2), ("ABCDE", 3)])
def test_a_leader_that_freezes_again_and_again_is_soon_waited_for(ids, seed):
    world = started(ids, seed)
    first = world.term()
    world.pulse(6, 2 * SECOND)
    term = world.term()
    assert term > first
    world.pulse(6, 2 * SECOND)
    assert world.term() == term
    assert world.status(world.leader()).silence.frozen
    assert not world.violations


def test_a_leader_waits_for_the_slow_follower_that_it_needs():
    world = started()
    dead, slow = (id for id in "ABC" if id != world.leader())
    terms = []
    for _ in range(8):
        world.run(2 * SECOND, frozen=dead + slow)
        world.run(6 * SECOND, frozen=dead)
        terms.append(world.term())
    assert len(set(terms[3:])) == 1


def test_failover_is_quick_again_when_the_machine_is():
    world = started()
    world.pulse(5, 2 * SECOND)
    assert all(world.status(id).election_timeout >= 3 * SECOND for id in "ABC")
    world.run(REMEMBERED)
    assert [world.status(id).election_timeout for id in "ABC"] == [BUILT_IN] * 3
    assert world.failover() < 2 * SECOND


def test_one_pause_outages_and_dead_leaders_change_nothing():
    world = started()
    world.pulse(1, 2 * SECOND)
    world.pulse(3, 6 * SECOND)
    for _ in range(3):
        world.isolate(lost := world.leader())
        world._arrivals.clear()
        world.run(3 * SECOND)
        world.heal(lost)
        world.run(SECOND)
    assert [world.status(id).election_timeout for id in "ABC"] == [BUILT_IN] * 3


def test_the_timeout_has_a_bound():
    world = started()
    world.pulse(5, 4500 * MILLISECOND)
    assert max(world.status(id).election_timeout for id in "ABC") == MAX_ADAPTED


@pytest.mark.parametrize("seed", [1, 2, 3])
def test_managers_elect_a_leader_over_a_link_that_is_slower_than_the_timeout(seed):
    world = Running(seed=seed, latency=500 * MILLISECOND)
    world.run(40 * SECOND)
    term = world.term()
    answer = world[world.leader()].propose(b"write")
    world.run(REMEMBERED + 10 * SECOND)
    assert world.term() == term
    assert [type(each) for each in answer] == [int]


def test_a_configured_timeout_holds_from_the_first_pause_on():
    world = started(election_timeout=8 * SECOND)
    term = world.term()
    world.pulse(2, 7 * SECOND)
    assert world.term() == term
    assert world.failover() >= 8 * SECOND - 2 * STEP


def test_a_gap_shows_at_the_built_in_timeout_however_long_the_leader_is_waited_for():
    """Floating addresses rely on that."""
    world = started(election_timeout=5 * SECOND)
    leader = world.leader()
    paces = [node.node.pace for node in world.nodes.values()]
    assert None not in [pace.in_touch_since() for pace in paces]
    world.run(SECOND, frozen=leader)
    assert [pace.in_touch_since() for pace in paces] == [None] * 3
    thawed = world.clock.time
    world.run(SECOND)
    assert world.leader() == leader
    assert all(pace.in_touch_since() >= thawed for pace in paces)


def test_elections_are_counted_for_a_time_and_transfers_are_not():
    world = started()
    for _ in range(3):
        world[world.leader()].node.hand_over.begin(None)
        world.run(SECOND)
    assert world.term() >= 4
    assert [world.status(id).elections for id in "ABC"] == [0] * 3
    assert [world.status(id).election_timeout for id in "ABC"] == [BUILT_IN] * 3
    world.pulse(4, 6 * SECOND)
    assert [world.status(id).elections for id in "ABC"] == [4] * 3
    assert max(world.status(id).silence.length for id in "ABC") <= 6 * SECOND + 4 * STEP
    world.clock.time += ELECTIONS_WINDOW
    assert [world.status(id).elections for id in "ABC"] == [0] * 3
