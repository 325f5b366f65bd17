"""Both ends of rsync, each a child process that speaks through a stream to the other node.

The node with the content runs rsync's server, which can read this one folder and write nothing; the other end
can't name a path or a command.
"""

import asyncio
import contextlib
import os
import signal
from collections.abc import AsyncIterator, Sequence
from pathlib import Path
from typing import Protocol
from uuid import uuid4

from cluster.errors import ShoalError
from worker.runtime.spawn import ENVIRONMENT, find_program

PIECE = 256 << 10
_ENDS_WITHIN_SECONDS = 5.0
"""After the end of the connection."""
_VANISHED = 24
"""rsync's exit code when files were deleted while they were read."""
_BETWEEN = "{ cat <&3; kill $$; } 4>&- 2>&- & exec cat >&4 3<&-"
"""What rsync starts in place of a connection: descriptors 3 and 4 are this process's pipes. When the other
node is through, rsync has to see the end, and when rsync is, this process."""
_OPTIONS = (
    *("--archive", "--hard-links", "--acls", "--xattrs", "--sparse", "--numeric-ids", "--delete"),
    *("--one-file-system", "--no-motd", "--timeout=60"),
    "--modify-window=-1",  # compare times to the nanosecond; by default whole seconds count
)


class CopyFailed(ShoalError):
    """The content could not be copied; the message is rsync's."""


class Stream(Protocol):
    """A connection to the other node."""

    def __aiter__(self) -> AsyncIterator[bytes]:
        """What it says, until it is through."""

    async def send(self, data: bytes) -> None:
        """Tell it something. Raises OSError when it is gone."""


async def give(folder: Path, stream: Stream) -> None:
    """Let the other node read a folder. Raises CopyFailed, OSError."""
    config = folder.with_name(f"{folder.name}.rsyncd")  # the same each time: a killed daemon leaves no other
    new = config.with_name(f"{config.name}.{uuid4().hex}")
    new.write_text(
        "use chroot = yes\nnumeric ids = yes\nuid = 0\ngid = 0\nread only = yes\nlist = no\n"
        f"log file = /dev/null\n[volume]\npath = {folder}\n"
    )
    new.rename(config)
    process = await asyncio.create_subprocess_exec(
        *(find_program("rsync"), f"--config={config}", "--server", "--daemon", "."),
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
        env=ENVIRONMENT,
        start_new_session=True,
    )
    await _speak(process, stream)


async def take(stream: Stream, target: Path, like: Sequence[Path], *, changing: bool) -> None:
    """Make `target`, an empty folder, as the other node's. What is the same in the folders `like` costs no
    transfer and no space. Raises CopyFailed, OSError.

    Args: changing: the other folder is in use, so files may go while they are read.
    """
    command = (
        *("sh", "-c", 'exec "$@" 3<&0 4>&1 </dev/null >/dev/null', "sh"),
        *(find_program("rsync"), *_OPTIONS, *(f"--link-dest={each}" for each in like)),
        *("rsync://shoal/volume/", f"{target}/"),
    )
    process = await asyncio.create_subprocess_exec(
        *command,
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
        env={**ENVIRONMENT, "RSYNC_CONNECT_PROG": _BETWEEN},
        start_new_session=True,
    )
    code, said = await _speak(process, stream)
    if code and not (changing and code == _VANISHED):
        raise CopyFailed(_reason(said) or f"rsync ended with exit code {code}")


async def _speak(process: asyncio.subprocess.Process, stream: Stream) -> tuple[int, str]:
    """Connect a process with the other node's; its exit code and what it complained of."""
    entry, output, errors = process.stdin, process.stdout, process.stderr
    assert entry is not None, "all three are pipes"
    assert output is not None, "all three are pipes"
    assert errors is not None, "all three are pipes"
    hearing = asyncio.create_task(_hear(stream, entry))
    complaints = asyncio.create_task(_complaints(errors))
    try:
        with contextlib.suppress(OSError):  # the other node is gone: what is told here says more
            while piece := await output.read(PIECE):
                await stream.send(piece)
        async with asyncio.timeout(_ENDS_WITHIN_SECONDS):
            return await process.wait(), (await complaints).decode(errors="replace")
    except TimeoutError:
        return -1, "the connection to the other node broke off"
    finally:
        await _end(hearing, complaints)
        if process.returncode is None:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)  # what it has started, too
            await _drain(output, errors)
            await process.wait()


async def _drain(*pipes: asyncio.StreamReader) -> None:
    """Read pipes to their end: asyncio tells of a process's exit only after that."""
    for pipe in pipes:
        while await pipe.read(PIECE):
            pass


async def _complaints(errors: asyncio.StreamReader) -> bytes:
    """The first of them; all are read, so that nobody waits for that."""
    said = b""
    while piece := await errors.read(PIECE):
        said = (said + piece)[:PIECE]
    return said


async def _hear(stream: Stream, process: asyncio.StreamWriter) -> None:
    with contextlib.suppress(OSError):
        async for piece in stream:
            process.write(piece)
            await process.drain()
    process.close()


async def _end(*tasks: "asyncio.Task[object]") -> None:
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)


def _reason(said: str) -> str:
    """The first complaint; rsync's last words only name its exit code."""
    lines = [line.strip() for line in said.splitlines() if line.strip()]
    causes = [line for line in lines if not line.startswith("rsync error:")]
    return (causes or lines or [""])[0].removeprefix("rsync: ")
