"""Deletes Shoal's folders, but no data that Shoal has only been lent, and records what is left."""

import errno
import os
import shutil
from collections.abc import Iterator
from contextlib import suppress
from fnmatch import fnmatchcase
from pathlib import Path

from cluster.volumes.local_options import is_bind
from shoal.tools.install.own_mounts import names_in, volume_folders
from worker.replicated_volumes.storage import DATA
from worker.runtime.mounts.mountinfo import FSTAB, in_fstab, parse
from worker.volumes.places import LOST_AND_FOUND
from worker.volumes.store import recorded_options

_PARTS = ("volumes", "images", "containers", "build", "swarm", "network", "task-logs", "backup-cache")
"""A disk at one of these folders of the data root holds Shoal's data, as one at the data root does."""
_OWN = (
    *_PARTS,
    *("csi", "docker", "docker-link", "run-output", ".ids", ".shoal-doctor-*", LOST_AND_FOUND),
    *("engine-id*", "database-runs.*", "replicated-volumes.*", "web-logins.*", "web-port.*"),
    *("format", "format.new", "memory-reserve-default*"),
)
"""Shoal makes these names in the data root. Any other is the administrator's, as on a shared disk."""
_LOCAL = {"ext2", "ext3", "ext4", "xfs", "btrfs", "zfs", "f2fs", "bcachefs", "tmpfs", "ramfs", "overlay"}
"""Other kinds of file systems, such as NFS, may hold the data of other machines, too."""
_DOCKERS_INDEX = "metadata.db"
"""dockerd keeps this file among its volumes."""
_MOUNTS = Path("/proc/self/mountinfo")
_SHOWN_FAILURES = 10


class Deletion:
    """A deletion removes folders. It unmounts nothing, and follows no link but that to the data root."""

    def __init__(self) -> None:
        mounts = parse(_MOUNTS.read_text(errors="surrogateescape"))
        self._mounted = {Path(each.point): each.kind for each in mounts}
        self._spared: set[Path] = set()
        self._emptied: list[Path] = []
        self.kept: dict[str, str] = {}
        """This maps the places whose data stays on purpose to the reasons."""
        self.failures: list[str] = []
        """Each line names a file that could not be deleted, and says why."""

    def spare(self, path: Path) -> None:
        """Keep a folder, even if it lies in one that is deleted."""
        self._spared.add(path.resolve())

    def delete(self, folder: Path) -> None:
        """Delete a folder. One that is a mount point is emptied."""
        if folder.is_symlink():
            self._keep(folder, f"it is a link to {folder.resolve()}")
        elif folder.is_dir():
            self._delete_root(folder.resolve())

    def delete_data(self, data: Path) -> None:
        """Delete Shoal's files in the data root, and the root itself unless it is a mount point or a link."""
        root = data.resolve()
        self._spare_devices(root)
        for path in _links(root):
            self._keep(path.resolve(), f"{path} was only a link to it")
        for path in (each.resolve() for each in in_fstab() if each not in self._mounted):
            if path.is_relative_to(root) and path not in self._mounted:
                self.spare(path)
                self._keep(path, f"{FSTAB} has a disk for it, which is not mounted")
        for name in names_in(root):
            if root / name not in self._spared and not any(fnmatchcase(name, each) for each in _OWN):
                self._spared.add(root / name)
                self._keep(root / name, "Shoal has not made it")
        for part in (root / name for name in _PARTS):
            if part in self._mounted and root not in self._spared:
                self._delete_root(part)
                self.spare(part)
        if root.is_dir():
            self._delete_root(root, stays=data.is_symlink())
        self.spare(root)  # what is left of it may lie in a folder that is deleted next

    def report(self) -> Iterator[str]:
        """Yield the lines that tell the user what is still there."""
        yield from (f"Emptied {path}, which stays mounted" for path in self._emptied)
        yield from (f"Kept {place}: {reason}" for place, reason in self.kept.items())
        yield from (f"Could not delete {failure}" for failure in self.failures[:_SHOWN_FAILURES])
        if (more := len(self.failures) - _SHOWN_FAILURES) > 0:
            yield f"Could not delete {more} more"

    def _spare_devices(self, root: Path) -> None:
        """Spare what volumes mount. A bound folder may lie in the data root, also under another name."""
        roots = [root, *(root / name for name in _PARTS)]
        for home in volume_folders(root):
            options = recorded_options(home)
            if not options.get("device") or options.get("type") in ("tmpfs", "ramfs"):
                continue
            self._keep(options["device"], f"the volume {home.name} only mounted it")
            if is_bind(options):
                source = Path(os.path.realpath(options["device"]))
                self._spared.add(source)
                for above in (source, *source.parents):
                    self._spared |= {each / source.relative_to(above) for each in roots if _same(each, above)}

    def _delete_root(self, folder: Path, *, stays: bool = False) -> None:
        kind = self._mounted.get(folder)
        if folder in self._spared:
            return
        if kind and kind not in _LOCAL:
            self._keep(folder, f"other machines may use this file system ({kind})")
        elif kind and os.path.lexists(folder / _DOCKERS_INDEX):
            self._keep(folder, "Docker keeps its volumes there, too")
        elif kind or stays:
            self._empty(folder)
            if kind and self._is_blank(folder):
                self._emptied.append(folder)
        else:
            self._delete(folder)

    def _is_blank(self, folder: Path) -> bool:
        return all(name == LOST_AND_FOUND or folder / name in self._emptied for name in names_in(folder))

    def _empty(self, folder: Path) -> None:
        try:
            for path in sorted(folder.iterdir()):
                if path.name == LOST_AND_FOUND and folder in self._mounted and not path.is_symlink():
                    self._empty(path)  # fsck needs the folder itself
                else:
                    self._delete(path)
        except OSError as error:
            self._fail(folder, error)

    def _delete(self, path: Path) -> None:
        if path in self._spared:
            return
        if path in self._mounted:
            self._keep(path, f"a file system is mounted there ({self._mounted[path]})")
            return
        try:
            if path.is_symlink() or not path.is_dir():
                path.unlink()
            elif any(each.is_relative_to(path) for each in (*self._mounted, *self._spared)):
                self._empty(path)
                with suppress(OSError):  # it leads to what stays
                    path.rmdir()
            else:
                shutil.rmtree(path, onerror=lambda _, name, raised: self._fail(name, raised[1]))
        except (OSError, RecursionError) as error:
            self._fail(path, error)

    def _keep(self, place: Path | str, reason: str) -> None:
        self.kept[str(place)] = reason

    def _fail(self, path: Path | str, error: BaseException) -> None:
        code = error.errno if isinstance(error, OSError) else None
        if code != errno.ENOENT and not (code == errno.ENOTEMPTY and self.failures):
            self.failures.append(f"{path}: {os.strerror(code) if code else error}")


def _same(one: Path, other: Path) -> bool:
    try:
        return one.samefile(other)
    except OSError:
        return False


def _links(root: Path) -> Iterator[Path]:
    """Yield the links by which the administrator has moved a volume or another folder out of the root."""
    homes = [] if (root / "volumes").is_symlink() else volume_folders(root)
    inner = [
        home / DATA for home in homes if not home.is_symlink() and not recorded_options(home).get("device")
    ]
    for path in (*(root / name for name in names_in(root)), *homes, *inner):
        if os.path.islink(path) and os.path.exists(path) and not path.resolve().is_relative_to(root):
            yield path
