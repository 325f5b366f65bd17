"""A copy that was set aside is unpacked, so that users can export, restore and remove it like any other.

All of this blocks.
"""

from pathlib import Path

from worker import syscalls
from worker.replicated_volumes import disk
from worker.replicated_volumes.storage import ASIDE, DATA, copy_files
from worker.runtime.rootfs import remove_tree
from worker.sync_volumes import devices
from worker.volumes.store import size_of


def images(home: Path) -> list[Path]:
    """Return the set-aside images in a volume's folder."""
    return sorted(home.glob(f"{ASIDE}/*/{devices.DATA}"))


def incomplete(image: Path) -> bool:
    """Tell whether an image is half a copy. Such a one is never mounted: it could pass for whole."""
    home = image.parents[2]
    return any(each.incomplete for each in devices.Files(home).asides() if each.id == image.parent.name)


def packed(home: Path, id: str) -> Path | None:
    """Return the image of set-aside data that is not unpacked; None if there is no such."""
    matching = (each for each in images(home) if each.parent.name == id)
    return next((each for each in matching if not each.with_name(DATA).exists()), None)


def discard(image: Path) -> None:
    """Remove an image with its record. Raises CopyFailed while it is being unpacked, and OSError."""
    with image.open("rb") as file:
        disk.lock(file.fileno(), image)
        remove_tree(image.parent)


def unpack(image: Path) -> None:
    """Replace a whole image by a folder of its files. Raises ShoalError, OSError; the image stays then."""
    if incomplete(image):
        return
    mounted, partial, whole = (image.with_name(name) for name in ("mounted", "partial", DATA))
    disk.unmount(mounted)
    if not whole.exists():
        remove_tree(partial)
        mounted.mkdir(exist_ok=True)
        with devices.loop_device(image) as device:
            syscalls.mount(device, str(mounted), "ext4", 0, "")  # writable, to replay the journal
        try:
            disk.check_room(image.parent, size_of(mounted))
            copy_files(mounted, partial)
        except BaseException:
            remove_tree(partial)
            raise
        finally:
            disk.unmount(mounted)
        syscalls.sync_file_system(str(partial))
        partial.rename(whole)
        syscalls.sync_file_system(str(whole))
    remove_tree(mounted)
    image.unlink()
    if all(each == whole / "lost+found" and each.is_dir() for each in whole.rglob("*")):
        remove_tree(image.parent)  # the volume was never used
