"""These pure functions say which backups are kept, and which snapshots may go."""

from collections.abc import Callable, Sequence
from datetime import datetime, tzinfo

from cluster.objects.backup import Retention
from cluster.seams import SECOND
from shoal.backup.catalog import Entry
from shoal.backup.manifest import MANIFEST_TAG, tag_of
from shoal.backup.restic import Snapshot


def kept(backups: Sequence[Entry], keep: Retention, zone: tzinfo) -> set[str]:
    """Return the ids of the backups to keep, of one cluster's.

    Only periods that have a backup count, so nothing expires while backups fail. A part that failed in the
    newest backup also keeps the newest backup that has it.
    """
    newest_first = sorted(backups, key=lambda each: each.time, reverse=True)
    ids = {each.id for each in newest_first[: max(1, keep.last)]}
    periods: list[tuple[int, Callable[[datetime], object]]] = [
        (keep.daily, datetime.date),
        (keep.weekly, lambda time: time.isocalendar()[:2]),
        (keep.monthly, lambda time: (time.year, time.month)),
    ]
    for count, period in periods:
        newest: dict[object, str] = {}
        for each in newest_first:
            newest.setdefault(period(datetime.fromtimestamp(each.time // SECOND, zone)), each.id)
        ids.update(list(newest.values())[:count])
    for failed in newest_first[0].failed if newest_first else ():
        ids.update([each.id for each in newest_first if each.has(failed.key)][:1])
    return ids


def expired(snapshots: Sequence[Snapshot], cluster_id: str, keep: set[str]) -> list[Snapshot]:
    """Return the cluster's snapshots that belong to no kept backup, those of broken-off backups included.

    Manifests come first, so that no backup is listed without its parts.
    """
    own = (each for each in snapshots if tag_of(each, "cluster") == cluster_id)
    gone = (each for each in own if tag_of(each, "backup") not in keep)
    return sorted(gone, key=lambda each: MANIFEST_TAG not in (each.tags or ()))
