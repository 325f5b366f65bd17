"""These routes serve a container's files: archive (`docker cp`), changes (`docker diff`), export."""

import asyncio
import base64
import io
import json
import os
import posixpath
import zlib
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from pathlib import PurePosixPath
from urllib.parse import parse_qsl

from aiohttp import web

from cluster.api.request import flag
from cluster.api.rules import ADMIN, NODE_VIEWER
from cluster.errors import InvalidArgument
from cluster.spec import Mount
from cluster.system.turns import Pace
from cluster.values.timestamps import rfc3339
from cluster.volumes.replicated import DRIVER
from worker.api.container import pipe
from worker.api.http import add_route, long_answer
from worker.containers import archive
from worker.containers.containers import Containers
from worker.containers.inspection.changes import changes
from worker.containers.lifecycle import Files
from worker.engine import Engine
from worker.http.upload import Upload, read_in_thread
from worker.model.container import ContainerConfig
from worker.runtime.rootfs import Root
from worker.runtime.users import resolve_user

_CHUNK = 256 << 10
_GZIP = b"\x1f\x8b"


def routes(app: web.Application, engine: Engine, containers: Containers) -> None:
    """Register the archive, changes and export routes."""
    handlers = _Handlers(engine, containers)
    add_route(app, "HEAD", "/containers/{name:.+}/archive", handlers.stat, ADMIN)
    add_route(app, "GET", "/containers/{name:.+}/archive", handlers.get, ADMIN)
    add_route(app, "PUT", "/containers/{name:.+}/archive", handlers.put, ADMIN)
    add_route(app, "GET", "/containers/{name:.+}/changes", handlers.changes, NODE_VIEWER)
    add_route(app, "GET", "/containers/{name:.+}/export", handlers.export, ADMIN)


class _Handlers:
    def __init__(self, engine: Engine, containers: Containers) -> None:
        self._engine, self._containers = engine, containers
        self._runtime = engine.runtime

    async def stat(self, request: web.Request) -> web.Response:
        config, path = self._asked(request)
        async with self._containers.files(config.id) as files:
            header = await asyncio.to_thread(self._stat, files, path)
        return web.Response(headers={"X-Docker-Container-Path-Stat": header})

    def _stat(self, files: Files, path: str) -> str:
        with files() as root:
            status = archive.path_stat(root, path)
        told = {
            "name": status.name,
            "size": status.size,
            "mode": status.mode,
            "mtime": rfc3339(status.mtime),
            "linkTarget": status.link,
        }
        return base64.b64encode(json.dumps(told).encode()).decode()

    async def get(self, request: web.Request) -> web.StreamResponse:
        config, path = self._asked(request)
        if not self._runtime.get(config.id)[1].running:
            await self._engine.volume_gate.admit(_replicated_at(config, path))
        async with self._containers.files(config.id) as files:
            header = await asyncio.to_thread(self._stat, files, path)
            self._engine.events.container("archive-path", config)

            def produce(root: Root, write: archive.Write) -> None:
                archive.write_tar(root, path, write)

            return await self._send(request, files, produce, {"X-Docker-Container-Path-Stat": header})

    async def export(self, request: web.Request) -> web.StreamResponse:
        config, _ = self._containers.find(request.match_info["name"])
        async with self._containers.files(config.id, mounts=False) as files:
            self._engine.events.container("export", config)
            return await self._send(request, files, archive.write_tree, {})

    async def _send(
        self,
        request: web.Request,
        files: Files,
        produce: Callable[[Root, archive.Write], None],
        headers: dict[str, str],
    ) -> web.StreamResponse:
        """Stream what `produce` writes in a thread, through a pipe: a slow client slows it down."""
        read_end, write_end = pipe.open_pipe()
        os.set_blocking(read_end, False)

        def work() -> None:
            with suppress(BrokenPipeError), open(write_end, "wb", buffering=_CHUNK) as file, files() as root:
                produce(root, file.write)

        thread = ThreadPoolExecutor(1, "archive")
        working = asyncio.get_running_loop().run_in_executor(thread, work)
        response = web.StreamResponse(headers={"Content-Type": "application/x-tar", **headers})
        try:
            await response.prepare(request)
            pace = Pace()
            while data := await pipe.read(read_end, _CHUNK):
                await response.write(data)
                await pace.rest()  # neither may have had to wait
            await working
            await response.write_eof()
        finally:
            os.close(read_end)
            await asyncio.gather(working, return_exceptions=True)
            thread.shutdown()
        return response

    async def put(self, request: web.Request) -> web.Response:
        config, path = self._asked(request)
        keep = flag(request, "noOverwriteDirNonDir")
        own = flag(request, "copyUIDGID")

        def work(files: Files, upload: Upload) -> None:
            with files() as root:
                owner = self._owner(root, config) if own and config.user else None
                how = archive.Extraction(keep, owner)
                if upload.peek(len(_GZIP)) == _GZIP:
                    archive.extract(root, path, _reader(upload.read), how)
                else:
                    archive.extract(root, path, upload.read, how, upload.pour)

        stopped = not self._runtime.get(config.id)[1].running  # its replicated volumes may have moved on
        names = [point.volume_name for point in config.mounts if stopped]
        async with self._containers.files(config.id) as files, self._engine.volume_gate.starting(names):
            await read_in_thread(request, partial(work, files))
        self._engine.events.container("extract-to-dir", config)
        return web.Response(status=200)

    @staticmethod
    def _owner(root: Root, config: ContainerConfig) -> tuple[int, int]:
        who = resolve_user(config.user, (), root.read_text("/etc/passwd"), root.read_text("/etc/group"))
        return who.uid, who.gid

    async def changes(self, request: web.Request) -> web.Response:
        config, _ = self._containers.find(request.match_info["name"])
        places = [mount.target for mount in config.mounts]
        changed = await asyncio.to_thread(changes, self._runtime.upper(config.id), config.layers, places)
        return await long_answer(
            ({"Path": path, "Kind": kind} for path, kind in changed) if changed else None
        )

    def _asked(self, request: web.Request) -> tuple[ContainerConfig, str]:
        config, _ = self._containers.find(request.match_info["name"])
        return config, asked_path(request.rel_url.raw_query_string)


