"""Gives the daemon a container's own view of its files, even if it is not running."""

import os
import stat
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from itertools import count
from pathlib import Path

from cluster.errors import Conflict, InvalidArgument
from cluster.files import closing_fd
from worker import syscalls
from worker.model.container import ContainerConfig, ContainerState, MountKind, MountPoint
from worker.runtime import rootfs
from worker.runtime.directory import Layout
from worker.runtime.mounts import init_layer, mounting

_numbers = count()


class JustExited(Conflict):
    """A container's process is gone, and its state does not say so yet."""


@contextmanager
def opened_root(
    layout: Layout, config: ContainerConfig, state: ContainerState, *, mounts: bool
) -> Iterator[rootfs.Root]:
    """Open a container's root file system, with its mounts unless `mounts` is False. This blocks, and nobody
    may start the container meanwhile. Raises JustExited."""
    if state.running:
        path = Path(f"/proc/{state.pid}/root") if mounts else layout.of(config.id).rootfs
        with _opened_running(path, config, state.pid) as root:
            yield root
        return
    paths = layout.of(config.id)
    upper, work = paths.home / "upper", paths.home / "work"
    mount = partial(rootfs.mount_overlay, config.layers, upper, work, volatile=config.volatile)
    with _mounted(layout, config, mount) as root:
        with suppress(InvalidArgument):  # its start will say so
            init_layer.prepare(root, config)
        if mounts:
            _bind_mounts(config, root)
        if config.read_only:
            _make_read_only(root, "/")
        yield root


@contextmanager
def _opened_running(path: Path, config: ContainerConfig, pid: int) -> Iterator[rootfs.Root]:
    """Keep the container's mount namespace, too: when that ends, the kernel takes the volumes off their
    targets, and a copy that is under way would go on in the directories beneath them."""
    with ExitStack() as held:
        try:
            root = held.enter_context(rootfs.opened(path, config.ids))
            held.callback(os.close, os.open(f"/proc/{pid}/ns/mnt", os.O_RDONLY | os.O_CLOEXEC))
        except (FileNotFoundError, ProcessLookupError) as error:
            raise JustExited(f"the main process of container {config.id[:12]} has exited") from error
        yield root


@contextmanager
def opened_image(layout: Layout, config: ContainerConfig) -> Iterator[rootfs.Root]:
    """Open a read-only view of a container's image."""
    with _mounted(layout, config, partial(rootfs.mount_read_only, config.layers)) as root:
        yield root


@contextmanager
def _mounted(layout: Layout, config: ContainerConfig, mount: Callable[[Path], None]) -> Iterator[rootfs.Root]:
    target = _views(layout) / f"{config.id}.{next(_numbers)}"
    target.mkdir(mode=0o700)
    try:
        mount(target)
        try:
            with rootfs.opened(target) as root:
                yield root
        finally:
            syscalls.unmount(str(target))  # with all that is mounted in it
    finally:
        target.rmdir()


def clear_views(layout: Layout) -> None:
    """Remove the views that a killed daemon left mounted."""
    views = _views(layout)
    if not views.exists():
        return
    for target in views.iterdir():
        while syscalls.unmount(str(target)):
            pass
        target.rmdir()


def _views(layout: Layout) -> Path:
    return layout.run / "views"


def _bind_mounts(config: ContainerConfig, root: rootfs.Root) -> None:
    """Mount volumes and directories of the host where the container has them, as far as the places exist."""
    mounting.mount_volumes(config)
    for point in sorted(config.mounts, key=lambda item: item.target.count("/")):
        if point.kind not in (MountKind.BIND, MountKind.VOLUME) or point.source is None:
            continue
        with closing_fd(_source(point.source, point.subpath)) as source:
            _bind(source, root, point)


def _source(path: Path, subpath: str) -> int:
    """What is mounted, open: a directory or file of the host, or what is in a volume at `subpath`."""
    try:
        if not subpath:
            return os.open(path, os.O_PATH | os.O_CLOEXEC)
        with rootfs.opened(path) as volume:
            return volume.open_beneath(subpath, os.O_PATH)
    except OSError as error:
        raise InvalidArgument(f"cannot access path {path / subpath}: {error.strerror}") from error


def _bind(source: int, root: rootfs.Root, point: MountPoint) -> None:
    try:
        if stat.S_ISDIR(os.fstat(source).st_mode):
            root.make_directories(point.target)  # as its start would
        place = root.open(point.target, os.O_PATH)
    except (OSError, InvalidArgument):
        return
    with closing_fd(place):
        syscalls.mount(f"/proc/self/fd/{source}", f"/proc/self/fd/{place}", "", syscalls.MS_BIND)
    if point.read_only:
        _make_read_only(root, point.target)


def _make_read_only(root: rootfs.Root, place: str) -> None:
    with closing_fd(root.open(place, os.O_PATH)) as mounted:
        flags = syscalls.MS_BIND | syscalls.MS_REMOUNT | syscalls.MS_RDONLY
        syscalls.mount("", f"/proc/self/fd/{mounted}", "", flags)
