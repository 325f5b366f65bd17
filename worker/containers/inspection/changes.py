"""Reads a container's writable layer for `docker diff`. It blocks."""

import os
import stat
from collections.abc import Iterator, Sequence
from pathlib import Path

from worker.images.tar.upper import is_whiteout

MODIFIED, ADDED, DELETED = 0, 1, 2
RUNTIME_PATHS = frozenset(
    {
        "/.dockerenv", "/dev", "/dev/console", "/dev/mqueue", "/dev/pts", "/dev/shm", "/etc/hostname",  # noqa: S108
        "/etc/hosts", "/etc/mtab", "/etc/resolv.conf", "/proc", "/sys",
    }
)  # fmt: skip
"""The runtime creates these paths for its mounts."""


def changes(upper: Path, layers: Sequence[Path], places: Sequence[str]) -> list[tuple[str, int]]:
    """Return the changed paths, sorted, with the kind of change. `places` are the mount targets."""
    made = RUNTIME_PATHS | {target.rstrip("/") for target in places}
    return sorted(_walk(upper, "", layers, made))


def _walk(
    directory: Path, path: str, layers: Sequence[Path], made: frozenset[str]
) -> Iterator[tuple[str, int]]:
    for entry in os.scandir(directory):
        inner = f"{path}/{entry.name}"
        info = entry.stat(follow_symlinks=False)
        if inner in made:
            continue
        if is_whiteout(info):
            yield inner, DELETED
            continue
        before = _in_image(inner, layers)
        within = list(_walk(Path(entry.path), inner, layers, made)) if stat.S_ISDIR(info.st_mode) else []
        if before is None:
            yield inner, ADDED
        elif within or not _same_directory(before, info):
            yield inner, MODIFIED
        yield from within


def _same_directory(before: os.stat_result, now: os.stat_result) -> bool:
    """A directory that is here only for what was mounted in it is no change."""
    both = stat.S_ISDIR(before.st_mode) and stat.S_ISDIR(now.st_mode)
    return both and (before.st_mode, before.st_uid, before.st_gid) == (now.st_mode, now.st_uid, now.st_gid)


def _in_image(path: str, layers: Sequence[Path]) -> os.stat_result | None:
    for layer in reversed(layers):
        try:
            info = os.lstat(f"{layer}{path}")
        except (FileNotFoundError, NotADirectoryError):
            continue
        return None if is_whiteout(info) else info
    return None
