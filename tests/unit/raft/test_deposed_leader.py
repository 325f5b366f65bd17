"""A leader that is deposed amid a write tells the write's true outcome, once its successor has decided."""

import pytest

from manager.raft.errors import NotLeader
from tests.fakes.raft_world import World


@pytest.mark.parametrize("successor", "AB")
def test_a_write_that_the_next_leader_commits_succeeds(successor):
    world = World()
    world.elect("A")
    world.rounds()
    answer = world["A"].propose(b"write")
    world.rounds(15, stuck=[("B", "A"), ("C", "A")])
    assert not world["A"].leads
    assert not answer
    world.elect(successor)
    world.rounds()
    assert [type(each) for each in answer] == [int]
    assert all(world[each].machine.entries == [b"write"] for each in "ABC")


def test_writes_that_the_next_leader_drops_may_be_sent_again():
    world = World()
    world.elect("A")
    world.rounds()
    world.isolate("A")
    lost = [world["A"].propose(b"lost") for _ in range(3)]
    world.step("A")
    world.elect("B", only="BC")
    world.heal("A")
    world.rounds(12)
    assert [(type(each), each.leader_id) for (each,) in lost] == [(NotLeader, "B")] * 3
    assert world["A"].machine.entries == []
    assert not world["A"].node.core.waiting()
