"""The source of a move lets the target copy a local volume."""

import msgspec

from cluster.seams import SECOND
from cluster.volumes.marks import Verdict
from worker.replicated_volumes.copying import rsync, stamps
from worker.replicated_volumes.copying.link import Link
from worker.replicated_volumes.copying.pipes import PIECE, CopyFailed
from worker.replicated_volumes.local import LocalVolumes, blocking
from worker.runtime.mounts import seeding
from worker.runtime.mounts.mountinfo import mounted_within
from worker.syscalls import sync_file_system
from worker.volumes.claimed import check
from worker.volumes.places import Place
from worker.volumes.store import Volume, size_of


class Unmovable(CopyFailed):
    """No target could copy the volume. The target tells this by the status."""

    status = 423


class VolumeOffer(msgspec.Struct, frozen=True):
    """The source describes a volume. `size` counts holes, and `room` does not."""

    labels: dict[str, str]
    created_at: int
    used_at: int
    seeded: bytes
    size: int
    room: int


async def send(local: LocalVolumes, link: Link, name: str, since: int, *, last: bool) -> None:
    """Let the target copy a volume; the caller ends the link's part. `since` is the time now (ns).

    Raises CopyFailed, OSError.
    """
    volume = _movable(local, name, last=last)
    verdict = await blocking(check, local.store, Place(name, volume.path, {}))
    if verdict not in (Verdict.USABLE, Verdict.MADE_ANEW):  # a volume may move before its first task
        raise Unmovable(f"volume {name} {verdict}")
    if not last:  # only then does the next write through a mapping change a stamp
        await blocking(sync_file_system, str(volume.path))
    before = await blocking(stamps.of, volume.path, since + last * SECOND, 0)
    await link.send_message(await blocking(_offer, volume))
    encoded = msgspec.msgpack.encode(before)
    for at in range(0, len(encoded), PIECE):
        await link.send(encoded[at : at + PIECE])
    await link.end()
    await rsync.give(volume.path, link)
    if last:
        after = await blocking(stamps.of, volume.path, since + SECOND, 0)
        if (_movable(local, name, last=True), after) != (volume, before):
            raise CopyFailed("it was written to while its last changes were copied")


def _movable(local: LocalVolumes, name: str, *, last: bool) -> Volume:
    if not local.driver(name):
        raise Unmovable(f"volume {name} is not there any more")
    volume, running = local.store.get(name), local.running(name)
    if volume.driver != "local" or volume.mount_options:
        raise Unmovable(f"volume {name} has driver options")
    if plain := set(running).intersection(local.standalone(name)):
        raise Unmovable(f"container {min(plain)[:12]} uses volume {name}, and is no task: stop it")
    if last and running:
        raise CopyFailed(f"container {running[0][:12]} still uses volume {name}")
    if inside := set(mounted_within(data := volume.path.resolve())) - {data}:
        raise Unmovable(f"a file system is mounted in volume {name}, at {min(inside)}")
    return volume


def _offer(volume: Volume) -> VolumeOffer:
    record = volume.path.with_name(seeding.RECORD)
    seeded = record.read_bytes() if record.exists() else b""
    size = sum(status.st_size for _, _, status in stamps.files(volume.path))
    return VolumeOffer(volume.labels, volume.created_at, volume.used_at, seeded, size, size_of(volume.path))
