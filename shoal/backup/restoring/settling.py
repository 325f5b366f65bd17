"""Tells the managers that a foreign backup was restored, so that they can stop reporting stale data.

A foreign backup has this cluster's id, but the managers have no record of making it, as when they were rolled
back. They report the cluster's data as stale until all data of that backup is restored.
"""

from collections.abc import Callable

from cluster.errors import ShoalError
from cluster.objects.restore import CLUSTER, Restore
from shoal.backup.ancestry import Comparer
from shoal.backup.node import ThisNode
from shoal.backup.restoring.source import Source


async def settle(
    swarm: ThisNode, source: Source, restore: Restore, report: Callable[[str], None]
) -> list[str]:
    """Tell the managers if a volume or stack has just been restored from a foreign backup. Return warnings.

    A foreign backup has this cluster's id, but the managers have no record of making it. They report the
    cluster's data as stale until all data of that backup is restored.

    The result has one warning if some of that data is still not restored, or if the managers or the
    repository could not be reached. Otherwise the result is [].
    """
    if restore.subject == CLUSTER or (membership := swarm.membership()) is None:
        return []
    try:
        record = await Comparer(swarm.proxy.call, source.repository, membership.cluster_id).note_restore(
            restore
        )
    except ShoalError as error:
        return [
            f"the restore could not be compared with the repository's backups: {error}. If `shoal top` "
            "reports stale data, run `shoal backup accept`"
        ]
    if record is None:
        return []
    if (rival := record.rival) is None:
        report("this cluster now has the other backup's data. A new backup records that in the repository")
        return []
    commands = ", ".join(f"`shoal restore {each} --backup {rival.backup}`" for each in rival.subjects)
    return [
        f"backup {rival.backup} has more data that this cluster may lack. To restore it, run {commands}. "
        "To keep this cluster's data instead, run `shoal backup accept`"
    ]
