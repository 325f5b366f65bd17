"""Implements `docker load`, `save` and `import`."""

import hashlib
import tarfile
from collections.abc import AsyncGenerator, AsyncIterator, Iterator, Sequence
from pathlib import Path

from cluster.system.turns import Pace
from cluster.values.reference import Reference
from worker.images.archiving.load import Arriving, Loader
from worker.images.archiving.save import tar_header, tar_padding, write_images
from worker.images.background import Threads, stop_if_cancelled
from worker.images.errors import NoSuchImage
from worker.images.factory import new_name
from worker.images.index import ImageIndex
from worker.images.model import Image
from worker.images.oci.config import ImageConfig, encode_config
from worker.images.oci.digest import digest_of
from worker.images.oci.layout import ExportedImage, blob_name, documents
from worker.images.oci.manifest import Platform
from worker.images.private import PrivateTo
from worker.images.progress import Progress, ignore

_COPY = 1 << 20
_BATCH = 256 << 10


class Archives:
    """Archives loads images from tar archives and saves them as such."""

    def __init__(self, index: ImageIndex, loader: Loader) -> None:
        self._index = index
        self._loader = loader

    async def load(
        self,
        stream: Arriving,
        progress: Progress | None = None,
        platforms: Sequence[Platform] = (),
        event: str = "load",
        private_to: PrivateTo = None,
    ) -> Sequence[Image]:
        """Read an archive made by `docker save`, or an OCI layout's tar; plain, gzip or zstd. Of a
        multi-platform image, load the host's platform or `platforms`. Each image publishes `event`.

        Raises InvalidImage, DigestMismatch, ManifestUnknown, OSError. Images before a bad one stay.
        """
        tell = progress or ignore
        staging = self._index.layers.stage()
        try:
            spooled = await self._loader.spool(stream, staging)
            with spooled.open("r+b") as file:
                archive, archived = await self._loader.open(file, platforms)
                loaded: list[Image] = []
                # Of all images: each layer is read once, for the first that has it.
                async with self._index.lease(
                    [one for each in archived for one in each.document.rootfs.diff_ids]
                ):
                    for item in archived:
                        await self._loader.layers(archive, item, tell)
                        await self._index.add(
                            item.config, item.document, item.references, private_to=private_to
                        )
                        loaded.append(self._index.get(digest_of(item.config)))
                        self._index.notice(
                            event, loaded[-1].id, {**loaded[-1].config.labels, "name": loaded[-1].id}
                        )
                        for name in item.references:
                            tell({"stream": f"Loaded image: {name.familiar}\n"})
                        if not item.references:
                            tell({"stream": f"Loaded image ID: {loaded[-1].id}\n"})
                return loaded
        finally:
            await self._index.threads.run(lambda: self._index.layers.discard(staging))

    async def save(self, refs: Sequence[str]) -> AsyncGenerator[bytes, None]:
        """Yield the archive of `docker save`. Raises NoSuchImage before the first chunk.

        An image named by id, or by a digest, is saved without names.
        """
        laid_out = [
            self._index.laid_out(self._index.catalog.find(ref), ref) async for ref in Pace().each(refs)
        ]
        async with self._index.lease([diff_id for image in laid_out for diff_id, _ in image.layers]):
            for ref, image in zip(refs, laid_out, strict=True):
                if not all(self._index.layers.get(diff_id) for diff_id, _ in image.layers):
                    raise NoSuchImage(ref)  # it was removed meanwhile
            pieces = write_images(self._index.layers, laid_out)
            while piece := await self._index.threads.run(lambda: _joined(pieces)):
                yield piece

    async def import_files(self, stream: Arriving, config: ImageConfig, name: str = "") -> Image:
        """Make an image of the files in a tar, as one layer.

        Raises InvalidArgument, InvalidImage, OSError.
        """
        reference = new_name(name)
        staging = self._index.layers.stage()
        try:
            archive = archive_of_files(stream, staging, self._loader, self._index.threads, config, reference)
            (image,) = await self.load(archive, event="import")
        finally:
            await self._index.threads.run(lambda: self._index.layers.discard(staging))
        self._index.tell_tag(image, reference)
        return image


async def archive_of_files(
    stream: Arriving,
    staging: Path,
    loader: Loader,
    threads: Threads,
    config: ImageConfig,
    reference: Reference | None,
) -> AsyncIterator[bytes]:
    """Yield a `docker save` archive of an image whose only layer is the tar in `stream` (plain, gzip, zstd).
    Raises InvalidImage."""
    plain = await loader.spool(stream, staging)
    diff_id = await threads.run(lambda: _digest(plain))
    size = plain.stat().st_size
    document = encode_config(config, [diff_id])
    image = ExportedImage(document, (reference,) if reference is not None else (), ((diff_id, size),))
    yield tar_header(blob_name(diff_id), size)
    with plain.open("rb") as file:
        while chunk := await threads.run(lambda: file.read(_COPY)):
            yield chunk
    yield tar_padding(size)
    for name, content in documents([image]).items():
        yield tar_header(name, len(content)) + content + tar_padding(len(content))
    yield bytes(2 * tarfile.BLOCKSIZE)


def _joined(pieces: Iterator[bytes]) -> bytes:
    """Join the next small pieces: a turn of a thread costs more than a small file. Empty at the end."""
    taken, size = [], 0
    while size < _BATCH and (piece := next(pieces, None)) is not None:
        taken.append(piece)
        size += len(piece)
    return b"".join(taken)


def _digest(path: Path) -> str:
    digest = hashlib.sha256()
    with path.open("rb") as file:
        while chunk := file.read(_COPY):
            stop_if_cancelled()
            digest.update(chunk)
    return f"sha256:{digest.hexdigest()}"
