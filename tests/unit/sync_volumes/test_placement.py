"""A task does not wait for a resync on another node just because its predecessor is still stopping."""

import pytest
from msgspec.structs import replace

from cluster.objects import Endpoint, Node, Task
from cluster.spec import PortConfig
from cluster.states import Availability, TaskState
from manager.scheduler import NodeTable, decide
from tests.unit.sync_volumes.managers import Managers

PORT = Endpoint(ports=(PortConfig(target_port=5432, published_port=5432, publish_mode="host"),))


@pytest.fixture
async def m() -> Managers:
    """Task t is told to stop, and still has its port on the primary, a."""
    m = await Managers().begin()
    await m.put(replace(m.store.view().get(Task, "t"), endpoint=PORT, desired_state=TaskState.SHUTDOWN))
    return m


def successor_goes_to(m: Managers) -> list[str]:
    view = m.store.view()
    new = Task(id="u", service_id="db", slot=1, spec=view.get(Task, "t").spec, endpoint=PORT)
    return [each.node_id for each in decide(NodeTable.of(view), [new], 0).placements]


async def test_it_waits_for_the_port_on_the_only_node_with_all_data(m: Managers) -> None:
    await m.report("a", wants_alone=True)
    assert successor_goes_to(m) == []
    await m.end("t")
    assert successor_goes_to(m) == ["a"]


async def test_it_goes_to_a_secondary_that_is_in_sync(m: Managers) -> None:
    assert successor_goes_to(m) == ["b"]


async def test_it_leaves_a_drained_primary(m: Managers) -> None:
    await m.report("a", wants_alone=True)
    node = m.store.view().get(Node, "a")
    await m.put(replace(node, spec=replace(node.spec, availability=Availability.DRAIN)))
    assert successor_goes_to(m) == ["b"]
