"""Writes and finds manifests in the repository, and reads the tags of restic snapshots.

A backup consists of one restic snapshot for each part, and a manifest that lists the parts and is written
last. A backup without a manifest is ignored. Times are Unix time in ns.
"""

import contextlib
from collections.abc import AsyncIterator, Callable, Collection, Sequence
from itertools import takewhile

import msgspec

from cluster.errors import NotFound
from cluster.seams import SECOND
from cluster.system.wall_clock import MAX_GAP, dates_after, is_future
from manager.backup.manifest import (
    LAYERED_VERSION,
    VERSION,
    Manifest,
    Origin,
    Stored,
)
from shoal.backup.restic import Repository, Snapshot
from shoal.backup.restic_process import ResticError

TAG = "shoal"
"""Every restic snapshot of a backup has this tag, as well as the tags `cluster=ID` and `backup=ID`."""
MANIFEST_TAG = "manifest"
RESTORE_POINT_TAG = "restore-point"
"""The tag of a restore point's manifest.

It replaces `MANIFEST_TAG`, so that no version of Shoal mistakes a restore point for a full backup.
"""
STALE_TAG = "stale"
MANIFEST_FILE = "manifest.json"
STATE_FILE = "cluster.backup"


def tags(cluster_id: str, backup_id: str) -> list[str]:
    """Return the tags of a backup's snapshots."""
    return [TAG, f"cluster={cluster_id}", f"backup={backup_id}"]


def tag_of(snapshot: Snapshot, name: str) -> str:
    """Return the value of a snapshot's tag `name=VALUE`, or "" if the snapshot has no such tag."""
    return next((tag.partition("=")[2] for tag in snapshot.tags or () if tag.startswith(f"{name}=")), "")


def is_manifest(snapshot: Snapshot) -> bool:
    """Return whether a restic snapshot contains the manifest of a full backup or of a restore point."""
    return not {MANIFEST_TAG, RESTORE_POINT_TAG}.isdisjoint(snapshot.tags or ())


def order_of(snapshot: Snapshot) -> int:
    """Return a sort key that puts manifests in the order of storing, even if a clock was wrong.

    The key is the backup's time in ns, increased if necessary to exceed the keys of all earlier manifests.
    Versions up to 0.3.0 stored no key, so the snapshot's time is used for their backups.
    """
    tag = tag_of(snapshot, "order")
    return int(tag) if tag.isdecimal() else int(snapshot.time.timestamp() * SECOND)


def origin_of(snapshot: Snapshot) -> Origin:
    """Return which history of the cluster's data a backup belongs to, as its manifest's tags give it.

    The result has the history's name (`line`) and `generation`, and the backup's sequence `number`. Return an
    empty Origin if the snapshot lacks those tags.
    """
    generation, number = (tag_of(snapshot, name) for name in ("generation", "number"))
    if not (generation.isdecimal() and number.isdecimal()):
        return Origin()
    line, is_stale = tag_of(snapshot, "line"), STALE_TAG in (snapshot.tags or ())
    return Origin(line, int(generation), int(number), is_stale, adopted=tag_of(snapshot, "adopted"))


def skipped_before(snapshot: Snapshot) -> int:
    """Return the total ns by which the clock may have jumped, up to the backup with this manifest.

    A backup that is far behind its schedule looks the same as a forward jump of the clock, so each such delay
    is counted. A backward jump counts as negative. The result is the sum of `_gap` over the cluster's
    backups.
    """
    tag = tag_of(snapshot, "skipped")
    return int(tag) if tag.removeprefix("-").isdecimal() else 0


def _gap(previous: Snapshot, time: int, following: Callable[[int], int]) -> int:
    """Return how many ns late a backup made at `time` is, or 0 if the delay is at most `MAX_GAP`.

    The backup was due at the first scheduled time after the `previous` backup. `following` returns the next
    scheduled time after a given time. If the clock went back since `previous`, return the negative time
    between the two backups.
    """
    before = int(previous.time.timestamp()) * SECOND
    if is_future(before, time):
        return time - before
    late = time - following(before)
    return late if late > MAX_GAP else 0


async def listing(repository: Repository) -> list[Snapshot] | None:
    """Return the restic snapshots of all Shoal backups, or None if listing them fails.

    No error is raised, so that a damaged repository still receives new backups.
    """
    with contextlib.suppress(ResticError):
        return await repository.snapshots([TAG])
    return None


