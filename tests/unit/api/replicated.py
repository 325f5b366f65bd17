"""Replicated volumes, their nodes and their services, for tests of the manager's API."""

from typing import Any

from msgspec.structs import replace

from cluster.objects import EngineDescription, NodeDescription, NodeStatus, ReplicatedVolume
from cluster.objects.replicated_volume import Failover
from cluster.seams import SECOND
from cluster.states import NodeState
from cluster.values.stack_label import STACK
from manager.rbac import record_own
from manager.store import Transaction
from tests.unit.api.manager import Api, service_body

NOON = 1_767_355_200 * SECOND
"""2026-01-02 12:00:00 UTC."""
FAILOVER = Failover(
    generation=2,
    at=NOON + 342 * SECOND,
    copy_at=NOON,
    lost_at=NOON + 42 * SECOND,
    from_node_id="n1",
    from_host="host1",
    to_host="host2",
)
SPAN = (
    "from 2026-01-02 12:00:00 UTC to 2026-01-02 12:00:42 UTC (42s) is missing; host1 was considered down "
    "from then on. If it was still running but disconnected, what it wrote "
    "until 2026-01-02 12:05:42 UTC is missing, too"
)


def mount(source: str, driver: str = "shoal", target: str = "/d", **options: str) -> dict[str, Any]:
    config = {"VolumeOptions": {"DriverConfig": {"Name": driver, "Options": options}}} if driver else {}
    return {"Type": "volume", "Source": source, "Target": target, **config}


def with_mounts(name: str, *mounts: dict[str, Any], constraint: str = "", **changes: Any) -> dict[str, Any]:
    """A service of the stack whose name stands before the underscore."""
    made = service_body(name, Labels={STACK: name.rpartition("_")[0]}, **changes)
    made["TaskTemplate"]["ContainerSpec"]["Mounts"] = list(mounts)
    made["TaskTemplate"]["Placement"] = {"Constraints": [constraint] if constraint else []}
    return made


async def host(api: Api, number: int, *local: str, state: NodeState = NodeState.READY) -> None:
    """Add the node n1, named host1, with these local volumes."""
    engine = EngineDescription(plugins=(("Volume", "shoal"),))
    description = NodeDescription(
        hostname=f"host{number}", engine=engine, local_volumes=dict.fromkeys(local, 1)
    )
    await api.node(f"n{number}", "", description=description, status=NodeStatus(state=state))


async def change(api: Api, name: str, **changes: Any) -> None:
    """Change a volume as the leader's controller does."""

    def write(tx: Transaction) -> None:
        old = tx.get(ReplicatedVolume, name)
        assert old is not None
        tx.update(new := replace(old, **changes))
        record_own(tx, old, new)

    await api.manager.store.update(write)
