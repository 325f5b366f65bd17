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


def unpack(image: Path) -> None:
    """Replace an image by a folder of its files. Raises ShoalError, OSError; the image stays then."""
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
