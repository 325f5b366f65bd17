"""`POST /build?version=2` serves docker before version 23 with DOCKER_BUILDKIT=1, and dockerode. The build
context comes with this request, with another one, or over a session."""

import asyncio
import base64
from collections import defaultdict
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import IO, TYPE_CHECKING

import msgspec
from aiohttp import web

from cluster.api import field_case
from cluster.api.request import flag
from cluster.errors import InvalidArgument, ShoalError
from cluster.values.reference import Reference
from worker.api.http import JSONStream
from worker.containers.request import UlimitSetting
from worker.images.engine_json import error_line
from worker.images.model import Image
from worker.images.store import ImageStore

if TYPE_CHECKING:
    from worker.buildkit.control import Control

_SAME = {
    "dockerfile": "filename",
    "target": "target",
    "platform": "platform",
    "networkmode": "force-network-mode",
    "cgroupparent": "cgroup-parent",
    "shmsize": "shm-size",
    "memory": "memory",
    "memswap": "memswap",
    "cpushares": "cpushares",
    "cpuperiod": "cpuperiod",
    "cpuquota": "cpuquota",
    "cpusetcpus": "cpusetcpus",
    "cpusetmems": "cpusetmems",
}
"""Parameters, and what BuildKit's frontend calls them."""
_BY_SESSION, _BY_REQUEST = "client-session", "upload-request"
_PIECE = 1 << 18
_TIMEOUT_SECONDS = 20.0
"""Seconds that a build and the request with its context wait for each other."""


class Uploads:
    """Uploads pairs each request that sends a context from the client's stdin with its build request."""

    def __init__(self) -> None:
        self._requests: defaultdict[str, asyncio.Queue[web.Request]] = defaultdict(asyncio.Queue)
        self._taken: defaultdict[str, asyncio.Event] = defaultdict(asyncio.Event)

    async def bring(self, request: web.Request, name: str) -> web.StreamResponse:
        """Offer an upload request, and wait until its build has read the archive."""
        self._requests[name].put_nowait(request)
        try:
            await self._taken[name].wait()
        finally:
            self._requests.pop(name, None)
            self._taken.pop(name, None)
        return web.Response()

    async def take(self, name: str, path: Path) -> None:
        """Save the archive of a build. Raises InvalidArgument."""
        try:
            async with asyncio.timeout(_TIMEOUT_SECONDS):
                request = await self._requests[name].get()
        except TimeoutError:
            raise InvalidArgument("the client did not send the build's context") from None
        finally:
            self._requests.pop(name, None)
        try:
            await _save(request, path)
        finally:
            self._taken[name].set()


async def received(request: web.Request, path: Path) -> IO[bytes]:
    """Save a request's body to `path` and return the open file."""
    file = path.open("wb+")
    async for piece in request.content.iter_chunked(_PIECE):
        await asyncio.to_thread(file.write, piece)
    file.seek(0)
    return file


async def _save(request: web.Request, path: Path) -> None:
    (await received(request, path)).close()


async def build(
    request: web.Request,
    control: "Control",
    images: ImageStore,
    tags: Sequence[Reference],
    uploads: Uploads,
    warnings: Sequence[str] = (),
) -> web.StreamResponse:
    """Run a build and stream its progress as BuildKit's messages."""
    name = request.query.get("buildid", "")
    if name.startswith(f"{_BY_REQUEST}:"):
        return await uploads.bring(request, name.partition(":")[2])
    upload = {"": partial(_save, request), _BY_REQUEST: partial(uploads.take, name)}.get(
        request.query.get("remote", "")
    )
    options, session = _options(request), request.query.get("session", "")
    stream, progress = JSONStream(request), control.progress()
    outputs = _outputs(request)
    for warning in warnings:
        progress.warn(warning)

    async def work() -> Image | None:
        try:
            if outputs:
                await control.build_files(options, session, progress, upload, outputs)
                return None
            image = await control.build(options, session, progress, upload)
            if image is not None:
                for tag in tags:  # at once: a prune takes an image without a name
                    await images.tag(image.id, tag.familiar)
            return image
        finally:
            progress.end()

    working = asyncio.create_task(work())
    try:
        async for status in progress.follow():
            message = base64.b64encode(status.SerializeToString()).decode()
            await stream.send({"id": "moby.buildkit.trace", "aux": message})
        image = await working
        if image is not None:
            await stream.send({"id": "moby.image.id", "aux": {"ID": image.id}})
    except (ShoalError, OSError) as error:
        await stream.fail(error, error_line(error))
    finally:
        working.cancel()
        await asyncio.wait((working,))
    return await stream.finish()


class _Output(msgspec.Struct, rename="pascal"):
    type: str = ""
    attrs: dict[str, str] | None = None


def _outputs(request: web.Request) -> list[tuple[str, dict[str, str]]]:
    """`--output`. Raises InvalidArgument."""
    try:
        outputs = field_case.read(request.query.get("outputs", "") or "null", list[_Output])
    except (msgspec.MsgspecError, RecursionError) as error:
        raise InvalidArgument(f"invalid outputs: {error}") from error
    return [(each.type, each.attrs or {}) for each in outputs or ()]


def _options(request: web.Request) -> dict[str, str]:
    """The parameters, as BuildKit's frontend has them."""
    query = request.query
    options = {name: query[key] for key, name in _SAME.items() if query.get(key, "") not in ("", "0")}
    if query.get("remote", "") not in ("", _BY_SESSION, _BY_REQUEST):
        options["context"] = query["remote"]
    if flag(request, "nocache"):
        options["no-cache"] = ""
    if flag(request, "pull"):
        options["image-resolve-mode"] = "pull"
    if hosts := [each for each in query.getall("extrahosts", []) if each]:
        options["add-hosts"] = ",".join(hosts)
    if limits := ulimits(request):
        options["ulimit"] = ",".join(f"{each.name}={each.soft}:{each.hard}" for each in limits)
    if names := cache_from(request):
        caches = [{"Type": "registry", "Attrs": {"ref": name}} for name in names]
        options["cache-imports"] = msgspec.json.encode(caches).decode()
    for key, prefix in (("buildargs", "build-arg:"), ("labels", "label:")):
        options |= {f"{prefix}{name}": value for name, value in named(request, key).items()}
    return options


def ulimits(request: web.Request) -> list[UlimitSetting] | None:
    """Return the limits for a build's commands (`ulimits`). Raises InvalidArgument."""
    try:
        return field_case.read(request.query.get("ulimits", "") or "null", list[UlimitSetting])
    except (msgspec.MsgspecError, RecursionError) as error:
        raise InvalidArgument(f"invalid ulimits: {error}") from error


def cache_from(request: web.Request) -> list[str]:
    """Return the images that a build may use as cache (`cachefrom`). Raises InvalidArgument."""
    try:
        names = msgspec.json.decode(request.query.get("cachefrom", "") or "[]", type=list[str] | None)
    except msgspec.MsgspecError as error:
        raise InvalidArgument(f"invalid cachefrom: {error}") from error
    return names or []


def named(request: web.Request, key: str) -> dict[str, str]:
    """Parse a query parameter that is a JSON object of strings; drop nulls. Raises InvalidArgument."""
    try:
        values = msgspec.json.decode(request.query.get(key, "") or "{}", type=dict[str, str | None] | None)
    except msgspec.MsgspecError as error:
        raise InvalidArgument(f"invalid {key}: {error}") from error
    return {name: value for name, value in (values or {}).items() if value is not None}
