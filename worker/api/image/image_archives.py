"""These routes export and import whole images: `docker save`, `docker push`, `docker import`."""

import contextlib
from datetime import UTC, datetime
from functools import partial

from aiohttp import web

from cluster.api.request import api_version
from cluster.api.rules import ADMIN, OPERATOR
from cluster.errors import InvalidArgument, NotImplementedHere
from cluster.system.turns import Pace
from cluster.values.reference import Reference, is_image, tagged
from worker import node
from worker.api.http import JSONStream, add_route
from worker.api.image.platforms import PLATFORMS, asked_platforms, check_provided
from worker.api.image.progress import tell
from worker.api.shielded import while_client_waits
from worker.engine import Engine
from worker.http.upload import write_body
from worker.images.changes import apply_changes
from worker.images.distribution.auth import RegistryAuth
from worker.images.errors import NoSuchImage
from worker.images.oci.config import HistoryEntry, ImageConfig
from worker.images.progress import Progress


def routes(app: web.Application, engine: Engine) -> None:
    """Register the image save and push routes."""
    handlers = _Handlers(engine)
    add_route(app, "GET", "/images/get", handlers.save_several, ADMIN)
    add_route(app, "GET", "/images/{name:.+}/get", handlers.save, ADMIN)
    add_route(app, "POST", "/images/{name:.+}/push", handlers.push, OPERATOR)


class _Handlers:
    def __init__(self, engine: Engine) -> None:
        self._images = engine.images

    async def save_several(self, request: web.Request) -> web.StreamResponse:
        """GET /images/get."""
        names = [name for text in request.query.getall("names", []) for name in text.split(",") if name]
        if not names:
            raise InvalidArgument("no image is named: give names")
        return await self._send(request, names)

    async def save(self, request: web.Request) -> web.StreamResponse:
        """GET /images/{name}/get."""
        return await self._send(request, [request.match_info["name"]])

    async def _send(self, request: web.Request, names: list[str]) -> web.StreamResponse:
        tags = await self._all_tags(names)
        if api_version(request) >= PLATFORMS:
            check_provided(self._images, tags, asked_platforms(request))
        async with contextlib.aclosing(self._images.save(tags)) as pieces:
            first = await anext(pieces, b"")  # an image that isn't there is an error of its own
            response = web.StreamResponse(headers={"Content-Type": "application/x-tar"})
            await response.prepare(request)
            await response.write(first)
            async for piece in pieces:
                await response.write(piece)
        await response.write_eof()
        return response

    async def _all_tags(self, names: list[str]) -> list[str]:
        """A repository without a tag means all its tags. Anything else, such as an id, means one image."""
        repositories = await self._repositories()
        tags = [tag async for name in Pace().each(names) for tag in _tags_of(name, repositories) or [name]]
        return list(dict.fromkeys(tags))

    async def _repositories(self) -> dict[str, list[str]]:
        tags: dict[str, list[str]] = {}
        for image in await self._images.listed():
            for tag in image.repo_tags:
                tags.setdefault(tag.rpartition(":")[0], []).append(tag)
        return tags

    @while_client_waits
    async def push(self, request: web.Request) -> web.StreamResponse:
        """POST /images/{name}/push: one tag, or all of a repository."""
        name, tag = request.match_info["name"], request.query.get("tag", "")
        reference = Reference.parse(tagged(name, tag))
        if reference.digest:
            raise InvalidArgument("cannot push a digest reference")
        tags = [reference.familiar] if tag else _tags_of(reference.familiar_name, await self._repositories())
        if not tags:
            raise NoSuchImage(name)
        for each in tags:
            self._images.get(each)
        check_provided(self._images, tags, asked_platforms(request))  # an image here has one platform
        auth = RegistryAuth.of_client(request.headers.get("X-Registry-Auth", ""))

        async def work(progress: Progress) -> None:
            progress({"status": f"The push refers to repository [{reference.name}]"})
            for each in tags:
                pushed = await self._images.push(each, auth, progress)
                last = each.rpartition(":")[2]
                progress({"status": f"{last}: digest: {pushed.digest} size: {pushed.size}"})
                told = {"Tag": last, "Digest": pushed.digest, "Size": pushed.size}
                progress({"progressDetail": {}, "aux": told})

        return await tell(request, work)


def _tags_of(name: str, repositories: dict[str, list[str]]) -> list[str]:
    """The tags of a repository, however it is spelled; none if `name` is more or less than one."""
    if not is_image(name):
        return []
    repository = Reference.parse_name(name)
    spellings = {repository.familiar, repository.other_spelling.familiar}
    return sorted(tag for each in spellings for tag in repositories.get(each, ()))


async def import_image(engine: Engine, request: web.Request) -> web.StreamResponse:
    """Create an image from the tar archive in the body (POST /images/create?fromSrc=-)."""
    if request.query["fromSrc"] != "-":
        raise NotImplementedHere("imports from a URL are not supported: download it, and import the file")
    name = tagged(request.query.get("repo", ""), request.query.get("tag", ""))
    now = datetime.now(UTC).isoformat().replace("+00:00", "Z")
    message = request.query.get("message", "")
    platform = request.query.get("platform", "").split("/")
    base = ImageConfig(
        architecture=platform[1] if len(platform) > 1 else node.architecture(),
        created=now,
        comment=message,
        history=(HistoryEntry(created=now, comment=message or "Imported from -"),),
    )
    config = apply_changes(base, request.query.getall("changes", []))
    image = await engine.images.import_files(partial(write_body, request), config, name)
    stream = JSONStream(request)
    await stream.send({"status": image.id})
    return await stream.finish()
