"""Detects backups that another copy of this cluster has made, and decides whose backups take precedence.

After a rollback to a VM snapshot, or when an old server returns, two histories of the data share one cluster
id. The backups of one history form a *line*. A line's *generation* is the time at which a user last chose its
data, by a restore or with `shoal backup accept`.

The line with the higher generation wins. With equal generations, managers lose if they find backups that they
do not remember making. The losing managers keep making backups, but those backups are *stale*: a restore does
not choose them by default.
"""

import asyncio
import contextlib
import logging
from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import dataclass

import msgspec
from msgspec.structs import replace

from cluster.api.backup import Comparison
from cluster.errors import ShoalError
from cluster.objects.ancestry import Ancestry, Rival
from cluster.objects.backup import MAX_LINES
from cluster.objects.restore import Restore
from cluster.seams import SECOND
from manager.backup.manifest import Manifest, Origin
from shoal.backup.catalog import Entry
from shoal.backup.manifest import MANIFEST_TAG, TAG, is_manifest, order_of, origin_of, read_manifest, tag_of
from shoal.backup.node import ThisNode
from shoal.backup.restic import Repository, Snapshot
from shoal.backup.restic_process import ResticError
from shoal.backup.settings import Opened, read_record

log = logging.getLogger("shoal.backup.ancestry")

RECORD = "/shoal/backup/ancestry"
UNDER_WAY = 24 * 3600 * SECOND
"""How long, in ns, a backup without a manifest counts as still running after its last part was stored.

This applies only to backups that other managers have started.
"""
_ANSWER_SECONDS = 10.0
Call = Callable[[str, str, object], Awaitable[object]]
"""A function that sends a request (HTTP method, path and body) to the managers, and returns the answer."""


