"""`docker import` creates an image from the files in a tar."""

import hashlib
import tarfile
from collections.abc import AsyncIterator
from pathlib import Path

from cluster.values.reference import Reference
from worker.images.archiving.load import Loader
from worker.images.archiving.save import tar_header, tar_padding
from worker.images.background import Threads
from worker.images.oci.config import ImageConfig, encode_config
from worker.images.oci.layout import ExportedImage, blob_name, documents

_COPY = 1 << 20


async def archive_of_files(
    stream: AsyncIterator[bytes],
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


def _digest(path: Path) -> str:
    with path.open("rb") as file:
        return f"sha256:{hashlib.file_digest(file, 'sha256').hexdigest()}"
