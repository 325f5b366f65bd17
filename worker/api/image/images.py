"""`/images` and `/distribution` list, pull, load, inspect, tag and remove images."""

import asyncio
from collections import defaultdict
from collections.abc import Sequence
from functools import partial
from typing import Any

from aiohttp import web

from cluster.api.documented import Query, documented
from cluster.api.request import api_version, flag, parse_filters, without_old_fields
from cluster.api.rules import ADMIN, DEPLOYER, NODE_VIEWER, OPERATOR, with_registry
from cluster.errors import InvalidArgument
from cluster.system.turns import Pace
from cluster.values.cluster_images import is_cluster_image
from cluster.values.reference import Reference, tagged
from worker.api import old_clients, old_fields
from worker.api.http import add_route, answer, long_answer
from worker.api.image import image_archives, image_search
from worker.api.image.image_archives import import_image
from worker.api.image.platforms import PLATFORMS, asked_platforms, check_provided
from worker.api.image.progress import tell
from worker.api.shielded import while_client_waits
from worker.engine import Engine
from worker.http.upload import write_body
from worker.images.distribution.auth import RegistryAuth
from worker.images.engine_json import (
    distribution_inspect,
    identity,
    image_history,
    image_inspect,
    image_summary,
    manifest_summaries,
    prune_report,
    removal_items,
    statement_json,
)
from worker.images.errors import NoSuchImage
from worker.images.model import Image, ImageUser
from worker.images.oci.manifest import parse_platform
from worker.images.progress import Progress

_FILTERS = {"before", "dangling", "label", "label!", "reference", "since", "until"}
_SHARED_SIZES = (1, 42)
_MANIFESTS_LISTED = (1, 47)
_ONE_INSPECTED = (1, 49)
_PLATFORMS_REMOVED = (1, 50)
_IDENTITY = (1, 53)
_IDENTITIES = (1, 54)
"""The first versions with parameters and fields of these kinds."""


def routes(app: web.Application, engine: Engine) -> None:
    """Register all image routes."""
    handlers = _Handlers(engine)
    image_archives.routes(app, engine)
    image_search.routes(app, engine)
    add_route(app, "GET", "/images/json", handlers.index, NODE_VIEWER)
    add_route(app, "POST", "/images/create", handlers.pull, OPERATOR)
    add_route(app, "POST", "/images/load", handlers.load, ADMIN)
    add_route(app, "POST", "/images/prune", handlers.prune, OPERATOR)
    add_route(app, "GET", "/images/{name:.+}/json", handlers.inspect, NODE_VIEWER)
    add_route(app, "GET", "/images/{name:.+}/history", handlers.history, NODE_VIEWER)
    add_route(app, "GET", "/images/{name:.+}/attestations", handlers.attestations, NODE_VIEWER)
    add_route(app, "POST", "/images/{name:.+}/tag", handlers.tag, ADMIN)
    add_route(app, "DELETE", "/images/{name:.+}", handlers.remove, OPERATOR)
    add_route(app, "GET", "/distribution/{name:.+}/json", handlers.distribution, with_registry(DEPLOYER))
    add_route(app, "GET", "/shoal/distribution/volumes", handlers.declared_volumes, with_registry(DEPLOYER))
    add_route(app, "GET", "/shoal/distribution/config", handlers.declared_config, with_registry(DEPLOYER))