class Lines:
    """Classifies one cluster's backups, in case several copies of the cluster write to one repository.

    The backups of one copy form a *line*. A backup is *stale* if another line takes precedence over its line.
    A backup is *foreign* if it is unknown to `record`, the managers' record of their own backups.

    Staleness is decided from the repository's tags alone if there is no `record`, or if backups are `paused`.
    Backups are paused, for example, in a restored cluster. That cluster may be a test that runs beside the
    original, and must not make the original's backups look stale.
    """

    def __init__(
        self,
        snapshots: Iterable[Snapshot],
        cluster_id: str,
        record: Ancestry | None = None,
        *,
        paused: bool = False,
    ) -> None:
        self._snapshots = [each for each in snapshots if tag_of(each, "cluster") == cluster_id]
        manifests = sorted(filter(is_manifest, self._snapshots), key=order_of)
        self.manifests = {tag_of(each, "backup"): each for each in manifests}
        """The restic snapshot of each backup's manifest, by backup id, in the order of storing."""
        self.origins = {id: origin_of(each) for id, each in self.manifests.items()}
        self._record = record
        self.foreign = {id for id in self.manifests if record and not self._is_known(id, record)}
        """Ids of the backups that these managers never made, and that no restore or user has dealt with."""
        self.stale = self._find_stale(None if paused else record)
        """Ids of the backups whose line has lost to another line.

        A restore does not choose them by default.
        """

    def _is_known(self, id: str, record: Ancestry) -> bool:
        origin = self.origins[id]
        if id in record.runs or origin.generation > record.generation:
            return id in record.runs
        if origin.generation < record.generation and order_of(self.manifests[id]) < record.generation:
            return True
        return origin.line == record.line and origin.number <= record.count - len(record.runs)

    def _find_stale(self, record: Ancestry | None) -> set[str]:
        """Return the ids of the stale backups: those of a copy of the cluster that has lost to another copy.

        A user can choose a losing copy's data after all, which gives that copy a new generation. All of its
        earlier backups then stop being stale.
        """
        stale = set()
        # A backup's rank is the highest generation that its line has reached since.
        ranks = {record.line: record.generation} if record and not record.stale else {}
        ranked = {}
        for id, origin in reversed(self.origins.items()):
            is_outdated = record and id in self.foreign and origin.generation < record.generation
            if is_outdated or (origin.stale and origin.line not in ranks):
                stale.add(id)
            else:
                ranked[id] = ranks[origin.line] = max(ranks.get(origin.line, 0), origin.generation)
        highest = 0
        for id, rank in reversed(ranked.items()):
            if rank < (highest := max(highest, rank)):
                stale.add(id)
        adoptions = {(each.generation, each.adopted) for id, each in self.origins.items() if id not in stale}
        if record and not record.stale:
            adoptions.add((record.generation, record.adopted))
        for generation, adopted in sorted(each for each in adoptions if each[1] in self.manifests):
            stale = (stale - {adopted}) | self._stale_after_adoption(adopted, generation)
        return stale

    def _stale_after_adoption(self, adopted: str, generation: int) -> set[str]:
        """Return the ids of the backups that became stale when the cluster restored the backup `adopted`.

        Another copy of the cluster made `adopted`. The restore started a new generation, and `generation` is
        its start time. The result has the backups of older generations that were stored between `adopted` and
        that time.
        """
        between = range(order_of(self.manifests[adopted]) + 1, generation)
        earlier = (id for id, origin in self.origins.items() if origin.generation < generation)
        return {id for id in earlier if order_of(self.manifests[id]) in between}

    def full_backups(self) -> list[str]:
        """Return the ids of the full backups (not the restore points), newest first."""
        return [id for id, each in reversed(self.manifests.items()) if MANIFEST_TAG in (each.tags or ())]

    def rival(self) -> str:
        """Return the id of a backup that another copy of the cluster has made, to show to the user, or "".

        Of several such backups, one that is not stale is preferred, then a full backup, then the newest.
        """
        foreign = [id for id in (*self.full_backups(), *reversed(self.manifests)) if id in self.foreign]
        return min(foreign, key=lambda id: id in self.stale, default="")

    def alternatives(self, chosen: str) -> list[str]:
        """Return the ids of full backups from other histories that may have data which backup `chosen` lacks.

        A backup qualifies if it is stale, and either other managers made it or it was stored after `chosen`.
        Only the newest such backup of each history (line) is returned.

        If `chosen` is itself stale, its own history is skipped, and the list starts with the newest full
        backup that is not stale.
        """
        if chosen not in self.manifests:
            return []
        order, newest = order_of(self.manifests[chosen]), dict[str, str]()
        own_line = self.origins[chosen].line if chosen in self.stale else None
        for id in (each for each in self.full_backups() if each in self.stale):
            is_news = id in self.foreign or order_of(self.manifests[id]) > order
            if is_news and (line := self.origins[id].line) != own_line:
                newest.setdefault(line, id)
        counting = [id for id in self.full_backups() if id not in self.stale]
        return [*(counting[:1] if chosen in self.stale else ()), *newest.values()]

    def stale_points(self, chosen: str) -> list[str]:
        """Return the ids of the stale restore points that may have data which backup `chosen` lacks.

        A restore point is a backup of one stack. It is stale if it belongs to a history of the data that has
        lost to another. A restore point is omitted if its history has a later full backup, because
        `alternatives` covers full backups. The newest comes first.
        """
        if chosen not in self.manifests:
            return []
        order, whole = order_of(self.manifests[chosen]), set(self.full_backups())
        points, ended = [], set[str]()
        for id, origin in reversed(self.origins.items()):
            if id in whole or id == chosen:
                ended.add(origin.line)
            elif id in self.stale and origin.line not in ended:
                # The managers' own stale restore points count at any age, until the conflict is resolved.
                is_own = self._record is not None and self._record.line == origin.line
                if is_own or id in self.foreign or order_of(self.manifests[id]) > order:
                    points.append(id)
        return points

    @property
    def latest(self) -> int:
        """Return the number that a new generation must exceed, or 0 if there are no backups.

        This is the highest generation or sort key (`order_of`) of any backup. Both are times in ns.
        """
        generations = (each.generation for each in self.origins.values())
        return max([0, *generations, *map(order_of, self.manifests.values())])

    def previous(self) -> str:
        """Return the id of the last full backup that these managers made or were restored from, or ""."""
        own = [id for id in self.full_backups() if id not in self.foreign]
        last = next((id for id in own if self._record and id in self._record.runs), "")
        record, is_stale = self._record, last in self.stale
        if record and last and (record.stale or not is_stale or self.origins[last].line == record.line):
            return last
        return next((id for id in own if id not in self.stale), "")  # a restore has replaced the stale data

    def for_retention(self, backups: Sequence[Entry]) -> tuple[list[Entry], set[str]]:
        """Return (backups to which the retention policy applies, ids of backups that must not be deleted).

        Backups that other managers made, or may still be storing, must not be deleted. The rest depends on
        which copy of the cluster takes precedence:

        - If another copy does, the policy applies only to the backups of this copy's own history (line).
        - If this copy does, the remaining stale backups are returned as if they were restore points. They do
          not count among the full backups to keep, and expire when a restore point would.
        """
        if (record := self._record) is None:
            return list(backups), set()
        spared = self.foreign | self._running_elsewhere(record)
        if record.stale:
            spared |= {id for id, origin in self.origins.items() if origin.line != record.line}
            return [each for each in backups if each.id not in spared], spared
        known = (each for each in backups if each.id not in spared)
        return [replace(each, stack="*") if each.id in self.stale else each for each in known], spared

    def _running_elsewhere(self, record: Ancestry) -> set[str]:
        """Return the ids of recent backups that have no manifest yet, and that these managers did not start.

        Other managers with the same schedule may be storing those backups right now.
        """
        times = {
            tag_of(e, "backup"): e.time.timestamp() for e in sorted(self._snapshots, key=lambda e: e.time)
        }
        since = max(times.values(), default=0) - UNDER_WAY / SECOND
        return {id for id, time in times.items() if time > since} - self.manifests.keys() - set(record.runs)


