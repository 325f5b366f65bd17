"""Wraps restic's commands. Each stream of bytes is stored as the only file of a restic snapshot.

restic 0.14 and newer are supported. Every method raises ResticError, also if the store stops answering.
"""

import asyncio
import contextlib
import hashlib
import re
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Sequence
from datetime import datetime
from pathlib import Path
from typing import TypeVar

import msgspec

from cluster.objects.backup import BackupStore
from cluster.validation.backup import check_store
from manager.backup.manifest import Stored
from shoal.backup.restic_process import (
    OPEN_SECONDS,
    PIECE,
    Damaged,
    NotRemoved,
    Refused,
    Restic,
    ResticError,
    in_memory,
    restic,
)

STALL_SECONDS = 600.0
"""A transfer is given up after this long without progress."""
UPKEEP_SECONDS = 12 * 3600.0
"""The timeout for `restic check` and `restic prune`."""
STALE_LOCK_SECONDS = 1800
"""restic treats another machine's lock as stale after this time."""
_IDS_AT_ONCE = 500
T = TypeVar("T")


class Snapshot(msgspec.Struct, frozen=True):
    """A restic snapshot, as `restic snapshots --json` lists it."""

    id: str
    time: datetime
    paths: tuple[str, ...] = ()
    tags: tuple[str, ...] | None = None


class _Line(msgspec.Struct):
    snapshot_id: str = ""


class Key(msgspec.Struct, frozen=True):
    """A restic key: the master key, encrypted with one passphrase.

    `current` marks the key that opened the repository.
    """

    id: str
    current: bool = False


class _Config(msgspec.Struct):
    id: str