class _Handlers:
    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._images = engine.images

    async def index(self, request: web.Request) -> web.Response:
        wanted = old_clients.image_filters(
            parse_filters(request, _FILTERS), request.query, api_version(request)
        )
        used = self._containers_by_image()
        manifests = api_version(request) >= _MANIFESTS_LISTED and flag(request, "manifests")
        identities = api_version(request) >= _IDENTITIES and flag(request, "identity")
        if identities and not manifests:
            raise InvalidArgument("conflicting options: identity requires manifests=1")
        sizes = api_version(request) >= _SHARED_SIZES and flag(request, "shared-size")
        every = self._images.shared_sizes() if sizes else {}
        summaries = []
        async for image in Pace().each(await self._images.listed(wanted)):
            shared = every.get(image.id, 0) if sizes else -1
            shown = image_summary(image, containers=len(used[image.id]), shared_size=shared)
            if manifests:
                try:
                    self._images.get(image.id)
                except NoSuchImage:  # it was removed meanwhile
                    continue
                shown["Manifests"] = self._manifests(image, used[image.id])
            if identities and (known := identity(image)):
                shown["Manifests"][0]["ImageData"]["Identity"] = known
            summaries.append(old_clients.image_summary(shown, api_version(request)))
        return await long_answer(summaries)

    def _containers_by_image(self) -> defaultdict[str, list[str]]:
        containers = defaultdict[str, list[str]](list)
        for user in self._users():
            containers[user.image_id].append(user.container_id)
        return containers

    def _manifests(self, image: Image, users: list[str]) -> list[dict[str, Any]]:
        size = self._images.content_size(image)
        return manifest_summaries(image, self._images.manifest(image), size, users)

    @while_client_waits
    async def pull(self, request: web.Request) -> web.StreamResponse:
        name = request.query.get("fromImage", "")
        if not name and request.query.get("fromSrc", ""):
            return await import_image(self._engine, request)
        if not name:
            raise InvalidArgument("give fromImage, to pull an image, or fromSrc, to import one")
        name = tagged(name, request.query.get("tag", ""))
        given = Reference.parse_name(name)
        whole = not (given.tag or given.digest)  # without a tag all are meant, as with dockerd
        auth = RegistryAuth.of_client(request.headers.get("X-Registry-Auth", ""))
        if platform := request.query.get("platform") or None:
            parse_platform(platform)  # a mistake is refused before the answer begins

        async def work(progress: Progress) -> None:
            for each in await self._images.tags(name, auth) if whole else [name]:
                await self._images.pull(each, auth=auth, platform=platform, progress=progress)

        return await tell(request, work)

    @while_client_waits
    async def load(self, request: web.Request) -> web.StreamResponse:
        platforms = asked_platforms(request) if api_version(request) >= PLATFORMS else ()
        quiet = flag(request, "quiet")  # nothing is said before the end: such clients may not read it
        body = partial(write_body, request)

        async def work(progress: Progress) -> None:
            told: list[dict[str, Any]] = []
            try:
                await self._images.load(body, told.append if quiet else progress, platforms)
            finally:
                for line in told:
                    if "stream" in line:
                        progress(line)

        return await tell(request, work, as_a_line=True)

    async def inspect(self, request: web.Request) -> web.Response:
        name, version = request.match_info["name"], api_version(request)
        image = self._images.get(name)
        manifests = version >= PLATFORMS and flag(request, "manifests")
        platforms = asked_platforms(request) if version >= _ONE_INSPECTED else ()
        if manifests and platforms:
            raise InvalidArgument("conflicting options: manifests and platform options cannot both be set")
        check_provided(self._images, [name], platforms)
        shown = image_inspect(image, self._images.document(image.id))
        if without_old_fields(request, old_fields.SINCE):
            shown = old_fields.image_without(shown)
        if manifests:
            shown["Manifests"] = self._manifests(image, self._containers_by_image()[image.id])
        if version >= _IDENTITY and (known := identity(image)):
            shown["Identity"] = known
        return answer(shown)

    async def attestations(self, request: web.Request) -> web.Response:
        """What the image's builder attests of it."""
        image = self._images.get(request.match_info["name"])
        platforms = asked_platforms(request)
        if len(platforms) > 1:
            raise InvalidArgument("only one platform value is currently supported")
        check_provided(self._images, [request.match_info["name"]], platforms)
        kinds = {text.strip() for text in request.query.getall("type", [])} - {""}
        statements = [
            each
            for each in (image.origin.statements if image.origin else ())
            if not kinds or each.predicate_type in kinds
        ]
        texts = {}
        if flag(request, "statement"):
            read = self._images.statements.read
            texts = {each.descriptor.digest: await asyncio.to_thread(read, each) for each in statements}
        return answer([statement_json(each, texts.get(each.descriptor.digest)) for each in statements])

    async def history(self, request: web.Request) -> web.Response:
        image = self._images.get(request.match_info["name"])
        if api_version(request) >= PLATFORMS:
            check_provided(self._images, [request.match_info["name"]], asked_platforms(request))
        document, sizes = self._images.document(image.id), self._images.layer_sizes(image)
        return answer(image_history(image, document, sizes))

    async def tag(self, request: web.Request) -> web.Response:
        repo, tag = request.query.get("repo", ""), request.query.get("tag", "")
        await self._images.tag(request.match_info["name"], tagged(repo, tag))
        return web.Response(status=201)

    async def remove(self, request: web.Request) -> web.Response:
        name = request.match_info["name"]
        if api_version(request) >= _PLATFORMS_REMOVED:
            check_provided(self._images, [name], asked_platforms(request, "platforms"))
        force = flag(request, "force")
        removal = await self._images.remove(name, users=self._users, force=force, wait=False)
        return answer(removal_items(removal))

    @while_client_waits
    async def prune(self, request: web.Request) -> web.Response:
        wanted = parse_filters(request, {"dangling", "label", "label!", "until"})
        dangling = wanted.boolean("dangling") is not False
        rest = {name: values for name, values in wanted.items() if name != "dangling"}
        removal = await self._images.prune(users=self._users, dangling=dangling, filters=rest)
        self._engine.events.tell("image", "prune", "", {"reclaimed": str(removal.reclaimed)})
        return answer(prune_report(removal))

    async def distribution(self, request: web.Request) -> web.Response:
        if is_cluster_image(name := request.match_info["name"]):
            return answer(distribution_inspect(await self._images.copies.resolve(name)))
        auth = RegistryAuth.of_client(request.headers.get("X-Registry-Auth", ""))
        return answer(distribution_inspect(await self._images.resolve(name, auth)))

    @documented(Query("image", "The image's reference", required=True), returns=list[str])
    async def declared_volumes(self, request: web.Request) -> web.Response:
        """List the paths of the volumes that an image in a registry, or a cluster image, declares."""
        if is_cluster_image(name := request.query.get("image", "")):
            recorded = (await self._images.copies.resolve(name)).volumes  # it refuses another team's image
            return answer(list(self._images.get(name).config.volumes if recorded is None else recorded))
        auth = RegistryAuth.of_client(request.headers.get("X-Registry-Auth", ""))
        return answer(await self._images.declared_volumes(name, auth))

    @documented(Query("image", "The image's reference", required=True), returns=dict[str, list[str]])
    async def declared_config(self, request: web.Request) -> web.Response:
        """Show the variables (`Env`) and the ports (`ExposedPorts`) of an image in a registry."""
        auth = RegistryAuth.of_client(request.headers.get("X-Registry-Auth", ""))
        config = await self._images.declared(request.query.get("image", ""), auth)
        return answer({"Env": list(config.env or ()), "ExposedPorts": sorted(config.exposed_ports or ())})

    def _users(self) -> Sequence[ImageUser]:
        return image_users(self._engine)


def image_users(engine: Engine) -> Sequence[ImageUser]:
    """Return the images that the node's containers run or mount."""
    return [
        ImageUser(config.id, image_id, state.running, name)
        for config, state in engine.runtime.list()
        for image_id, name in {
            config.image_id: config.image_name,
            **{mount.image_id: "" for mount in config.mounts if mount.image_id},
        }.items()
    ]
