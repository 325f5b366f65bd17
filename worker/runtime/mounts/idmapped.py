"""Idmapped mounts show Shoal's files to containers with a user namespace as their users' own.

On the disk files belong to the ids that the image names, whoever has them in a container. So images, volumes
and writable layers are the same for all containers. The kernel maps the ids of single mounts
(mount_setattr(2)); overlayfs can't be mapped itself, but takes mapped folders from Linux 5.19 on.
"""

import errno
import os
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from cluster.errors import Unavailable
from cluster.files import closing_fd
from worker import syscalls
from worker.runtime import rootfs
from worker.runtime.user_namespaces import UserNamespace

_TRIAL = ".ids"


def mount_overlay(
    layers: Sequence[Path],
    home: Path,
    target: Path,
    label: str = "",
    *,
    namespace: UserNamespace | None,
    holder: Path,
    volatile: bool = False,
) -> None:
    """Mount `layers` (lowest first) below the folder `upper` in `home`, which has `work`, too.

    `holder`: a place that is free, and whose mounts go before its parent is removed, even after a daemon was
    killed. Without a namespace this is a usual overlay.
    """
    with _shown([*layers, home], namespace, holder) as (*below, top):
        rootfs.mount_overlay(below, top / "upper", top / "work", target, label, volatile=volatile)


def mount_read_only(
    layers: Sequence[Path], target: Path, *, namespace: UserNamespace | None, holder: Path
) -> None:
    """Mount `layers` (lowest first) with nothing to write to; the rest is as for `mount_overlay`."""
    with _shown(layers, namespace, holder) as places:
        rootfs.mount_read_only(places, target)


def bind(source: Path, place: Path, namespace: UserNamespace, *, recursive: bool = True) -> bool:
    """Mount a folder or file, by default with all that is mounted below. False where a file system can't map
    ids."""
    with closing_fd(syscalls.copied_mount(str(source), recursive=recursive)) as descriptor:
        if not _map(descriptor, namespace):
            return False
        syscalls.attach_mount(descriptor, str(place))
        return True


def check(folder: Path, namespace: UserNamespace) -> None:
    """Try whether containers can be shown what is on the file system of a folder. Raises Unavailable."""
    place = folder / _TRIAL
    root, holder = place / "root", place / "holder"
    _clear(place, root, holder)  # of a daemon that was killed
    try:
        for name in ("layer", "home/upper", "home/work", "root"):
            (place / name).mkdir(parents=True)
        mount_overlay([place / "layer"], place / "home", root, namespace=namespace, holder=holder)
    except OSError as error:
        raise Unavailable(
            f"containers can't have a user namespace here: {error}. It takes Linux 5.19 or newer, and a file "
            f"system that can map ids, as ext4, XFS or Btrfs, for {folder}"
        ) from error
    finally:
        _clear(place, root, holder)


def _clear(place: Path, *mounted: Path) -> None:
    for each in mounted:
        while syscalls.unmount(str(each)):
            pass
    rootfs.remove_tree(place)


@contextmanager
def _shown(
    folders: Sequence[Path], namespace: UserNamespace | None, holder: Path
) -> Iterator[Sequence[Path]]:
    """Where folders are seen with mapped ids; the calling thread makes files as the container's root."""
    if namespace is None:
        yield folders
        return
    holder.mkdir(mode=0o700)
    try:
        syscalls.mount("tmpfs", str(holder), "tmpfs", 0, "mode=700")
        try:
            syscalls.mount("", str(holder), "", syscalls.MS_PRIVATE)
            places = [holder / str(number) for number in range(len(folders))]
            for folder, place in zip(folders, places, strict=True):
                place.mkdir()
                if not bind(folder, place, namespace, recursive=False):
                    raise OSError(f"{folder}: its file system can't map ids")
            with syscalls.making_files_of(*namespace.ids.root):
                yield places
        finally:
            syscalls.unmount(str(holder))
    finally:
        holder.rmdir()


def _map(descriptor: int, namespace: UserNamespace) -> bool:
    mapping = os.open(namespace.path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        syscalls.map_mount(descriptor, mapping)
        return True
    except OSError as error:
        if error.errno != errno.EINVAL:
            raise
        return False
    finally:
        os.close(mapping)
