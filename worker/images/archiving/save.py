"""`docker save` writes an archive of images, with layers bit for bit as they were received."""

import tarfile
from collections.abc import Iterator, Sequence

from worker.images.errors import DigestMismatch
from worker.images.layers import Layer, LayerStore
from worker.images.oci.layout import ExportedImage, blob_name, documents


def write_images(layers: LayerStore, images: Sequence[ExportedImage]) -> Iterator[bytes]:
    """Yield an archive in chunks; reading blocks. The layers must not be removed until it is done."""
    wanted = dict.fromkeys(diff_id for image in images for diff_id, _ in image.layers)
    for diff_id in wanted:
        layer = layers.get(diff_id)
        if layer is not None:
            yield tar_header(blob_name(diff_id), layer.tar_bytes)
            yield from _content(layers, layer)
            yield tar_padding(layer.tar_bytes)
    for name, content in documents(images).items():
        yield tar_header(name, len(content)) + content + tar_padding(len(content))
    yield bytes(2 * tarfile.BLOCKSIZE)


def _content(layers: LayerStore, layer: Layer) -> Iterator[bytes]:
    """A layer's tar."""
    written = 0
    for chunk in layers.tar(layer.diff_id):
        written += len(chunk)
        yield chunk
    if written != layer.tar_bytes:
        raise DigestMismatch(
            "stored layer", f"{layer.diff_id} of {layer.tar_bytes} bytes", f"{written} bytes"
        )


def tar_header(name: str, size: int) -> bytes:
    """Return the tar header of a regular file."""
    member = tarfile.TarInfo(name)
    member.size = size
    member.mode = 0o644
    return member.tobuf(tarfile.PAX_FORMAT)


def tar_padding(size: int) -> bytes:
    """Return the zeros that fill the last block of a file in a tar."""
    return bytes(-size % tarfile.BLOCKSIZE)
