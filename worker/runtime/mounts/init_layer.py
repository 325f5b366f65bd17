"""Adds the files that a root file system needs besides its image's, before anything runs."""

import errno
import os
from contextlib import suppress
from pathlib import PurePosixPath

from cluster.errors import InvalidArgument
from cluster.files import closing_fd
from worker.model.container import ContainerConfig
from worker.runtime.rootfs import Root
from worker.runtime.users import User, resolve_user


def prepare(root: Root, config: ContainerConfig) -> User:
    """Create /.dockerenv, /etc files and the working directory; return the user. Raises InvalidArgument."""
    user = resolve_user(
        config.user, config.groups, root.read_text("/etc/passwd"), root.read_text("/etc/group")
    )
    _prepare_etc(root)
    if not config.build_step:
        _mark_as_container(root)
    if config.cwd not in ("", "/"):
        root.make_directories(config.cwd, user.uid, user.gid)
    _make_mount_parents(root, config)
    return user


def _make_mount_parents(root: Root, config: ContainerConfig) -> None:
    """Create the parents of mount points with mode 755: crun would give them the sticky bit."""
    targets = [PurePosixPath(os.path.normpath(point.target)) for point in config.mounts]
    mounted = {*targets, *map(PurePosixPath, ("/dev", "/proc", "/sys"))}
    for target in targets:
        if mounted.isdisjoint(target.parents):
            with suppress(
                InvalidArgument, OSError
            ):  # the OCI runtime follows a dangling link, or says why not
                root.make_directories(str(target.parent))


def _prepare_etc(root: Root) -> None:
    """Files to mount on, which the container's copies keep, and the list of mounts."""
    root.make_directories("/etc")
    with closing_fd(root.open("/etc", os.O_PATH | os.O_DIRECTORY)) as etc:
        for name in ("hostname", "hosts", "resolv.conf"):
            _create_empty(etc, name)
        with suppress(FileExistsError):
            os.symlink("/proc/mounts", "mtab", dir_fd=etc)


def _mark_as_container(root: Root) -> None:
    """Create /.dockerenv, by which programs tell that they run in a container."""
    top = root.open("/", os.O_PATH | os.O_DIRECTORY)
    try:
        _create_empty(top, ".dockerenv")
    except OSError as error:
        if error.errno not in (errno.ENOSPC, errno.EDQUOT):  # a container from before the file still starts
            raise
    finally:
        os.close(top)


def _create_empty(directory: int, name: str) -> None:
    flags = os.O_CREAT | os.O_EXCL | os.O_WRONLY
    with suppress(FileExistsError), closing_fd(os.open(name, flags, dir_fd=directory)) as file:
        os.fchmod(file, 0o755)
