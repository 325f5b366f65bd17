"""Pushes an image of the store, and compresses only the layers that the registry lacks."""

import threading
from collections.abc import Iterable, Iterator

from cluster.values.reference import Reference
from worker.images.background import Stopped
from worker.images.catalog import ImageRecord
from worker.images.distribution.registry import RegistryClient
from worker.images.index import ImageIndex
from worker.images.layers import Layer
from worker.images.model import Image
from worker.images.oci.manifest import Descriptor, Manifest
from worker.images.transfer.push import (
    GZIP_LAYER,
    LayerReporter,
    compress,
    push_layer,
    send_manifest,
    send_received,
    without_upload,
)

_MAX_SOURCES = 3
_GZIP = b"\x1f\x8b"


async def send_stored(
    index: ImageIndex, client: RegistryClient, image: Image, told: LayerReporter
) -> Descriptor:
    """Send an image whose layers are leased, and return its manifest: the one that it was pulled with if
    the store has the same blobs, or else a new one."""
    layers = [layer for diff_id in image.diff_ids if (layer := index.layers.get(diff_id))]
    config = await index.threads.run(lambda: index.config_bytes(image.id))
    records = index.catalog.all()
    own = _sources((record for record in records if record.id == image.id), client.reference)
    sources = {
        layer: _sources((record for record in records if layer.diff_id in record.diff_ids), client.reference)
        for layer in layers
    }
    origin = image.origin
    document = await index.threads.run(lambda: index.statements.manifest(origin) if origin else None)
    blobs = {layer.blob_digest: index.layers.blob(layer.diff_id) for layer in layers}
    if (
        document is not None
        and isinstance(manifest := document.parsed, Manifest)
        and all(layer.digest in blobs for layer in manifest.layers)
    ):
        by_digest = {image.id: own} | {layer.blob_digest: sources[layer] for layer in layers}
        return await send_received(client, document, manifest, config, blobs, told, by_digest)
    sent = {layer: await _send_layer(index, client, layer, told, sources[layer]) for layer in sources}
    return await send_manifest(client, config, [sent[layer] for layer in layers], own)


def _sources(records: Iterable[ImageRecord], target: Reference) -> list[str]:
    """Return other repositories of the target's registry that these images were in, the latest first."""
    latest = sorted(records, key=lambda record: record.tagged_at, reverse=True)
    paths = [
        each.path
        for record in latest
        for each in map(Reference.parse, reversed(record.digests))
        if each.domain in (target.domain, target.other_spelling.domain) and each.path != target.path
    ]
    return list(dict.fromkeys(paths))[:_MAX_SOURCES]


async def _send_layer(
    index: ImageIndex, client: RegistryClient, layer: Layer, told: LayerReporter, sources: list[str]
) -> Descriptor:
    store = index.layers
    if layer.blob_digest:
        with store.blob(layer.diff_id).open("rb") as blob:
            if await index.threads.run(lambda: blob.read(len(_GZIP))) == _GZIP:
                descriptor = Descriptor(GZIP_LAYER, layer.blob_digest, layer.blob_bytes)
                await push_layer(client, descriptor, blob, told(descriptor), sources)
                return descriptor
    if before := await index.threads.run(lambda: store.pushed(layer.diff_id)):
        descriptor = Descriptor(GZIP_LAYER, *before)
        if status := await without_upload(client, descriptor.digest, sources):
            told(descriptor)(status)
            return descriptor
    staging, stop = store.stage(), threading.Event()

    def tar() -> Iterator[bytes]:
        for chunk in store.tar(layer.diff_id):
            if stop.is_set():
                raise Stopped
            yield chunk

    try:
        with (staging / "blob").open("w+b") as file:
            descriptor = await index.threads.run(lambda: compress(tar(), file), stop)
            await push_layer(client, descriptor, file, told(descriptor), () if before else sources)
    finally:
        await index.threads.run(lambda: store.discard(staging))
    await index.threads.run(lambda: store.note_pushed(layer.diff_id, descriptor.digest, descriptor.size))
    return descriptor
