"""CSI drivers stage and publish cluster volumes on this node, each at paths of its own."""

import asyncio
from pathlib import Path

from cluster.protocol.csi import Attachment, Order
from worker.csi.controller import capability, read_only
from worker.csi.driver import NODE, Driver
from worker.csi.errors import DriverError
from worker.csi.messages import wire
from worker.runtime.mounts.mountinfo import is_mount_point


class MountPaths:
    """A driver mounts a volume at these paths: `staged` once for the node, `published` for containers."""

    def __init__(self, root: Path, driver: str, id: str) -> None:
        self.staged = root / driver / "staged" / id
        self.published = root / driver / "published" / id


async def hold(driver: Driver, places: MountPaths, volume: Attachment) -> Path:
    """Stage and publish a volume on this node, idempotently; return its path. Raises DriverError."""
    usage = capability(volume.spec)
    same = {
        "volume_id": volume.volume_id,
        "publish_context": volume.publish_context,
        "capability": usage,
        "secrets": volume.secrets,
        "context": volume.context,
    }
    places.published.parent.mkdir(parents=True, exist_ok=True)
    if driver.stages:
        places.staged.mkdir(parents=True, exist_ok=True)
        staging = wire.NodeStage(staging_path=str(places.staged), **same)
        await driver.call(NODE, "NodeStageVolume", staging, wire.Nothing)
    publishing = wire.NodePublish(
        staging_path=str(places.staged) if driver.stages else "",
        target_path=str(places.published),
        readonly=read_only(volume.spec),
        **same,
    )
    await driver.call(NODE, "NodePublishVolume", publishing, wire.Nothing)
    if not await asyncio.to_thread(_is_there, places.published):
        raise DriverError(
            f"driver {driver.name} says that it has mounted volume {volume.spec.name}, but nothing is "
            f"mounted at {places.published}: give the driver's container {places.published.parent.parent} "
            "at the same path, with bind-propagation=rshared"
        )
    return places.published


def _is_there(path: Path) -> bool:
    """Whether it is a mount, or a device."""
    return is_mount_point(path) or path.is_block_device()


async def release(driver: Driver, places: MountPaths, order: Order) -> None:
    """Unpublish and unstage a volume on this node, idempotently. Raises DriverError."""
    unpublishing = wire.NodeUnpublish(volume_id=order.volume_id, target_path=str(places.published))
    await driver.call(NODE, "NodeUnpublishVolume", unpublishing, wire.Nothing)
    if driver.stages:
        unstaging = wire.NodeUnstage(volume_id=order.volume_id, staging_path=str(places.staged))
        await driver.call(NODE, "NodeUnstageVolume", unstaging, wire.Nothing)
    for place in (places.published, places.staged):
        if place.is_dir() and not await asyncio.to_thread(is_mount_point, place) and not any(place.iterdir()):
            place.rmdir()
