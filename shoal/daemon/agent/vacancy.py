"""A node tells the managers where a volume or bound folder has nothing that a change could part a task from.

Tasks control all that is in there, so no link is followed. Whatever is in doubt counts as data.
"""

import os
import stat
from collections.abc import Collection, Iterable
from contextlib import ExitStack
from pathlib import Path, PurePosixPath

from cluster.files import closing_fd
from cluster.protocol.diagnosis import DataPath
from worker.runtime.mounts.seeding import unedited_copies
from worker.volumes.store import Volume

_FOLDER = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW


def vacant_paths(asked: Iterable[DataPath], volumes: Iterable[Volume]) -> tuple[DataPath, ...]:
    """Return those of the paths that certainly hold no data. Reads directories: call it in a thread."""
    folders = {
        each.name: each.path
        for each in volumes
        if each.driver == "local" and not (each.mount_options or each.damage)
    }
    copies: dict[str, set[PurePosixPath]] = {}

    def is_vacant(source: str, path: PurePosixPath) -> bool:
        if path.is_absolute() or ".." in path.parts:
            return False
        try:
            if source.startswith("/"):
                may_lack_its_disk = _has_nothing(Path(source), PurePosixPath(), ())
                return not may_lack_its_disk and _has_nothing(Path(source), path, ())
            if source in folders and source not in copies:
                copies[source] = unedited_copies(folders[source])
            return source in folders and _has_nothing(folders[source], path, copies[source])
        except (OSError, ValueError):
            return False

    return tuple(each for each in asked if is_vacant(each.source, PurePosixPath(each.path)))


def _has_nothing(root: Path, path: PurePosixPath, copies: Collection[PurePosixPath]) -> bool:
    """Return whether a path is missing, empty, or has only these copies of configs. Raises OSError."""
    with ExitStack() as opened:
        folder = opened.enter_context(closing_fd(os.open(root, os.O_RDONLY | os.O_DIRECTORY)))
        for name in path.parts:
            try:
                status = os.lstat(name, dir_fd=folder)
            except FileNotFoundError:
                return True
            if stat.S_ISREG(status.st_mode):  # a mounted config leaves an empty file behind
                return status.st_size == 0 or path in copies
            folder = opened.enter_context(closing_fd(os.open(name, _FOLDER, dir_fd=folder)))
        seeded = {each for copy in copies for each in (copy, *copy.parents)}
        entries = (path / entry.name for entry in opened.enter_context(os.scandir(folder)))
        return all(each in seeded and _has_nothing(root, each, copies) for each in entries)
