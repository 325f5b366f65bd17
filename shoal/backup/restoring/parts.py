"""Writes a backup's volumes and images to the nodes.

Data takes effect only after its checksum is verified.
"""

import asyncio
import contextlib
import tarfile
from collections.abc import AsyncGenerator, Callable

from msgspec.structs import replace

from cluster.engine_json import Json
from cluster.errors import NotFound
from cluster.objects import ClusterImage
from cluster.objects.restore import NO_FILES, Earlier, RestoreStep
from cluster.values.cluster_images import short
from cluster.volumes.backup import VolumeTarget
from cluster.volumes.replicated import DRIVER
from manager.backup.manifest import Manifest, Stored, VolumePart
from manager.store import View
from shoal.backup.images import has_image, write_image
from shoal.backup.layers import archive_of
from shoal.backup.node import ThisNode
from shoal.backup.restic import Repository
from shoal.backup.restoring.heartbeat import with_heartbeat
from shoal.backup.restoring.run import AbsentNode, Replaced
from shoal.backup.volumes import write_volume
from worker.replicated_volumes.copying.link import Done
from worker.volumes.inventory import VOLUMES_INTERVAL_SECONDS

_OWNERS = ("com.docker.stack.", "com.docker.compose.", "io.shoal.stack.")


def volume_of(step: RestoreStep, manifest: Manifest) -> VolumePart:
    """Return the manifest's entry for the volume that a step restores.

    If the step only empties the volume, return an entry that has no snapshot.
    """
    if step.source != NO_FILES:
        part = manifest.volume(step.name, step.host)
        if step.host or part.driver == DRIVER:
            return part
        return replace(part, kind="replicated", driver=DRIVER, options={}, seeded=None)  # converted since
    parts = (part for part in manifest.volumes if (part.name, part.node) == (step.name, step.host))
    empty = VolumePart(
        name=step.name,
        kind="local" if step.host else "replicated",
        driver="local" if step.host else DRIVER,
        node=step.host,
        time=step.as_of,
        stored=Stored("", 0, ""),
        labels=step.labels,
        seeded="",
    )
    return next((part for part in parts if not part.stored.snapshot), empty)  # a copier supplies its own


async def restore_image(
    swarm: ThisNode,
    repository: Repository,
    reference: str,
    manifest: Manifest,
    state: View,
    report: Callable[[str], None],
) -> None:
    """Load an image that the cluster built from a backup, and make the image available to the nodes.

    Nothing happens if a node that is up still has the image. Raises ShoalError, OSError.
    """
    if await has_image(swarm, reference):
        return
    if (record := state.get(ClusterImage, reference)) is None:
        raise NotFound(
            f"the image cannot be restored, because it was built while backup {manifest.id} was running. "
            "Run `shoal deploy` to rebuild it"
        )
    report(f"restoring image {short(reference)}")
    part = next(each for each in manifest.images if each.id == reference)
    async with contextlib.aclosing(with_heartbeat(swarm.proxy, repository.verified(part.stored))) as chunks:
        await write_image(swarm, record, chunks)


def target_of(
    part: VolumePart, name: str, hostname: str, *, force: bool = False, node_id: str = ""
) -> VolumeTarget:
    """Return the `VolumeTarget` for restoring the backed-up `part` as the volume `name` on `hostname`."""
    # A renamed copy loses the owner labels, or the stack's restore or removal would include the copy.
    labels = {
        key: text for key, text in part.labels.items() if name == part.name or not key.startswith(_OWNERS)
    }
    is_local_copy = part.driver != DRIVER and name != part.name
    return VolumeTarget(
        name=name,
        driver=part.driver,
        hostname=hostname,
        # A local copy does not get the original's device, which holds the original's files.
        options={} if is_local_copy else part.options,
        original_device=part.options.get("device", "") if is_local_copy else None,
        origin=part.node,
        labels=labels,
        force=force,
        seeded=part.seeded,
        node_id=node_id,
    )


async def restore_volume(
    swarm: ThisNode,
    repository: Repository,
    part: VolumePart,
    name: str,
    node: Json | None,
    report: Callable[[str], None],
    *,
    force: bool,
    stamp: str = "",
) -> Replaced:
    """Restore a backed-up volume under `name`, and keep any existing data as a set-aside copy.

    `node` is the node to which a local volume is written. `stamp` is the label for the set-aside copy. With a
    `stamp`, the write is safe to repeat. Raises ShoalError.
    """
    local, hostname = part.driver != DRIVER, node["Description"]["Hostname"] if node else ""
    if local and node is None:
        raise AbsentNode(part.node)
    if node is not None and part.node in {part.node_id, node["ID"]} - {hostname}:  # hostnames may repeat
        hostname += f" ({node['ID']})"
    report(f"restoring volume {name}" + (f" on {hostname}" if local else ""))
    target = target_of(part, name, hostname, force=force, node_id=node["ID"] if node else "")
    archive = archive_of(repository, part) if part.stored.snapshot else _empty_archive()
    async with contextlib.aclosing(with_heartbeat(swarm.proxy, archive)) as chunks:
        done = await write_volume(swarm, replace(target, stamp=stamp), chunks)
    for warning in done.warnings:
        report(f"warning: {warning}")
    earlier = await tell_set_aside(done, name, hostname if local else "", "previous", report)
    return Replaced(str(node["ID"]) if node is not None and local else "", earlier)


async def tell_set_aside(
    done: Done, name: str, hostname: str, which: str, report: Callable[[str], None]
) -> Earlier:
    """Tell the user where the old data of the replaced volume `name` is kept.

    Return `Earlier.FILES` if the volume had old data, or else `Earlier.NOTHING`. `which` is the message's
    adjective for that data, such as "previous". `hostname` is empty for a replicated volume.

    For a local volume, also pause long enough for its node to report the volume to the managers, so that new
    tasks find the volume.
    """
    if (aside := done.set_aside) and hostname:
        report(f"the {which} data is kept in the volume {aside} on {hostname}, until you remove that volume")
    elif aside:
        report(f"the {which} data is set aside as {aside}: see `shoal volume inspect {name}`")
    if hostname:
        await asyncio.sleep(VOLUMES_INTERVAL_SECONDS + 0.5)  # until the node has reported it, for new tasks
    return Earlier.FILES if aside else Earlier.NOTHING


async def _empty_archive() -> AsyncGenerator[bytes, None]:
    """Yield a tar archive of an empty folder, for a step that empties a volume instead of restoring files."""
    root = tarfile.TarInfo(".")
    root.type, root.mode = tarfile.DIRTYPE, 0o755
    yield root.tobuf().ljust(tarfile.RECORDSIZE, b"\0")
