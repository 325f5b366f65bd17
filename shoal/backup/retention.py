"""Decides which backups the retention policy keeps, even if a wrong clock has dated some of them."""

import logging
from collections.abc import Callable, Sequence
from datetime import date, datetime, tzinfo
from itertools import pairwise

from msgspec.structs import replace

from cluster.objects.backup import BACKUP, BackupSettings, Retention
from cluster.seams import SECOND
from cluster.system.wall_clock import GRACE, MAX_GAP
from cluster.validation.backup import schedule_of
from manager.backup.manifest import Missing, stand_in
from shoal.backup.catalog import Entry
from shoal.backup.manifest import is_manifest, tag_of
from shoal.backup.restic import Snapshot

log = logging.getLogger("shoal.daemon.backup")

RESTORE_POINT_LIFETIME = 14 * 24 * 3600 * SECOND
"""A restore point expires once a full backup is this many ns newer.

The number of restore points is not limited: repeated attempts at a release would otherwise displace the
restore point from before the first attempt.
"""
_Period = Callable[[date], int]
"""A function that maps a date to the consecutive number of its day, week or month."""


def retained(backups: Sequence[Entry], settings: BackupSettings) -> set[str]:
    """Return the ids of the backups to keep. `backups` are those of one cluster, oldest stored first.

    These are the pinned backups and those that the retention policy keeps. Two more rules apply to a *gap*, a
    period in which scheduled backups are missing, because a gap may really be a jump of the clock:

    - Backups from before a gap begin to expire only once backups have run again for `GRACE`.
    - A gap does not count towards the age of a restore point (one stack's backup from before a deployment).
    """
    schedule = schedule_of(settings, BACKUP)
    ids = _kept_by_either_clock(backups, settings.keep, schedule.zone)
    ids.update(each.id for each in backups if each.pinned)
    whole = [each for each in backups if not each.stack]
    if whole:
        oldest_point = whole[-1].time - whole[-1].skipped - RESTORE_POINT_LIFETIME
        ids.update(each.id for each in backups if each.stack and each.time - each.skipped >= oldest_point)
    for after, before in pairwise(reversed(whole)):
        if not 0 <= whole[-1].time - after.time < GRACE:
            break
        if after.time > schedule.following(before.time) + MAX_GAP:
            earlier = backups[: backups.index(after)]
            if spared := _kept_by_either_clock(earlier, settings.keep, schedule.zone) - ids:
                log.warning(
                    "old backups are kept for now: the clock has jumped, or backups were missed",
                    extra={"backups": len(spared)},
                )
            ids |= spared
    return ids


def _kept_by_either_clock(backups: Sequence[Entry], keep: Retention, zone: tzinfo) -> set[str]:
    """Return the ids of the backups that the policy `keep` retains, allowing for a clock that was set back.

    `backups` are in the order in which they were stored. After the clock is set back, some older full backups
    have later dates than the most recently stored one. It is unknown which dates are wrong, so the policy is
    applied twice: to those later-dated backups, and to all the others.
    """
    last = next((each.time for each in reversed(backups) if not each.stack), 0)
    ahead, whole, points, reached = [], [], [], 0
    for each in backups:
        if each.stack:  # a restore point is no older than a backup that was stored before it
            points.append(replace(each, time=max(each.time, reached)))
        elif each.time > last:
            ahead.append(each)
        else:
            whole.append(each)
            reached = max(reached, each.time)
    whole.reverse()
    latest = {each.id for series in _series(whole) for each in series[: keep.last]}
    return latest | kept([*whole, *points], keep, zone) | kept(ahead, keep, zone)


