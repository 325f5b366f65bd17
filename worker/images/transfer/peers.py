"""In peer-to-peer image distribution, nodes download layers from each other to spare the registry."""

import asyncio
import os
from collections.abc import AsyncIterator, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from pathlib import Path
from typing import Protocol, Self

from worker.images.distribution.registry import RegistryClient
from worker.images.distribution.transport import Response
from worker.images.errors import TransportError
from worker.images.layers import LayerStore
from worker.images.oci.manifest import Descriptor

MAX_UNSHARED_BYTES = 1 << 20
"""A layer up to this many bytes comes from the registry: asking peers takes longer than it saves."""
_PIECE = 1 << 20


class LayerPeer(Protocol):
    """A peer is a node that has a layer, or is downloading it."""

    @property
    def name(self) -> str: ...

    def layer(self, digest: str, offset: int) -> AbstractAsyncContextManager[Response]:
        """Open the layer from `offset` on. Raises TransportError, also while it is read."""


class LayerPeers(Protocol):
    """This interface finds peers for layers. It is no error if none can be asked."""

    async def find(self, digest: str, failed: Sequence[str]) -> LayerPeer | None:
        """Return a peer for a layer, other than those that `failed`; None means the registry. From now on
        other nodes are sent here for that layer."""

    def end(self, digest: str, *, whole: bool) -> None:
        """Report that this node's download of a layer is complete (`whole`) or abandoned."""


class NoPeers:
    """This `LayerPeers` serves a node without peers."""

    async def find(self, digest: str, failed: Sequence[str]) -> LayerPeer | None:
        """Return None, so that the layer comes from the registry."""
        return None

    def end(self, digest: str, *, whole: bool) -> None:
        """Do nothing: there are no peers to notify."""


class Sources:
    """Sources picks where a layer comes from: a peer, another if that fails, and at last the registry."""

    def __init__(self, client: RegistryClient, peers: LayerPeers, descriptor: Descriptor) -> None:
        self.client = client
        self.descriptor = descriptor
        self._peers = peers
        self._asks = descriptor.size > MAX_UNSHARED_BYTES
        self._present: LayerPeer | None = None
        self._failed: list[str] = []

    @asynccontextmanager
    async def layer(self, offset: int) -> AsyncIterator[tuple[int, Response]]:
        """Open the layer from `offset` on; yield its real start and the response. Raises TransportError."""
        digest = self.descriptor.digest
        self._present = await self._peers.find(digest, self._failed) if self._asks else None
        if self._present is not None:
            async with self._present.layer(digest, offset) as response:
                yield offset, response
            return
        async with self.client.blob(self.descriptor, offset) as opened:
            yield opened

    def without_neighbour(self) -> bool:
        """Exclude the current peer after a failure; return False if the source was the registry."""
        if self._present is None:
            return False
        self._failed.append(self._present.name)
        self._present = None
        return True

    def distrust(self) -> bool:
        """Stop using peers after a digest mismatch; return whether a peer may have caused it."""
        doubtful = self._present is not None or bool(self._failed)
        self._asks, self._present, self._failed = False, None, []
        return doubtful

    def end(self, *, whole: bool) -> None:
        """Report the end of the download to the peers."""
        if self.descriptor.size > MAX_UNSHARED_BYTES:
            self._peers.end(self.descriptor.digest, whole=whole)


class PartialLayer:
    """A partial layer is being downloaded, and peers can read it meanwhile."""

    def __init__(self, path: Path, size: int) -> None:
        self.path, self.size = path, size
        self._here = 0
        self._gone = False
        self._news = asyncio.Event()

    def grown(self, here: int) -> None:
        """Note how many bytes the file has, and wake the readers."""
        self._here = here
        self._tell()

    def end(self) -> None:
        """Note that the download has ended, and wake the readers."""
        self._gone = True
        self._tell()

    def _tell(self) -> None:
        self._news.set()
        self._news = asyncio.Event()

    async def beyond(self, offset: int) -> int:
        """Wait for bytes beyond `offset`; return the size so far. Raises TransportError if none come."""
        while self._here <= offset:
            if self._gone or self._here < offset:
                raise TransportError("the download of this layer broke off")
            await self._news.wait()
        return self._here


class LayerReader:
    """This reader serves one layer to a peer."""

    def __init__(self, path: Path, size: int, arriving: PartialLayer | None = None) -> None:
        self.size = size
        self._arriving = arriving
        self._file = path.open("rb")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._file.close()

    async def pieces(self, offset: int) -> AsyncIterator[bytes]:
        """Yield the layer from `offset` on, as it is downloaded. Raises TransportError."""
        while offset < self.size:
            here = await self._arriving.beyond(offset) if self._arriving is not None else self.size
            wanted = min(_PIECE, here - offset)
            piece = await asyncio.to_thread(os.pread, self._file.fileno(), wanted, offset)
            if not piece:
                raise TransportError("the layer is shorter than it should be")
            offset += len(piece)
            yield piece


class Offers:
    """This node offers its stored and partial layers to peers."""

    def __init__(self, layers: LayerStore) -> None:
        self._layers = layers
        self.arriving: dict[str, PartialLayer] = {}
        """These layers are being downloaded, by digest."""

    def open(self, digest: str) -> LayerReader | None:
        """Open a layer by its digest in the registry; None if this node does not have it."""
        if (coming := self.arriving.get(digest)) is not None:
            with suppress(FileNotFoundError):  # it has just become one of the store's
                return LayerReader(coming.path, coming.size, coming)
        for layer in self._layers.all():
            if layer.blob_digest == digest:
                return LayerReader(self._layers.blob(layer.diff_id), layer.blob_bytes)
        return None
