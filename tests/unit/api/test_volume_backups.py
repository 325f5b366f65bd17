"""GET /shoal/backup/volumes lists volumes whether or not they have a backup."""

from typing import Any

from msgspec.structs import replace

from cluster.objects import Node, NodeDescription
from cluster.objects.backup import Backups, VolumeBackup
from cluster.rbac import CALLER, Caller, UserRole
from cluster.seams import SECOND
from cluster.values.stack_label import STACK
from manager.api.access import cluster_of
from tests.unit.api.manager import Api
from tests.unit.api.running_tasks import running


async def test_local_volumes_are_listed_before_and_after_their_first_backup(api: Api) -> None:
    has = NodeDescription(hostname="host1", local_volumes={"a_data": 1, "b_data": 1})
    await api.put(Node(id="n1", description=has))
    for stack in "ab":
        container = {"Image": "db", "Mounts": [{"Type": "volume", "Source": f"{stack}_data", "Target": "/d"}]}
        await api.service(f"{stack}_db", Labels={STACK: stack}, TaskTemplate={"ContainerSpec": container})
        await running(api, f"{stack}_db", 1)

    async def listed(**who: str) -> list[tuple[Any, ...]]:
        rows = await api.ok("GET", "/shoal/backup/volumes", **who)
        return [(row["Name"], row["Node"], row["Services"], row["LastBackup"] is not None) for row in rows]

    assert await listed() == [("a_data", "host1", ["a_db"], False), ("b_data", "host1", ["b_db"], False)]
    done = [
        VolumeBackup(name=f"{stack}_data", node=node, time=SECOND)
        for stack, node in (("a", "host1"), ("b", "host2"))
    ]
    backups = Backups(volumes=tuple(done))
    await api.manager.store.update(lambda tx: tx.update(replace(cluster_of(tx), backups=backups)))
    assert await listed() == [("a_data", "host1", ["a_db"], True), ("b_data", "host1", ["b_db"], False)]
    team = {CALLER: Caller("ann", UserRole.VIEWER, ("b",)).header()}
    assert await listed(**team) == [("b_data", "host1", ["b_db"], False)]