def kept(backups: Sequence[Entry], keep: Retention, zone: tzinfo) -> set[str]:
    """Return the ids of the backups of one cluster that the policy `keep` retains, trusting their dates.

    Days, weeks and months without a backup are not counted, so nothing expires while backups fail. Neither an
    incomplete backup nor a restore point (a backup of one stack) makes a complete backup expire.

    If the newest full backup failed to store a part, such as a volume, the newest full backup that has the
    part is kept. If restore points have a still newer copy of the part, the newest of them is kept too.
    """
    newest_first = sorted(
        (each for each in backups if not each.stack), key=lambda each: each.time, reverse=True
    )
    oldest_point = newest_first[0].time - RESTORE_POINT_LIFETIME if newest_first else 0
    ids = {each.id for each in backups if each.stack and each.time >= oldest_point}
    periods: list[tuple[int, _Period]] = [
        (keep.daily, date.toordinal),
        (keep.weekly, lambda day: (day.toordinal() - 1) // 7),  # day 1 is a Monday
        (keep.monthly, lambda day: day.year * 12 + day.month),
    ]
    for series in _series(newest_first):
        ids.update(each.id for each in series[: max(1, keep.last)])
        for count, period in periods:
            ids.update(_kept_for_periods(series, count, period, zone))
    with_points = sorted(backups, key=lambda each: each.time, reverse=True)
    for failed in newest_first[0].failed if newest_first else ():
        for candidates in (newest_first, with_points):
            ids.update([each.id for each in candidates if stand_in(failed, each.parts)][:1])
    return ids | _last_consistent(newest_first)


def _last_consistent(newest_first: Sequence[Entry]) -> set[str]:
    """Return the ids of the backups to keep because the newest backup has a failed or inconsistent part.

    For each such part, this is the newest backup with a consistent copy of the part.
    """
    ids = set()
    for newest in newest_first[:1]:
        flawed = (
            Missing(p.key, p.name, "", slots=p.slots, node_id=p.node_id)
            for p in newest.parts
            if p.inconsistent
        )
        for lacking in (*newest.failed, *flawed):
            copies = ((each.id, stand_in(lacking, each.parts)) for each in newest_first)
            ids.update([id for id, copy in copies if copy and not copy.inconsistent][:1])
    return ids


def _series(backups: Sequence[Entry]) -> tuple[Sequence[Entry], ...]:
    """Return three lists: all backups, those without a failed part, and those that are also consistent.

    The retention policy applies to each list separately, so that a flawed backup never makes a better one
    expire. Backups with failed parts are kept too: while one node is down for weeks, they are the only
    history of the other nodes.
    """
    complete = [each for each in backups if not each.failed]
    return backups, complete, [e for e in complete if not any(part.inconsistent for part in e.parts)]


def _kept_for_periods(newest_first: Sequence[Entry], count: int, period: _Period, zone: tzinfo) -> set[str]:
    """Return the id of the last backup in each of the newest `count` periods that have a backup.

    A period is a day, week or month. A gap in the backups may really be a jump of the clock. So a period
    beyond those `count` is included too if its age, not counting gaps, is less than `count` periods.
    """

    def period_at(time: int) -> int:
        return period(datetime.fromtimestamp(time // SECOND, zone).date())

    last_of_period: dict[int, Entry] = {}
    for each in newest_first:
        last_of_period.setdefault(period_at(each.time), each)
    ids = set()
    for rank, (number, each) in enumerate(last_of_period.items()):
        gaps_since = newest_first[0].skipped - each.skipped
        age_without_gaps = period_at(newest_first[0].time - gaps_since) - number
        if rank < count or max(age_without_gaps, 0) < count:
            ids.add(each.id)
    return ids


def expired(
    snapshots: Sequence[Snapshot], cluster_id: str, keep: set[str], backups: Sequence[Entry] = ()
) -> list[Snapshot]:
    """Return the cluster's restic snapshots to delete: those of all backups whose ids are not in `keep`.

    The leftovers of interrupted backups are included. A snapshot is spared if one of the kept `backups`
    reuses it as a layer of a large volume. Manifests come first in the result, so that no backup is ever
    listed after its parts were deleted.
    """
    own = (each for each in snapshots if tag_of(each, "cluster") == cluster_id)
    needed = {id[:8] for each in backups if each.id in keep for part in each.parts for id in part.layers}
    gone = (each for each in own if tag_of(each, "backup") not in keep and each.id[:8] not in needed)
    return sorted(gone, key=lambda each: not is_manifest(each))
