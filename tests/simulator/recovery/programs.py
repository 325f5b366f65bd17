"""These stand in for tar, rsync, restic, a capture's process and the kernel's mounts. The folders that they
work on are real."""

import asyncio
import errno
import hashlib
import os
import shutil
from collections.abc import AsyncIterator, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import msgspec

from manager.backup.manifest import Stored
from shoal.backup.restic import Repository, Snapshot
from worker.replicated_volumes.capture import messages
from worker.replicated_volumes.capture.members import END
from worker.replicated_volumes.copying.link import Link
from worker.replicated_volumes.copying.pipes import CopyFailed
from worker.syscalls import exchange
from worker.volumes import mark_attributes

COPY_SECONDS = 0.7


class Archive(msgspec.Struct):
    """A folder travels with its extended attributes, as it does by rsync."""

    files: dict[str, bytes]
    attributes: dict[str, bytes]

    @staticmethod
    def decode(content: bytes) -> "Archive":
        return msgspec.msgpack.decode(content.removesuffix(END), type=Archive)

    @staticmethod
    def encode(folder: Path) -> bytes:
        files = {each.name: each.read_bytes() for each in sorted(folder.iterdir())}
        attributes = {name: os.getxattr(folder, name) for name in sorted(os.listxattr(folder))}
        for name in (each for each in attributes if each.endswith(".folder.renewals")):
            attributes[name] = b"another folder"  # a real folder's identity would keep a seed from replaying
        return msgspec.msgpack.encode(Archive(files, attributes))


async def send_folder(folder: Path, link: Link) -> None:
    content = Archive.encode(folder)
    await asyncio.sleep(COPY_SECONDS)
    await link.send(content)


class CaptureProcess:
    """Every volume is small, and its stage is in memory."""

    def __init__(self) -> None:
        self._folders: dict[str, Path] = {}
        self._staged: dict[str, bytes] = {}

    async def ask(self, command: messages.Command, send: Any = None, data: object = None) -> messages.Reply:
        if isinstance(command, messages.Open):
            self._folders[command.volume] = Path(os.fsdecode(command.folder))
        elif isinstance(command, messages.CatchUp):
            self._staged[command.volume] = Archive.encode(self._folders[command.volume])
        else:
            await asyncio.sleep(COPY_SECONDS)
            await send(self._staged[command.volume])
        return messages.Reply(is_small=True)


async def receive_folder(link: Link, folder: Path, _listed: Path | None = None, **_: bool) -> None:
    if not (content := await anext(link, b"")):
        raise CopyFailed("the connection to the other node broke off")
    archive = Archive.decode(content)
    for name, data in archive.files.items():
        (folder / name).write_bytes(data)
    for name, value in archive.attributes.items():
        os.setxattr(folder, name, value)


async def extract_archive(link: Link, folder: Path) -> tuple[str, ...]:
    await receive_folder(link, folder)
    mark_attributes.clear(folder)  # tar is told to leave them out
    await link.ended()
    return ()


async def make_snapshot(data: Path, place: Path) -> None:
    shutil.copytree(data, place)


async def copy_without(source: Path, target: Path, left_out: str) -> None:
    shutil.copytree(source, target, ignore=shutil.ignore_patterns(left_out), dirs_exist_ok=True)


class MountPoints:
    """A folder that is listed here is the top of a disk, under whatever name it has at present."""

    def __init__(self) -> None:
        self._descriptors: dict[int, int] = {}
        """Each folder stays open, so that no other gets its inode."""
        self.add(Path("/"))

    def add(self, folder: Path) -> None:
        if not self.has(folder):
            self._descriptors[folder.stat().st_ino] = os.open(folder, os.O_RDONLY)

    def has(self, path: Path | str) -> bool:
        return os.path.exists(path) and os.stat(path).st_ino in self._descriptors

    def exchange(self, one: str, other: str) -> None:
        if self.has(one) or self.has(other):
            raise OSError(errno.EBUSY, os.strerror(errno.EBUSY))
        exchange(one, other)

    def close(self) -> None:
        for descriptor in self._descriptors.values():
            os.close(descriptor)


class MemoryRepository(Repository):
    """This repository keeps every snapshot."""

    def __init__(self) -> None:
        self._snapshots: list[Snapshot] = []
        self.contents: dict[str, bytes] = {}

    async def store(self, name: str, chunks: AsyncIterator[bytes], tags: Sequence[str] = ()) -> Stored:
        content = b"".join([chunk async for chunk in chunks])
        number = len(self._snapshots)
        snapshot = Snapshot(f"{number:08}", datetime.fromtimestamp(number, UTC), (f"/{name}",), tuple(tags))
        self._snapshots.append(snapshot)
        self.contents[snapshot.id] = content
        return Stored(snapshot.id, len(content), hashlib.sha256(content).hexdigest(), name)

    async def read(self, snapshot: str, name: str = "") -> AsyncIterator[bytes]:
        yield self.contents[snapshot]

    async def snapshots(self, tags: Sequence[str] = ()) -> list[Snapshot]:
        return [each for each in self._snapshots if set(tags) <= set(each.tags)]
