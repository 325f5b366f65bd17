"""`docker load` imports an archive's layers into the layer store."""

import asyncio
import hashlib
import threading
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import IO

import zstandard

from cluster.seams import Clock
from worker.images.archiving.archive import Archive, ArchivedImage, inflate
from worker.images.archiving.staging import make_layer
from worker.images.background import Report, Stopped, Threads
from worker.images.errors import InvalidImage
from worker.images.layers import Layer, LayerStore
from worker.images.oci.digest import short
from worker.images.oci.manifest import Platform
from worker.images.progress import LayerProgress, Progress
from worker.images.tar.decompress import decompressed
from worker.images.tar.tar_split import recorded
from worker.images.tar.unpack import Limits, Unpacked, unpack_layer
from worker.images.tar.upper import Upper

_SPOOL = 1 << 20
_LEVEL = 1

Arriving = AsyncIterator[bytes] | Callable[[IO[bytes], int], Awaitable[int]]
"""An archive comes in pieces, or from a function that writes it to a file, up to a limit, and returns how
many bytes that were."""


class Loader:
    """The loader spools archives below the layer store, and unpacks their layers."""

    def __init__(self, layers: LayerStore, threads: Threads, clock: Clock, limits: Limits) -> None:
        self._layers = layers
        self._threads = threads
        self._clock = clock
        self.limits = limits

    async def spool(self, stream: Arriving, staging: Path) -> Path:
        """Write an archive to a file, uncompressed; memory stays bounded."""
        compressed, plain = staging / "archive", staging / "archive.tar"
        write = stream if callable(stream) else partial(self._write, stream)
        with compressed.open("wb") as file:
            if await write(file, self.limits.tar_bytes + 1) > self.limits.tar_bytes:
                raise InvalidImage("image archive is too large")
        await self._threads.run(lambda: inflate(compressed, plain, self.limits.tar_bytes))
        return plain

    async def _write(self, stream: AsyncIterator[bytes], file: IO[bytes], limit: int) -> int:
        pending: list[bytes] = []
        size = written = 0
        async for chunk in stream:
            pending.append(chunk)
            size += len(chunk)
            if size >= limit:
                return size
            if size - written >= _SPOOL:
                await self._threads.run(partial(file.writelines, pending))
                pending, written = [], size
        await self._threads.run(partial(file.writelines, pending))
        return size

    async def open(
        self, file: IO[bytes], platforms: Sequence[Platform] = ()
    ) -> tuple[Archive, list[ArchivedImage]]:
        """Open a spooled archive and list its images, for these platforms if any are named."""

        def read() -> tuple[Archive, list[ArchivedImage]]:
            archive = Archive(file, self.limits.tar_bytes)
            return archive, archive.images(platforms)

        return await self._threads.run(read)

    async def layers(self, archive: Archive, image: ArchivedImage, progress: Progress) -> None:
        """Unpack the layers of an image that are not here yet."""
        for diff_id, name in zip(image.document.rootfs.diff_ids, image.layers, strict=True):
            if self._layers.get(diff_id) is None:
                await self._layer(
                    archive, name, diff_id, LayerProgress(short(diff_id), progress, self._clock)
                )

    def make(self, files: Upper, staging: Path, *, take: bool) -> Layer:
        """Stage a layer from an upper directory, which is moved with `take` and else copied. Blocks.

        Raises InvalidImage, OSError.
        """
        return make_layer(files, staging, self.limits, take)

    async def _layer(self, archive: Archive, name: str, diff_id: str, report: Report) -> None:
        staging = self._layers.stage()
        loop = asyncio.get_running_loop()
        stop = threading.Event()

        def work() -> None:
            total = archive.size(name)
            target = staging / "d"

            def progress(position: int) -> None:
                if stop.is_set():
                    raise Stopped
                loop.call_soon_threadsafe(report, "Loading layer", position, total)

            with archive.open(name) as source, archive.open(name) as again:
                compressed = decompressed(source) != source.read
                take = partial(
                    unpack_layer, source, target, expected=diff_id, limits=self.limits, progress=progress
                )
                kept = (_keep_compressed if compressed else _plain)(take, again, staging, stop)
            archive.forget(name)
            self._layers.commit(staging, kept)

        try:
            await self._threads.run(work, stop)
        finally:
            await self._threads.run(lambda: self._layers.discard(staging))


def _keep_compressed(
    take: Callable[..., Unpacked], again: IO[bytes], staging: Path, stop: threading.Event
) -> Layer:
    """Unpack a layer, and keep it as it came beside that."""
    with ThreadPoolExecutor(1, "image-keep") as beside:
        kept = beside.submit(keep, again, staging / "blob", stop)
        try:
            unpacked = take()
        except BaseException:
            stop.set()  # or a damaged layer would be kept to its end
            raise
        return Layer(unpacked.diff_id, unpacked.tar_bytes, unpacked.size, *kept.result())


def _plain(take: Callable[..., Unpacked], again: IO[bytes], staging: Path, stop: threading.Event) -> Layer:
    """Unpack a layer that came as a tar, and keep what else is in that."""
    parts = staging / "parts"
    with recorded(parts) as record:
        unpacked = take(listener=record)
    blob = ("", 0)
    if not record.whole:
        parts.unlink()
        blob = keep(again, staging / "blob", stop)
    return Layer(unpacked.diff_id, unpacked.tar_bytes, unpacked.size, *blob)


def keep(source: IO[bytes], target: Path, stop: threading.Event) -> tuple[str, int]:
    """Store a layer compressed (with zstd, unless it is already), and return its digest and size.

    Raises Stopped soon after `stop` is set.
    """
    source.seek(0)
    kept = source.read(4)[:2] in (b"\x1f\x8b", b"\x28\xb5")  # what registries take
    source.seek(0)
    digest, size = hashlib.sha256(), 0
    with target.open("wb") as file:
        for piece in iter(partial(source.read, _SPOOL), b"") if kept else _compressed(source):
            if stop.is_set():
                raise Stopped
            digest.update(piece)
            size += file.write(piece)
    return f"sha256:{digest.hexdigest()}", size


def _compressed(source: IO[bytes]) -> Iterator[bytes]:
    read, compressor = decompressed(source), zstandard.ZstdCompressor(level=_LEVEL).compressobj()
    while piece := read(_SPOOL):
        yield compressor.compress(piece)
    yield compressor.flush()
