"""A sync volume, and nodes that can keep it, short to write."""

from msgspec.structs import replace

from cluster.objects import SYNC_VOLUMES, Mirror, ReplicatedVolume, VolumeCopy
from cluster.seams import SECOND
from cluster.states import NodeState
from cluster.volumes.sync import Refill
from tests.fakes.world import World
from tests.unit.replicated_volumes.volumes import node

GIB = 1 << 30
MIRRORED = ReplicatedVolume(
    id="data", node_id="a", sync=Mirror(size=2 * GIB, minor=1, rebuild_after=SECOND * 90)
)


def capable(name, state=NodeState.READY):
    plain = node(name, state)
    engine = replace(plain.description.engine, knows=(SYNC_VOLUMES,))
    return replace(plain, description=replace(plain.description, engine=engine))


def view_of(*objects):
    world = World()
    for each in objects:
        world.put(each)
    return world.view


NOW = 1000 * SECOND
COPIED = ReplicatedVolume(id="data", node_id="a", generation=3, copies=(VolumeCopy(node_id="b", at=1),))
TO_SYNC = Refill("data", "", "begin", "x", convert=True, options={"replication": "sync", "size": "1g"})
TO_ASYNC = replace(TO_SYNC, options={"replication": "async", "copies": "2"})
PAIR = (capable("a"), capable("b"))