async def read_ancestry(call: Call) -> Ancestry:
    """Fetch the managers' record of their own backups. Raises ShoalError."""
    return msgspec.convert(await call("GET", RECORD, None), Ancestry)


async def lines_by_cluster(node: ThisNode, snapshots: Sequence[Snapshot]) -> dict[str, Lines]:
    """Return a `Lines` for each cluster that has backups among the snapshots, by cluster id.

    For this node's own cluster, the managers' record of their backups is used if the managers answer.
    """
    clusters = {tag_of(each, "cluster") for each in snapshots}
    lines = {id: Lines(snapshots, id) for id in clusters}
    if (membership := node.membership()) and (own := membership.cluster_id) in clusters:
        # A node without working managers must still list its backups, and restore the cluster.
        with contextlib.suppress(ShoalError, TimeoutError):
            async with asyncio.timeout(_ANSWER_SECONDS):
                record, backups = await read_ancestry(node.proxy.call), await read_record(node.proxy)
            lines[own] = Lines(snapshots, own, record, paused=bool(backups and backups.paused))
    return lines


@dataclass(frozen=True)
class Comparer:
    """Finds backups made by another copy of this cluster, and reports them to this cluster's managers.

    All methods raise ShoalError.
    """

    call: Call
    repository: Repository
    cluster_id: str
    hostname: str = ""

    async def lines(self, snapshots: Sequence[Snapshot]) -> Lines:
        """Classify the cluster's backups among the snapshots, using the managers' current record."""
        return Lines(snapshots, self.cluster_id, await read_ancestry(self.call))

    async def compare(self, snapshots: Sequence[Snapshot] | None, run: str = "") -> Origin:
        """Tell the managers whether `snapshots` include backups made by another copy of this cluster.

        Pass None as `snapshots` if the repository could not be listed. The managers then keep the result of
        the previous comparison. If a backup is starting, pass its id as `run`, and the managers record it as
        one of their own.

        Return the `Origin` to put in that backup's manifest, which says what history of the data the backup
        belongs to.
        """
        record = await read_ancestry(self.call)
        lines = Lines(snapshots or (), self.cluster_id, record)
        found = Comparison(record.generation, record.rival, record.stale)
        if snapshots is not None:
            found = await self._comparison(lines, record)
        record = await self._report(replace(found, run=run))
        origin = Origin(record.line, record.generation, record.count, record.stale, lines.previous())
        return replace(origin, node=self.hostname, adopted=record.adopted)

    async def note_restore(self, restore: Restore) -> Ancestry | None:
        """Tell the managers if `restore` has restored a backup made by another copy of this cluster.

        Return the managers' updated record of their backups. The cluster's data stops being stale once every
        stack and volume in the other copy's backup (`Lines.rival`) has been restored.

        Report nothing, and return None, in either case:

        - the managers already know the restored backup, as when they made it themselves;
        - the restore wrote to another stack or volume than the original, or skipped some data.
        """
        is_copy = restore.source or any(step.target for step in restore.steps)
        if is_copy or any(step.brings_data and step.is_given_up for step in restore.steps):
            return None
        record = await read_ancestry(self.call)
        lines = Lines(await self.repository.snapshots([TAG]), self.cluster_id, record)
        if restore.backup not in lines.foreign:
            return None
        found = await self._comparison(lines, replace(record, restored=(*record.restored, restore.subject)))
        # A restore point has only one stack, so it can't stand for the cluster's data.
        backup = restore.backup if restore.backup in lines.full_backups() else lines.rival()
        return await self._report(replace(found, restored=restore.subject, backup=backup))

    async def _comparison(self, lines: Lines, record: Ancestry) -> Comparison:
        if not (id := lines.rival()):
            return Comparison(record.generation)
        snapshot, manifest = lines.manifests[id], None
        with contextlib.suppress(ResticError):  # a damaged backup must not prevent the next one
            manifest = await read_manifest(self.repository, snapshot.id)
        rival = Rival(
            backup=id,
            time=manifest.time if manifest else int(snapshot.time.timestamp() * SECOND),
            node=manifest.origin.node if manifest and manifest.origin else "",
            latest=lines.latest,
            subjects=_subjects_to_restore(manifest, record.restored) if manifest else (),
        )
        return Comparison(record.generation, rival, id not in lines.stale)

    async def _report(self, found: Comparison) -> Ancestry:
        return msgspec.convert(await self.call("POST", RECORD, msgspec.to_builtins(found)), Ancestry)


