"""Writes and reads the files in which a node keeps its state across a power loss.

`write_durably` is the only writer. A reader says what damage means for its file:

    read_state       raises DamagedFile, with advice
    read_with_spare  restores the file from the second copy that `write_with_spare` keeps
    read_or_report   logs the file's name, for content that the node can get again
"""

import logging
import os
import shlex
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import TypeVar

import msgspec

from cluster.errors import Unavailable
from cluster.files import closing_fd, sync_directory

log = logging.getLogger("shoal.state")

T = TypeVar("T")

_background = ThreadPoolExecutor(1, "sync")


class DamagedFile(Unavailable):
    """A state file exists, but can't be read. The message names the file and says what to do."""

    def __init__(self, path: Path, reason: str, advice: str) -> None:
        super().__init__(f"{path} is damaged ({reason}): {advice}")
        self.path, self.reason = path, reason


def write_durably(
    path: Path,
    content: bytes,
    mode: int = 0o666,
    *,
    wait: bool = True,
    before: Callable[[], None] | None = None,
) -> None:
    """Replace a file in one step, and sync the file and its folder. Raises OSError.

    With `wait`, a power loss leaves the old content or the new. Without it, as on an event loop, a thread
    syncs right after the rename; a power loss before that may leave the file empty. `before` is called once
    the disk has taken the content, and prevents the replacement by raising.
    """
    temporary = path.with_name(f"{path.name}.new")
    try:
        with open(os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, mode), "wb") as file:
            file.write(content)
            file.flush()
            if wait:
                os.fsync(file.fileno())
        if before is not None:
            before()
        temporary.replace(path)
    except BaseException:
        with suppress(OSError):
            temporary.unlink()  # on a full disk every byte counts
        raise
    if wait:
        sync_directory(path.parent)
    else:
        sync_soon(path, path.parent)


def make_folder(path: Path, mode: int = 0o777) -> None:
    """Create a folder and its parents if they are missing, and sync their names. Raises OSError."""
    if not path.is_dir():
        make_folder(path.parent)
        path.mkdir(mode=mode, exist_ok=True)
        sync_directory(path.parent)


def sync_paths(paths: Iterable[Path]) -> None:
    """Sync files and folders, except those that were removed meanwhile. Raises OSError."""
    for path in paths:
        with suppress(FileNotFoundError), closing_fd(os.open(path, os.O_RDONLY)) as descriptor:
            os.fsync(descriptor)


def sync_soon(*paths: Path) -> None:
    """Have a thread sync files and folders. A failure is logged."""

    def sync() -> None:
        try:
            sync_paths(paths)
        except OSError as error:
            log.error("%s may not survive a power loss: %s", paths[0], error)

    _background.submit(sync)


def json_of(kind: type[T]) -> Callable[[bytes], T]:
    """Return a function that decodes JSON of this type."""
    return lambda content: msgspec.json.decode(content, type=kind)


def read_state(path: Path, decode: Callable[[bytes], T], advice: str) -> T | None:
    """Return a file's decoded content, or None if there is no such file. Raises DamagedFile."""
    try:
        if not (content := path.read_bytes()):
            raise ValueError("the file is empty")
        return decode(content)
    except FileNotFoundError:
        return None
    except (OSError, ValueError, msgspec.MsgspecError, RecursionError) as error:
        raise DamagedFile(path, str(error), advice) from error


def read_or_report(path: Path, decode: Callable[[bytes], T], consequence: str) -> T | None:
    """Return a file's decoded content, or None. Damage is logged with its consequence."""
    try:
        return read_state(path, decode, consequence)
    except DamagedFile as damage:
        log.warning("%s", damage)
        return None


def write_with_spare(path: Path, content: bytes, mode: int = 0o666) -> None:
    """Write a file without which the node can't start, and a second copy beside it. Raises OSError."""
    write_durably(path, content, mode)
    _keep_spare(path, content, mode)


def read_with_spare(path: Path, decode: Callable[[bytes], T], advice: str, mode: int = 0o666) -> T | None:
    """Read a file as `read_state` does, and repair either copy from the other. Raises OSError, too."""

    def with_content(content: bytes) -> tuple[T, bytes]:
        return decode(content), content

    damage = None
    try:
        if found := read_state(path, with_content, advice):
            _keep_spare(path, found[1], mode)  # it may be missing or outdated
            return found[0]
    except DamagedFile as error:
        damage = error
    if found := read_or_report(_spare(path), with_content, f"{path.name} can't be restored from it"):
        write_durably(path, found[1], mode)
        reason = damage.reason if damage else "the file is missing"
        log.error("%s was damaged (%s), and is restored from its spare copy: check the disk", path, reason)
        return found[0]
    if damage is not None:
        raise damage
    return None


def _spare(path: Path) -> Path:
    """Return the path of a file's second copy. The previous version removes a key's copy by this name."""
    return path.with_name(f"{path.name}.tmp" if path.suffix == ".key" else f"{path.name}.spare")


def _keep_spare(path: Path, content: bytes, mode: int) -> None:
    spare = _spare(path)
    with suppress(OSError):
        if spare.read_bytes() == content:
            return
    try:
        spare.unlink(missing_ok=True)  # an outdated copy is worse than none
        write_durably(spare, content, mode, wait=False)
    except OSError as error:
        log.warning("%s has no spare copy: %s", path, error)


def move_aside(path: Path, target: Path | None = None) -> str:
    """Return the command, for a message, that moves a file or folder away and overwrites nothing."""
    return f"`sudo mv -T --backup=numbered {shlex.join([str(path), f'{target or path}.damaged'])}`"
