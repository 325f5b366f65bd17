"""Mounts images and volume subpaths on the node, before a container binds them.

Each becomes a mount below the bundle's `mounts/`, which the container then binds. A directory inside a volume
is opened beneath the volume's root and mounted by its descriptor: no symlink that a container leaves there,
and no exchange of it at the last moment, leads out of the volume.
"""

import errno
import os
import stat
import threading
from pathlib import Path

from msgspec.structs import replace

from cluster.errors import InvalidArgument
from cluster.files import closing_fd
from worker import syscalls
from worker.model.container import ContainerConfig, MountKind, MountPoint
from worker.runtime import rootfs
from worker.runtime.directory import ContainerPaths
from worker.runtime.mounts import idmapped
from worker.runtime.mounts.filesystems import mount_volume
from worker.runtime.mounts.mountinfo import mount_of
from worker.runtime.user_namespaces import UserNamespace

_KEPT = frozenset({"ro", "nosuid", "nodev", "noexec"})
"""What of a mount on the node holds in the container, too. crun forgets it, unless it is told."""


def mount_volumes(config: ContainerConfig) -> None:
    """Mount the file systems behind the container's volumes. Raises VolumeUnavailable."""
    for point in config.mounts:
        if point.options_of_volume and point.source is not None:
            mount_volume(point.volume_name, point.source, point.options_of_volume)


def prepare(
    config: ContainerConfig, paths: ContainerPaths, namespace: UserNamespace | None = None
) -> tuple[MountPoint, ...]:
    """Return the container's mounts with their final bind sources. `undo` takes back what this did.

    With a user namespace, its users own what is in volumes and images, and nothing of the host.
    """
    return tuple(
        _prepared(point, paths.mounts / str(number), namespace) for number, point in enumerate(config.mounts)
    )


def undo(paths: ContainerPaths) -> None:
    """Undo `prepare`. Raises OSError rather than leave a mount that the bundle's removal would follow."""
    try:
        places = list(paths.mounts.iterdir())
    except FileNotFoundError:
        return
    for place in places:
        while syscalls.unmount(str(place)):
            pass
        place.rmdir() if place.is_dir() else place.unlink()  # both refuse a mount point
    paths.mounts.rmdir()


def shared_memory(config: ContainerConfig, paths: ContainerPaths) -> Path | None:
    """Mount and return the /dev/shm of the container whose IPC namespace this one joins; None if none.

    A mount of another namespace can only be copied from within, which a thread of its own does.
    """
    namespace = config.namespaces.get("ipc", "host")
    if namespace == "host":
        return None
    copies: list[int] = []
    failures: list[OSError] = []

    def copy() -> None:
        try:
            with closing_fd(os.open(Path(namespace).with_name("mnt"), os.O_RDONLY | os.O_CLOEXEC)) as other:
                syscalls.unshare(syscalls.CLONE_FS)
                syscalls.setns(other, syscalls.CLONE_NEWNS)
                copies.append(syscalls.copied_mount("/dev/shm"))  # noqa: S108 - the place itself
        except OSError as error:
            failures.append(error)

    thread = threading.Thread(target=copy, name="shared memory")
    thread.start()
    thread.join()
    if failures:
        raise failures[0]
    place = paths.mounts / "shm"
    try:
        make_place(place, directory=True)
        syscalls.attach_mount(copies[0], str(place))
    finally:
        os.close(copies[0])
    return place


def _prepared(point: MountPoint, place: Path, namespace: UserNamespace | None) -> MountPoint:
    if point.kind is MountKind.TMPFS:
        return point
    if point.kind is MountKind.IMAGE:
        return _image(point, place, namespace)
    source = point.source
    if source is None:
        return point
    kept = tuple(each for each in mount_of(source).options if each in _KEPT)
    if point.subpath:
        source = _bind_below(source, point.subpath, place, "volume")
    if namespace is not None and point.kind is MountKind.VOLUME:
        source = _mapped(source, place.with_name(f"{place.name}.mapped"), namespace)
    return replace(point, source=source, subpath="", options=kept)


def _mapped(source: Path, place: Path, namespace: UserNamespace) -> Path:
    """What is in a volume, as the container's users own it. Where its file system can't show that, as that of
    a file server, they are to it who they are on this machine."""
    make_place(place, directory=source.is_dir())
    return place if idmapped.bind(source, place, namespace) else source


def _image(point: MountPoint, place: Path, namespace: UserNamespace | None) -> MountPoint:
    """The image's files, read-only."""
    make_place(place, directory=True)
    holder = place.with_name(f"{place.name}.layers")
    idmapped.mount_read_only(point.layers, place, namespace=namespace, holder=holder)
    if not point.subpath:
        return replace(point, source=place)
    below = _bind_below(place, point.subpath, place.with_name(f"{place.name}.sub"), "image")
    return replace(point, source=below, subpath="")


def _bind_below(base: Path, subpath: str, place: Path, what: str) -> Path:
    with rootfs.opened(base) as root:
        try:
            descriptor = root.open_beneath(subpath, os.O_PATH)
        except OSError as error:
            if error.errno == errno.EXDEV:
                raise InvalidArgument(f"subpath {subpath!r} leads out of the {what}") from error
            raise InvalidArgument(
                f"cannot access path {base / subpath}: {os.strerror(error.errno or 0).lower()}"
            ) from error
        with closing_fd(descriptor):
            make_place(place, directory=stat.S_ISDIR(os.fstat(descriptor).st_mode))
            syscalls.mount(f"/proc/self/fd/{descriptor}", str(place), "", syscalls.MS_BIND | syscalls.MS_REC)
    return place


def make_place(place: Path, *, directory: bool) -> Path:
    """Create a directory or file to mount on, in a container's `mounts`."""
    place.parent.mkdir(mode=0o711, exist_ok=True)
    if directory:
        place.mkdir(exist_ok=True)
    else:
        place.touch()
    return place
