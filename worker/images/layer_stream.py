"""A layer of a cluster image goes from node to node compressed, and is checked by the digest of its tar."""

import asyncio
import hashlib
import threading
from collections.abc import AsyncIterator, Awaitable, Callable, Generator
from contextlib import closing
from functools import partial

import zstandard

from cluster.cancellation import whole
from worker.images.background import Stopped
from worker.images.errors import DigestMismatch
from worker.images.index import ImageIndex
from worker.images.layers import Layer, LayerStore
from worker.images.tar.unpack import Limits, unpack_layer

_PIECE = 1 << 20
_LEVEL = 1


async def send(layers: LayerStore, diff_id: str, write: Callable[[bytes], Awaitable[None]]) -> None:
    """Pass a stored layer to `write`. One that is stored compressed goes as it is."""
    with closing(_compressed(layers, diff_id)) as pieces:
        while piece := await whole(asyncio.to_thread(next, pieces, b"")):
            await write(piece)


def _compressed(layers: LayerStore, diff_id: str) -> Generator[bytes, None, None]:
    if (layer := layers.get(diff_id)) is not None and layer.blob_digest:
        with layers.blob(diff_id).open("rb") as blob:
            yield from iter(partial(blob.read, _PIECE), b"")
        return
    compressor = zstandard.ZstdCompressor(level=_LEVEL).compressobj()
    yield from filter(None, map(compressor.compress, layers.tar(diff_id)))
    yield compressor.flush()


async def receive(
    index: ImageIndex, stream: AsyncIterator[bytes], diff_id: str, tar_bytes: int, limits: Limits
) -> None:
    """Store the layer that `send` sends. Raises ShoalError for the stream's faults, and OSError."""
    staging, digest, stop = index.layers.stage(), hashlib.sha256(), threading.Event()
    size = 0

    def progress(_: int) -> None:
        if stop.is_set():
            raise Stopped

    def unpack() -> None:
        with (staging / "blob").open("rb") as source:
            unpacked = unpack_layer(source, staging / "d", expected=diff_id, limits=limits, progress=progress)
        layer = Layer(diff_id, unpacked.tar_bytes, unpacked.size, f"sha256:{digest.hexdigest()}", size)
        index.layers.commit(staging, layer)

    try:
        with (staging / "blob").open("wb") as file:

            def write(content: bytearray) -> None:
                digest.update(content)
                file.write(content)

            pending = bytearray()
            async for chunk in stream:
                pending += chunk
                size += len(chunk)
                if size > 2 * tar_bytes + _PIECE:
                    raise DigestMismatch("layer", diff_id, f"far more than its {tar_bytes} bytes")
                if len(pending) >= _PIECE:
                    await index.threads.run(partial(write, pending))
                    pending.clear()
            await index.threads.run(partial(write, pending))
        await index.threads.run(unpack, stop)
    finally:
        await index.threads.run(lambda: index.layers.discard(staging))
