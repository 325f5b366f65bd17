"""Users go down every session, and the times of their requests come up."""

from msgspec.structs import replace

from cluster.objects import Cluster as ClusterObject
from cluster.objects import User
from cluster.protocol.messages import UsersChanged, UsersSeen
from manager.dispatcher.queries.users import latest_uses
from tests.fakes.agent import FakeAgent
from tests.fakes.dispatching import Cluster, running

ANN = User(name="ann", role="admin")


def told(agent: FakeAgent) -> list[list[tuple[str, str]]]:
    messages = (each for each in agent.messages if isinstance(each, UsersChanged))
    return [[(user.name, user.role) for user in each.users] for each in messages]


async def test_nodes_hear_of_each_change_without_asking(cluster: Cluster) -> None:
    await cluster.nodes("n1", "n2")
    await cluster.put(ClusterObject(id="c", users=(ANN,)))
    async with running(cluster):
        agent = await cluster.agent("n1")
        await cluster.talk()
        assert told(agent) == [[("ann", "admin")]]
        for change in ({"users": (ANN,), "subnet_size": 25}, {"removed_users": ("ann",)}):
            await cluster.put(replace(ClusterObject(id="c"), **change))
            await cluster.talk()
        assert told(agent) == [[("ann", "admin")], [("ann", "none")]]


async def test_uses_come_from_all_nodes_and_cost_no_write(cluster: Cluster) -> None:
    await cluster.nodes("n1", "n2")
    await cluster.put(ClusterObject(id="c", users=(ANN,)))
    async with running(cluster):
        one, two = await cluster.agent("n1"), await cluster.agent("n2")
        await cluster.talk()
        index, now = cluster.store.view().index, cluster.clock.now()
        one.say(UsersSeen(times={"ann": now - 1, "nobody": now}))
        two.say(UsersSeen(times={"ann": now - 9}))
        await cluster.talk()
        assert cluster.dispatcher.last_used() == {"ann": now - 1}
        assert cluster.store.view().index == index


def test_a_clock_that_runs_ahead_hides_no_later_use() -> None:
    assert latest_uses([ANN], {}, {"ann": 900}, now=100) == {"ann": 100}
