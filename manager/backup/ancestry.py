"""Updates `Ancestry`, the managers' record of the backups that they have made. Pure.

The record also says whether the cluster's data is *stale*: superseded by a backup that other managers, such
as those of a restored copy of the cluster, have made under the same cluster id.
"""

from msgspec.structs import replace

from cluster.api.backup import Comparison
from cluster.objects.ancestry import KEPT_RUNS, Ancestry


def with_run(ancestry: Ancestry, run: str) -> Ancestry:
    """Return `ancestry` with the backup id `run` added to the backups that these managers have made.

    The id is added before any data is stored, so the managers recognize their backup even if its result is
    lost.
    """
    if not run or run in ancestry.runs:
        return ancestry
    return replace(ancestry, count=ancestry.count + 1, runs=(*ancestry.runs, run)[-KEPT_RUNS:])


def compared(ancestry: Ancestry, found: Comparison, new_line: str, now: int) -> Ancestry:
    """Return `ancestry` updated with `found`, which says whether the repository has other managers' backups.

    The history of the cluster's data gets the new id `new_line` in two cases:

    - The other managers' backup has just turned out to take precedence, so this cluster's data is stale.
    - All data in the other managers' backup has now been restored to this cluster.

    `found` is ignored if it is for another `generation`, because a user has settled the conflict since.
    """
    if found.generation != ancestry.generation:  # a person has settled the matter since
        return ancestry
    if found.rival is None:
        return replace(ancestry, rival=None, stale=False, restored=())
    restored = tuple(sorted({*ancestry.restored, found.restored} - {""}))
    line = new_line if found.stale and not ancestry.stale else ancestry.line
    ancestry = replace(ancestry, line=line, rival=found.rival, stale=found.stale, restored=restored)
    if found.restored and not found.rival.subjects:
        return replace(in_next_generation(ancestry, now, new_line), adopted=found.backup)
    return ancestry


def in_next_generation(ancestry: Ancestry, now: int, new_line: str = "") -> Ancestry:
    """Return `ancestry` with a higher `generation`, so that this cluster's data supersedes all backups.

    The new generation is at least the timestamp `now`. Adding 1 would not be enough, because restored
    managers do not know of the generations that began after their backup. After a restore, pass `new_line`, a
    new id for the history of the cluster's data.
    """
    latest = max(ancestry.generation, ancestry.rival.latest if ancestry.rival else 0)
    return Ancestry(
        line=new_line or ancestry.line,
        generation=max(now, latest + 1),
        count=ancestry.count,
        runs=ancestry.runs,
    )