async def write_manifest(
    repository: Repository,
    manifest: Manifest,
    following: Callable[[int], int] | None = None,
    snapshots: Sequence[Snapshot] | None = None,
) -> Stored:
    """Store a backup's manifest, which completes the backup.

    `following` returns the next scheduled time after a given time. `snapshots` is a fresh result of
    `listing`, if the caller has one.
    """

    async def content() -> AsyncIterator[bytes]:
        yield msgspec.json.format(msgspec.json.encode(manifest))

    marks = [*tags(manifest.cluster_id, manifest.id), RESTORE_POINT_TAG if manifest.stack else MANIFEST_TAG]
    if origin := manifest.origin:
        marks += [f"line={origin.line}", f"generation={origin.generation}", f"number={origin.number}"]
        marks += [STALE_TAG] if origin.stale else []
        marks += [f"adopted={origin.adopted}"] if origin.adopted else []
    earlier = sorted(filter(is_manifest, snapshots or await listing(repository) or ()), key=order_of)
    order = max([manifest.time, *(order_of(each) + 1 for each in earlier)])
    own = [each for each in earlier if tag_of(each, "cluster") == manifest.cluster_id]
    if own and following and (skipped := skipped_before(own[-1]) + _gap(own[-1], manifest.time, following)):
        marks.append(f"skipped={skipped}")
    if own and is_future(order, manifest.time):
        with contextlib.suppress(ResticError):  # a damaged backup must not prevent the next one
            if previous := await read_manifest(repository, own[-1].id):
                dates = dates_after(
                    manifest.time, (previous.time, *previous.later_dates, *map(order_of, own))
                )
                manifest = msgspec.structs.replace(manifest, later_dates=dates)
    return await repository.store(MANIFEST_FILE, content(), [*marks, f"order={order}"])


async def manifest_snapshots(repository: Repository, chosen: str = "") -> list[Snapshot]:
    """Return the manifest snapshots of all clusters' full backups, oldest first.

    If `chosen` is the id of a restore point, that restore point is included too.
    """
    whole = sorted(await repository.snapshots([TAG, MANIFEST_TAG]), key=order_of)
    if not chosen or any(tag_of(each, "backup") == chosen for each in whole):
        return whole
    points = await repository.snapshots([TAG, RESTORE_POINT_TAG])
    named = [each for each in points if tag_of(each, "backup") == chosen]
    return sorted([*whole, *named], key=order_of)


async def latest_restore_points(
    repository: Repository, cluster_id: str, incomplete: Collection[str] = ()
) -> list[Snapshot]:
    """Return the manifest snapshots of a cluster's restore points since its last full backup, newest first.

    Backups whose ids are in `incomplete` are treated as if they did not exist.
    """
    snapshots = sorted(await repository.snapshots([TAG, f"cluster={cluster_id}"]), key=order_of)
    own = (e for e in reversed(snapshots) if is_manifest(e) and tag_of(e, "backup") not in incomplete)
    return list(takewhile(lambda each: RESTORE_POINT_TAG in (each.tags or ()), own))


async def read_manifest(repository: Repository, snapshot: str) -> Manifest | None:
    """Return the manifest in a snapshot, or None if shoald died while writing it. Raises ResticError."""
    async with contextlib.aclosing(repository.read(snapshot, MANIFEST_FILE)) as pieces:
        content = b"".join([piece async for piece in pieces])
    try:
        version = msgspec.json.decode(content, type=dict[str, object]).get("version")
    except msgspec.DecodeError:
        return None
    if version not in (VERSION, LAYERED_VERSION):
        raise ResticError(
            f"snapshot {snapshot[:8]} is a backup from a newer version of Shoal. Upgrade Shoal on this node "
            "first"
        )
    try:
        return msgspec.json.decode(content, type=Manifest)
    except msgspec.ValidationError as error:
        raise ResticError(f"the manifest in snapshot {snapshot[:8]} can't be read: {error}") from error


async def find_manifest(repository: Repository, backup_id: str = "") -> Manifest:
    """Return the manifest of the backup `backup_id`, or of the newest full backup if the id is empty.

    Raises NotFound, ResticError.
    """
    for snapshot in reversed(await manifest_snapshots(repository, backup_id)):
        wanted = backup_id in ("", tag_of(snapshot, "backup"))
        if wanted and (manifest := await read_manifest(repository, snapshot.id)):
            return manifest
    raise NotFound(f"the repository has no backup {backup_id}".strip())
