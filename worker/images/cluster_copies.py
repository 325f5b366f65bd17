"""Keeps a node's copies of cluster images in the image store.

A copy is an image that has a cluster image's reference as a name. `cluster-images.json` says which copies the
node has for which cluster, and which of them it holds. Outside of that cluster they are ordinary images.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Collection
from typing import NoReturn

import msgspec

from cluster.errors import Unavailable
from cluster.protocol.images import Contents
from cluster.system.state_files import json_of, read_or_report, write_durably
from cluster.values.cluster_images import is_cluster_image, reference_of
from cluster.values.reference import Reference
from worker.images.background import SharedWork
from worker.images.errors import DigestMismatch, InvalidImage
from worker.images.holders import Holder, Holders
from worker.images.index import ImageIndex
from worker.images.layer_stream import receive, send
from worker.images.model import Image, ResolvedDescriptor
from worker.images.oci.config import decode_config
from worker.images.oci.digest import digest_of
from worker.images.oci.layout import manifest_descriptor
from worker.images.oci.manifest import Descriptor
from worker.images.tar.unpack import Limits

_log = logging.getLogger("shoal.images")
_LAYERS_AT_ONCE = 3


class _Ledger(msgspec.Struct, frozen=True):
    cluster_id: str = ""
    held: frozenset[str] = frozenset()
    known: frozenset[str] = frozenset()
    """The cluster has had a record of these, so it may order their deletion."""


async def _no_cluster(reference: str) -> NoReturn:
    raise Unavailable("this node is in no cluster")


class ClusterCopies:
    """This class names, protects, sends and receives copies. shoald sets the callbacks."""

    def __init__(self, index: ImageIndex, limits: Limits) -> None:
        self._index = index
        self._limits = limits
        self._path = index.root / "cluster-images.json"
        self._ledger: _Ledger | None = None
        self._layers = SharedWork()
        self._turns = asyncio.Semaphore(_LAYERS_AT_ONCE)
        self.cluster_id: Callable[[], str] = str
        self.fetch: Callable[[str], Awaitable[None]] = _no_cluster
        """This callback gets an image from its holders. It raises ShoalError or OSError."""
        self.resolve: Callable[[str], Awaitable[ResolvedDescriptor]] = _no_cluster
        """This callback describes an image from the managers' record."""
        self.removed: Callable[[], None] = lambda: None
        """This callback hears that a copy was removed."""

    def _present(self) -> _Ledger:
        if self._ledger is None:
            saved = read_or_report(self._path, json_of(_Ledger), "the managers' next orders restore it")
            self._ledger = saved or _Ledger()
        return self._ledger if self._ledger.cluster_id == self.cluster_id() else _Ledger()

    @property
    def held(self) -> frozenset[str]:
        """Return the references whose copies are protected from removal."""
        return self._present().held

    @property
    def known(self) -> frozenset[str]:
        """Return the references of the copies that this node has had for its present cluster."""
        return self._present().known

    def references(self) -> list[str]:
        """Return the references of all copies."""
        return [name for each in self._index.catalog.all() for name in each.digests if is_cluster_image(name)]

    async def note(self, held: Collection[str], known: Collection[str]) -> None:
        """Protect exactly the copies in `held`, also after a restart. Raises OSError."""
        ledger, before = _Ledger(self.cluster_id(), frozenset(held), frozenset(known)), self._present()
        if (ledger.held, ledger.known) != (before.held, before.known):
            content = msgspec.json.encode(ledger)
            await self._index.threads.run(lambda: write_durably(self._path, content))
            self._ledger = ledger

    def manifest(self, image: Image) -> Descriptor:
        """Return the manifest that pins an image. Its layers are plain tars, so it is the same everywhere."""
        size = self._index.config_path(image.id).stat().st_size
        return manifest_descriptor(image.id, size, zip(image.diff_ids, self._tar_bytes(image), strict=True))

    def _tar_bytes(self, image: Image) -> tuple[int, ...]:
        return tuple(layer.tar_bytes for each in image.diff_ids if (layer := self._index.layers.get(each)))

    async def adopt(self, image_id: str, stack: str, service: str) -> str:
        """Make an image of this node a held copy, and return its reference. Raises NoSuchImage, OSError."""
        image = self._index.get(image_id)
        reference = reference_of(stack, service, self.manifest(image).digest)
        with self._index.held(image):
            await self.note({*self.held, reference}, {*self.known, reference})
            await self._index.change(lambda: self._index.catalog.adopt(image.id, reference, stack))
        return reference

    async def contents(self, reference: str) -> Contents:
        """Return what a copy's manifest is made of. Raises NoSuchImage."""
        image = self._index.get(reference)
        sizes = self._tar_bytes(image)
        return Contents(await self._index.threads.run(lambda: self._index.config_bytes(image.id)), sizes)

    async def send(self, reference: str, diff_id: str, write: Callable[[bytes], Awaitable[None]]) -> None:
        """Pass a layer of a copy to `write`. Raises NoSuchImage, InvalidImage, OSError."""
        image = self._index.get(reference)
        if diff_id not in image.diff_ids:
            raise InvalidImage(f"{reference} has no layer {diff_id}")
        async with self._index.lease([diff_id]):
            await send(self._index.layers, diff_id, write)

    async def receive(self, reference: str, stack: str, holders: Holders) -> None:
        """Store a copy with the layers that are not here yet, each checked by its digest.

        Raises Unavailable when every holder has failed, and OSError.
        """
        digest = Reference.parse(reference).digest

        async def checked(holder: Holder) -> Contents:
            contents = await holder.contents()
            diff_ids = decode_config(contents.config).rootfs.diff_ids
            layers = zip(diff_ids, contents.tar_bytes, strict=False)
            computed = manifest_descriptor(digest_of(contents.config), len(contents.config), layers).digest
            if computed != digest or len(diff_ids) != len(contents.tar_bytes):
                raise DigestMismatch("manifest", digest, computed)
            return contents

        contents = await holders.first(checked)
        document = decode_config(contents.config)
        async with self._index.lease(document.rootfs.diff_ids):
            sizes = dict(zip(document.rootfs.diff_ids, contents.tar_bytes, strict=True))
            try:
                async with asyncio.TaskGroup() as group:
                    for diff_id, size in sizes.items():
                        group.create_task(self._layer(diff_id, size, holders))
            except BaseExceptionGroup as failures:
                raise failures.exceptions[0] from None
            await self._index.add(
                contents.config, document, [Reference.parse(reference)], private_to=(stack,)
            )

    async def _layer(self, diff_id: str, tar_bytes: int, holders: Holders) -> None:
        async def take(holder: Holder) -> None:
            async with self._turns:
                if self._index.layers.get(diff_id) is None:
                    await receive(self._index, holder.layer(diff_id), diff_id, tar_bytes, self._limits)

        if self._index.layers.get(diff_id) is None:
            await self._layers.do(diff_id, lambda _: holders.first(take))
