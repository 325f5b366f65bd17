"""Make archives as `docker save` writes them."""

import json
from collections.abc import AsyncIterator
from typing import Any

from tests.support.layers import MadeImage, make_tar, member
from worker.images.oci.digest import digest_of, hex_of


async def stream(content: bytes, size: int = 7000) -> AsyncIterator[bytes]:
    for start in range(0, len(content), size):
        yield content[start : start + size]


def docker_archive(image: MadeImage, *tags: str, layers: list[str] | None = None, **extra: Any) -> bytes:
    names = [f"{hex_of(digest_of(blob))}/layer.tar" for blob in image.blobs]
    manifest = [{"Config": "c.json", "RepoTags": list(tags) or None, "Layers": layers or names, **extra}]
    return make_tar(
        *(member(name, blob) for name, blob in zip(names, image.blobs, strict=True)),
        member("c.json", image.config),
        member("manifest.json", json.dumps(manifest).encode()),
    )