class Repository:
    """A client for one restic repository.

    Only `create` initializes a repository, so an unmounted disk causes an error instead of a new, empty
    repository.
    """

    def __init__(self, store: BackupStore, cache: Path | None = None) -> None:
        """`cache` is a folder for restic's cache; with None, nothing is cached.

        Raises InvalidArgument for a bad `store`.
        """
        check_store(store)
        self._store = store
        self._cache = cache

    async def open(self) -> str:
        """Check that the repository can be opened, and return its id.

        Raises NoRepository, WrongPassphrase, ResticError.
        """
        return self._decode(await self._run(OPEN_SECONDS, "cat", "config", "--no-lock"), _Config).id

    async def create(self) -> None:
        """Create the repository. restic fails if a repository exists there already."""
        await self._run(2 * OPEN_SECONDS, "init")

    async def store(
        self, name: str, chunks: AsyncIterator[bytes], tags: Sequence[str] = (), strict: bool = False
    ) -> Stored:
        """Store a stream as the only file of a new snapshot. Return the snapshot's id, size and checksum.

        `name` is the file's name, without a slash. If the stream raises an error or is empty, no snapshot is
        created. If restic cannot remove its lock afterwards, that is an error only with `strict`.
        """
        digest, size = hashlib.sha256(), 0
        arguments = ["backup", "--json", "--quiet", "--host=shoal", "--stdin", f"--stdin-filename={name}"]
        try:
            async with restic(self._store, self._cache, [*arguments, *_tags(tags)], strict) as running:
                async for chunk in chunks:
                    digest.update(chunk)
                    size += len(chunk)
                    await self._write(running, chunk)
                running.stdin.close()
                snapshot = await self._snapshot_of(running, strict)
        finally:
            if isinstance(chunks, AsyncGenerator):
                await chunks.aclose()
        if not snapshot:
            raise ResticError(f"restic did not create a snapshot of {name}")
        return Stored(snapshot, size, digest.hexdigest(), name)

    async def read(self, snapshot: str, name: str = "") -> AsyncGenerator[bytes, None]:
        """Yield the content of a snapshot's file. Without a `name`, the snapshot's only file is read.

        `snapshot` may be a short id of eight digits, as restic 0.14 reports it.
        """
        if not name:
            matching = [each for each in await self.snapshots() if each.id.startswith(snapshot)]
            if len(matching) != 1:
                raise ResticError(f"the repository has no snapshot {snapshot}")
            name = matching[0].paths[0].lstrip("/")
        async with restic(self._store, self._cache, ["dump", "--no-lock", "--", snapshot, f"/{name}"]) as run:
            while piece := await self._within(run, STALL_SECONDS, run.stdout.read(PIECE)):
                yield piece
            await self._within(run, STALL_SECONDS, run.finish())

    async def verified(self, stored: Stored) -> AsyncGenerator[bytes, None]:
        """Yield a stored file's content. Raise Damaged at the end unless size and checksum match `stored`."""
        digest, size = hashlib.sha256(), 0
        async with contextlib.aclosing(self.read(stored.snapshot, stored.name)) as pieces:
            async for piece in pieces:
                digest.update(piece)
                size += len(piece)
                yield piece
        if (size, digest.hexdigest()) != (stored.size, stored.sha256):
            raise Damaged(
                f"{stored.name} in snapshot {stored.snapshot[:8]} is damaged: its size or checksum differs "
                "from what was stored"
            )

    async def snapshots(self, tags: Sequence[str] = ()) -> list[Snapshot]:
        """Return the snapshots that have all these tags, oldest first."""
        output = await self._run(STALL_SECONDS, "snapshots", "--json", "--no-lock", *_tags(tags))
        snapshots = [] if output.strip() == b"null" else self._decode(output, list[Snapshot])
        return sorted(snapshots, key=lambda each: each.time)

    async def every_snapshot(self) -> list[Snapshot]:
        """Return all snapshots, oldest first.

        Unlike `snapshots`, raise Damaged if a snapshot cannot be read.
        """
        files = (await self._run(STALL_SECONDS, "list", "snapshots", "--no-lock", "--quiet")).decode().split()
        snapshots = await self.snapshots()
        if unread := set(files) - {each.id for each in snapshots}:
            raise Damaged(f"the file of snapshot {min(unread)[:8]} can't be read")
        return snapshots

    async def forget(self, ids: Sequence[str]) -> None:
        """Remove snapshots. Their data stays until `prune`."""
        for start in range(0, len(ids), _IDS_AT_ONCE):
            await self._run(STALL_SECONDS, "forget", "--quiet", "--", *ids[start : start + _IDS_AT_ONCE])

    async def prune(self) -> None:
        """Free the space of data that no snapshot uses."""
        await self._run(UPKEEP_SECONDS, "prune", "--quiet")

    async def prune_within(self, size: int) -> bool:
        """Free unused space like `prune`, but rewrite at most `size` bytes of partly used pack files.

        Return whether any pack file was rewritten.
        """
        output = await self._run(UPKEEP_SECONDS, "prune", f"--max-repack-size={max(size, 1)}")
        return re.search(rb"^to repack: +[1-9]", output, re.MULTILINE) is not None

    async def keys(self) -> list[Key]:
        """Return the repository's restic keys. Raises WrongPassphrase, ResticError."""
        return self._decode(await self._run(STALL_SECONDS, "key", "list", "--json", "--no-lock"), list[Key])

    async def add_key(self, passphrase: str) -> None:
        """Add a restic key, so that `passphrase` opens the repository too."""
        with in_memory(passphrase) as file:
            await self._run(STALL_SECONDS, "key", "add", "--host=shoal", f"--new-password-file={file}")

    async def remove_key(self, id: str) -> None:
        """Remove a restic key, which needs an exclusive lock on the repository.

        restic refuses to remove the key that this client's passphrase opens.
        """
        await self._run(STALL_SECONDS, "key", "remove", "--", id)

    async def unlock(self) -> None:
        """Remove the stale locks of restic processes that have ended. The locks of running processes stay."""
        await self._run(STALL_SECONDS, "unlock")

    async def check(self, lock: bool = True) -> None:
        """Read all of the repository's data back from the store, and verify that data."""
        await self._run(UPKEEP_SECONDS, "check", "--quiet", "--read-data", *(() if lock else ("--no-lock",)))

    async def _run(self, seconds: float, *arguments: str) -> bytes:
        async with restic(self._store, self._cache, arguments, strict=True) as running:
            return await self._output(running, seconds)

    async def _output(self, running: Restic, seconds: float) -> bytes:
        output = await self._within(running, seconds, running.stdout.read())
        await self._within(running, seconds, running.finish())
        return output

    async def _snapshot_of(self, running: Restic, strict: bool) -> str:
        """Wait for `restic backup` to end, and return the new snapshot's id, or "" if restic reports none.

        If the store refuses to delete restic's lock, restic is stopped instead of retrying for minutes.
        """
        snapshot = ""
        while not snapshot and (
            line := await self._within(running, STALL_SECONDS, running.stdout.readline())
        ):
            with contextlib.suppress(msgspec.DecodeError):  # restic 0.14 prints some notices as plain text
                snapshot = msgspec.json.decode(line, type=_Line).snapshot_id
        running.become_strict()
        with contextlib.suppress(*((Refused, NotRemoved) if snapshot and not strict else ())):
            await self._output(running, STALL_SECONDS)
        return snapshot

    async def _write(self, running: Restic, chunk: bytes) -> None:
        try:
            running.stdin.write(chunk)
            await self._within(running, STALL_SECONDS, running.stdin.drain())
        except ConnectionError:
            await self._output(running, OPEN_SECONDS)
            raise running.error("restic exited before it had read all of the data") from None

    async def _within(self, running: Restic, seconds: float, work: Awaitable[T]) -> T:
        try:
            async with asyncio.timeout(seconds):
                return await work
        except TimeoutError:
            raise running.error(f"{self._store.repository} did not answer within {seconds:.0f} s") from None

    def _decode(self, output: bytes, kind: type[T]) -> T:
        try:
            return msgspec.json.decode(output, type=kind)
        except msgspec.DecodeError as error:
            raise ResticError(f"cannot parse restic's output: {error}") from error


def _tags(tags: Sequence[str]) -> list[str]:
    return [f"--tag={','.join(tags)}"] if tags else []
