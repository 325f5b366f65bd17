"""Runs both ends of rsync, as child processes that talk through a stream between nodes.

The node with the content runs rsync's server, which can read this one folder and write nothing; the other end
can't name a path or a command.
"""

import asyncio
import os
import re
from collections.abc import Iterable, Sequence
from itertools import chain
from pathlib import Path
from tempfile import NamedTemporaryFile

from cluster.cancellation import whole
from worker.replicated_volumes.copying import sparse
from worker.replicated_volumes.copying.pipes import CopyFailed, Stream, run, speak
from worker.runtime.spawn import find_program

_VANISHED = 24
"""rsync's exit code when files were deleted while they were read."""
_PARTIAL = 23
"""rsync's exit code when some files were not copied, such as one that shrank while it was read."""
_BETWEEN = "{ cat <&3; kill $$; } 4>&- 2>&- & exec cat >&4 3<&-"
"""What rsync starts in place of a connection: descriptors 3 and 4 are this process's sockets. When the other
node is through, rsync has to see the end, and when rsync is, this process."""
_OPTIONS = (
    *("--archive", "--hard-links", "--acls", "--xattrs", "--sparse", "--numeric-ids", "--delete"),
    *("--one-file-system", "--no-motd", "--timeout=60"),
    "--modify-window=-1",  # compare times to the nanosecond; by default whole seconds count
)


async def give(folder: Path, stream: Stream) -> None:
    """Let the other node read a folder. Raises CopyFailed, OSError."""
    # On a tmpfs, so that a full disk does not keep the data here.
    with NamedTemporaryFile("w", prefix="shoal-rsyncd-", dir="/run") as config:
        config.write(
            "use chroot = yes\nnumeric ids = yes\nuid = 0\ngid = 0\nread only = yes\nlist = no\n"
            f"log file = /dev/null\n[volume]\npath = {folder}\n"
        )
        config.flush()
        await speak((find_program("rsync"), f"--config={config.name}", "--server", "--daemon", "."), stream)


async def take(stream: Stream, target: Path, like: Sequence[Path], *, changing: bool) -> None:
    """Make the folder `target` as the other node's. What is the same in the folders `like` costs no
    transfer and no space. Raises CopyFailed, OSError.

    Args: changing: the other folder is in use, so files may go while they are read.
    """
    await _fetch(stream, target, [f"--link-dest={each}" for each in like], changing=changing)


async def update(stream: Stream, target: Path, *, changing: bool, holes: bool) -> None:
    """Do what `take` does, in a folder that nobody reads: only the changed blocks are written.

    Args: holes: the files have large holes, which rsync sends as zeros.
    """
    await _fetch(stream, target, ["--inplace", *["--compress"] * holes], changing=changing)


async def update_listed(stream: Stream, target: Path, listed: Path, *, changing: bool, holes: bool) -> None:
    """Do what `update` does, for the paths in a file from `write_list`, whatever their sizes and times are.

    No directory is read, so no deletion is noticed. The directories above the paths get their attributes.
    """
    options = ["--from0", f"--files-from={listed}", "--ignore-missing-args", "--ignore-times", "--force"]
    options += ["--inplace", *["--compress"] * holes]
    # Or rsync compares each name that arrives with the whole list. Before 3.2.5 it has no `--trust-sender`.
    await _fetch(stream, target, options, changing=changing, RSYNC_OLD_ARGS="1")


def write_list(listed: Path, paths: Iterable[bytes]) -> None:
    """Write the file for `update_listed`. Blocks."""
    # The name "." would stand for all entries of the top directory. Any name after "./", even a missing one,
    # brings only that directory's attributes.
    with listed.open("wb") as file:
        file.writelines(b"./%b\0" % path for path in chain(paths, [os.urandom(16).hex().encode()]))


async def _fetch(
    stream: Stream, target: Path, options: Sequence[str], *, changing: bool, **variables: str
) -> None:
    command = (
        *("sh", "-c", 'exec "$@" 3<&0 4>&1 </dev/null >/dev/null', "sh"),
        *(find_program("rsync"), *_OPTIONS, *options),
        *("rsync://shoal/volume/", f"{target}/"),
    )
    code, said = await speak(command, stream, {"RSYNC_CONNECT_PROG": _BETWEEN, **variables})
    if code and not (changing and code == _VANISHED):
        raise CopyFailed(_reason(said) or f"rsync ended with exit code {code}")


async def mirror(source: Path, target: Path, *, changing: bool) -> None:
    """Mirror one local folder into another, in part if it is `changing`. Raises CopyFailed, OSError."""
    task = asyncio.current_task()
    assert task is not None
    before = task.cancelling()
    ahead = await whole(
        asyncio.to_thread(sparse.copy_ahead, source, target, lambda: task.cancelling() > before)
    )
    with NamedTemporaryFile(prefix="shoal-rsync-") as skipped:
        if changing:  # rsync would read all of a sparse file that has been written to since
            skipped.write(b"".join(b"- /" + _literal(path) + b"\0" for path in ahead))
            skipped.flush()
        command = (find_program("rsync"), *_OPTIONS, "--from0", f"--exclude-from={skipped.name}")
        await run((*command, f"{source}/", f"{target}/"), (0, _PARTIAL, _VANISHED) if changing else (0,))


async def copy_without(source: Path, target: Path, skipped: str) -> None:
    """Copy a local folder with its Btrfs subvolumes, except one entry. Raises CopyFailed, OSError."""
    options = [each for each in _OPTIONS if each != "--one-file-system"]
    await run((find_program("rsync"), *options, f"--exclude=/{skipped}", f"{source}/", f"{target}/"), (0,))


def _literal(path: bytes) -> bytes:
    """Return the pattern for one path. A backslash escapes only in a pattern that has a wildcard."""
    return re.sub(rb"[*?[\\]", rb"\\\g<0>", path) if re.search(rb"[*?[]", path) else path


def _reason(said: str) -> str:
    """Return the first complaint; rsync's last words only name its exit code."""
    lines = [line.strip() for line in said.splitlines() if line.strip()]
    causes = [line for line in lines if not line.startswith("rsync error:")]
    return (causes or lines or [""])[0].removeprefix("rsync: ")
