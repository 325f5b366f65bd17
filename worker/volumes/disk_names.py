"""Names a file system in a way that survives a reboot. Device names and `f_fsid` may change."""

from pathlib import Path

from worker.runtime.mounts.mountinfo import mount_of

BY_UUID = Path("/dev/disk/by-uuid")
"""udev keeps a link here to each block device whose file system has a UUID or a serial number."""


def disk_name(folder: Path) -> str:
    """Return the UUID or the network share of a folder's file system, or else its type. Blocks."""
    mount = mount_of(folder.resolve())
    source = mount.source
    if source.startswith("/dev/"):
        device = Path(source).resolve()
        return next((link.name for link in BY_UUID.glob("*") if link.resolve() == device), mount.kind)
    is_share = ":" in source or source.startswith("//")  # SERVER:/PATH, or SMB's //SERVER/SHARE
    return source.rstrip("/").encode(errors="replace").decode() if is_share else mount.kind
