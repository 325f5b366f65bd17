"""A registry behind a slow link, with images of one layer. `python -m bench.slow_registry MB MBIT NAME…`.

It gives each of the names an image of random files, MB megabytes in all. All its answers together have MBIT
megabits a second. `GET /sent` says how many bytes of layers it has sent.
"""

import asyncio
import gzip
import os
import sys
import time

from aiohttp import web

from tests.support.layers import MadeImage, make_image, make_tar, member
from worker.images.oci.digest import digest_of
from worker.images.oci.manifest import OCI_MANIFEST

PORT = 5000
FILES = 50
_PIECE = 64 << 10


class Registry:
    """Gives what it made."""

    def __init__(self, megabytes: int, megabits: int, names: list[str]) -> None:
        self._rate = megabits * 1_000_000 / 8
        self._free_at = time.monotonic()
        self._sent = 0
        self._images = {name: _image(megabytes * 1_000_000) for name in names}
        self._blobs = {
            digest_of(blob): blob for made in self._images.values() for blob in (made.config, *made.blobs)
        }

    def app(self) -> web.Application:
        """The routes that a pull needs."""
        app = web.Application()
        app.router.add_get("/v2/", lambda _: _answer(b"{}"))
        app.router.add_get("/v2/{name}/manifests/{selector}", self._manifest)
        app.router.add_get("/v2/{name}/blobs/{digest}", self._blob)
        app.router.add_get("/sent", lambda _: _answer(str(self._sent).encode()))
        return app

    async def _manifest(self, request: web.Request) -> web.Response:
        return await _answer(self._images[request.match_info["name"]].manifest, OCI_MANIFEST)

    async def _blob(self, request: web.Request) -> web.StreamResponse:
        blob = memoryview(self._blobs[request.match_info["digest"]])
        response = web.StreamResponse()
        response.content_length = len(blob)
        await response.prepare(request)
        for start in range(0, len(blob), _PIECE):
            piece = blob[start : start + _PIECE]
            self._free_at = max(self._free_at, time.monotonic()) + len(piece) / self._rate
            await asyncio.sleep(self._free_at - time.monotonic())
            await response.write(piece)
            self._sent += len(piece)
        return response


async def _answer(content: bytes, kind: str = "application/json") -> web.Response:
    return web.Response(body=content, headers={"Content-Type": kind})


def _image(size: int) -> MadeImage:
    tar = make_tar(*(member(f"file{number}", os.urandom(size // FILES)) for number in range(FILES)))
    made = make_image([tar], "none")
    blob = gzip.compress(tar, 1, mtime=0)
    manifest = made.manifest.replace(b"layer.v1.tar", b"layer.v1.tar+gzip")
    manifest = manifest.replace(digest_of(tar).encode(), digest_of(blob).encode())
    manifest = manifest.replace(f'"size":{len(tar)}'.encode(), f'"size":{len(blob)}'.encode())
    return MadeImage(manifest, made.config, (blob,))


if __name__ == "__main__":
    registry = Registry(int(sys.argv[1]), int(sys.argv[2]), sys.argv[3:])
    web.run_app(registry.app(), port=PORT, print=None, access_log=None)