async def note_listing(node: ThisNode, opened: Opened, snapshots: Sequence[Snapshot]) -> None:
    """Tell the managers if `snapshots` include backups made by another copy of this cluster.

    The managers then show the problem to the user. `opened` is the repository from which `snapshots` were
    just listed. Nothing is done if it is not the cluster's configured repository, or if backups are paused. A
    failure is only logged.
    """
    if (membership := node.membership()) is None:
        return
    try:
        async with asyncio.timeout(_ANSWER_SECONDS):
            backups = await read_record(node.proxy)
            if backups and not backups.paused and backups.settings.repository_id == opened.id:
                await Comparer(node.proxy.call, opened.repository, membership.cluster_id).compare(snapshots)
    except (ShoalError, TimeoutError) as error:  # the next backup or check compares again
        log.warning("a foreign backup could not be reported", extra={"error": str(error)})


def _subjects_to_restore(manifest: Manifest, restored: Sequence[str]) -> tuple[str, ...]:
    """Return a backup's stacks and volumes that are not in `restored`, as "stack NAME" or "volume NAME"."""
    subjects = {f"stack {each.stack}" for each in manifest.dumps if each.stack}
    for volume in manifest.volumes:
        if (alone := f"volume {volume.name}") not in restored:
            subjects.add(f"stack {volume.stack}" if volume.stack and volume.services else alone)
    return tuple(sorted(subjects.difference(restored)))[:MAX_LINES]