def asked_path(query: str) -> str:
    """Return a query's `path` as an absolute path, which may not be UTF-8. Raises InvalidArgument."""
    path = dict(parse_qsl(query, errors="surrogateescape")).get("path", "")
    if not path or "\0" in path:
        raise InvalidArgument("missing or impossible path")
    return path if path.startswith("/") else f"/{path}"


def _reader(read: Callable[[int], bytes]) -> Callable[[int], bytes]:
    """The plain tar in what comes, which may be compressed by gzip: a piece at a time, however well it is
    compressed. Raises InvalidArgument."""
    raw = read(_CHUNK)
    unpack = zlib.decompressobj(31) if raw.startswith(_GZIP) else None
    held = io.BytesIO(raw if unpack is None else b"")

    def next_piece() -> bytes:
        nonlocal raw
        if unpack is None:
            return read(_CHUNK)
        piece = b""
        while raw and not piece:
            if unpack.eof:  # what follows is read, and means nothing
                raw = read(_CHUNK)
                continue
            try:
                piece = unpack.decompress(raw, _CHUNK)
            except zlib.error as error:
                raise InvalidArgument(f"the archive can't be unpacked: {error}") from error
            raw = unpack.unconsumed_tail or read(_CHUNK)
        return piece or unpack.flush()

    def plain(size: int) -> bytes:
        nonlocal held
        data = held.read(size)
        if not data:
            held = io.BytesIO(next_piece())
            data = held.read(size)
        return data

    return plain


def _replicated_at(config: ContainerConfig, path: str) -> list[Mount]:
    """Return the replicated volumes that a path is in or above: their data may have moved on."""
    asked = PurePosixPath(posixpath.normpath(f"/{path.lstrip('/')}"))
    return [
        Mount(type="volume", source=point.volume_name)
        for point in config.mounts
        if point.driver == DRIVER
        and (asked.is_relative_to(point.target) or PurePosixPath(point.target).is_relative_to(asked))
    ]
