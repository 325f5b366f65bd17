"""Sends a build's files to its client, for `--output type=local`.

Protocol: fsutil, send.go. The client is told of every file, folders first; it asks for the content of some by
their number.
"""

import asyncio
import os
import stat
from collections.abc import Iterator
from itertools import islice
from pathlib import Path
from typing import Any

from cluster.errors import InvalidArgument
from worker import filemode
from worker.buildkit.filesync import DATA, ERROR, FINISH, REQUEST, STAT
from worker.buildkit.messages import wire
from worker.images.tar import attributes
from worker.images.tar.tarstream import XATTR

_PIECE = 256 << 10
_AT_ONCE = 500


async def send(stream: Any, folder: Path, epoch: int | None = None) -> None:
    """Send a whole folder on an open `DiffCopy`, with every file dated `epoch` if that is given.

    Raises InvalidArgument when the client can't take it.
    """
    files: dict[int, str] = {}
    told, number = _told(folder), 0
    while some := await asyncio.to_thread(lambda: list(islice(told, _AT_ONCE))):
        for info in some:
            if not info.mode & filemode.KIND and not info.link:
                files[number] = info.path
            number += 1
            if epoch is not None:
                info.modified = epoch * 10**9
            await stream.send_message(wire.Packet(type=STAT, stat=info))
    await stream.send_message(wire.Packet(type=STAT))
    async for packet in stream:
        if packet.type == REQUEST:
            with (folder / files.pop(packet.id)).open("rb") as file:
                while data := await asyncio.to_thread(file.read, _PIECE):
                    await stream.send_message(wire.Packet(type=DATA, id=packet.id, data=data))
            await stream.send_message(wire.Packet(type=DATA, id=packet.id))
        elif packet.type == FINISH:
            await stream.send_message(wire.Packet(type=FINISH))
            return
        elif packet.type == ERROR:
            why = packet.data.decode(errors="replace")
            raise InvalidArgument(f"the client can't take the files: {why}")


def _told(folder: Path, above: str = "", linked: dict[tuple[int, int], str] | None = None) -> Iterator[Any]:
    """What there is to tell of each file, in the order in which clients want it. Blocks."""
    linked = {} if linked is None else linked
    for name in sorted(os.listdir(folder / above), key=os.fsencode):
        path = f"{above}{name}"
        place = folder / path
        info = place.lstat()
        link = os.readlink(place) if stat.S_ISLNK(info.st_mode) else ""
        if stat.S_ISREG(info.st_mode) and info.st_nlink > 1:
            first = linked.setdefault((info.st_dev, info.st_ino), path)
            link = "" if first == path else first
        kept = {} if stat.S_ISLNK(info.st_mode) else attributes.headers(place)
        yield wire.Stat(
            path=path,
            mode=filemode.of(info),
            uid=info.st_uid,
            gid=info.st_gid,
            size=info.st_size if stat.S_ISREG(info.st_mode) else 0,
            modified=info.st_mtime_ns,
            link=link,
            major=os.major(info.st_rdev),
            minor=os.minor(info.st_rdev),
            attributes={key.removeprefix(XATTR): _bytes(value) for key, value in kept.items()},
        )
        if stat.S_ISDIR(info.st_mode):
            yield from _told(folder, f"{path}/", linked)


def _bytes(text: str) -> bytes:
    return text.encode("utf-8", "surrogateescape")
