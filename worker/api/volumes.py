"""`/volumes` manages this node's volumes, and forwards cluster volumes to its manager."""

import asyncio
import logging
import re
from collections.abc import Mapping
from contextlib import suppress
from typing import Any, Protocol

import msgspec
from aiohttp import web

from cluster.api.request import api_version, body, flag, parse_filters
from cluster.api.rules import ADMIN, NODE_VIEWER, OPERATOR
from cluster.errors import Conflict, InvalidArgument, NotFound, ShoalError, Unavailable
from cluster.rbac import UserRole
from cluster.system.turns import Pace
from cluster.values.quantities import whole
from cluster.values.timestamps import rfc3339
from cluster.volumes import calls
from cluster.volumes.catalog import Claimed, Removed
from cluster.volumes.replicated import DRIVER, Named
from worker.api.caller import ASKS
from worker.api.http import WARNINGS, add_route, answer, long_answer
from worker.api.shielded import while_client_waits
from worker.engine import Engine
from worker.replicated_volumes.volumes import ReplicatedVolumes
from worker.volumes.pruning import NO_ANSWER, is_retained
from worker.volumes.store import Volume, size_of

log = logging.getLogger("shoal.api")

_FILTERS = {"dangling", "driver", "label", "name"}
_PRUNE_FILTERS = {"all", "label", "label!"}
_CLUSTER_VOLUMES = (1, 42)
_ONLY_ANONYMOUS = (1, 42)
"""Older clients expect a prune to remove named volumes, too."""
_ASK_SECONDS = 10
_PASSWORD = re.compile(
    r"((?:^|,)\s*(?:(?:pass|password2?|secret)=|user(?:name)?=[^,%]*%))(?:[^,]|,,)*", re.IGNORECASE
)
"""In the options of mount.cifs(8), where two commas are one of the password's, and mount.ceph(8)."""


class CreateRequest(msgspec.Struct, frozen=True, rename="pascal"):
    """This is the body of POST /volumes/create."""

    name: str = ""
    driver: str = ""
    labels: dict[str, str] | None = None
    driver_opts: dict[str, str] | None = None
    cluster_volume_spec: dict[str, Any] | None = None


class Cluster(Protocol):
    """The node reaches cluster volumes through this interface to its manager."""

    @property
    def attached(self) -> bool:
        """Return whether this node has a manager."""

    async def forward(self, request: web.Request) -> web.StreamResponse:
        """Forward a request to the manager."""

    async def call(self, method: str, path: str) -> Any:
        """Call the manager and return the decoded response. Raises ShoalError with the manager's status."""


def routes(app: web.Application, engine: Engine, cluster: Cluster, following: ReplicatedVolumes) -> None:
    """Register the volume routes."""
    handlers = _Handlers(engine, cluster, following)
    add_route(app, "GET", "/volumes", handlers.index, NODE_VIEWER)
    add_route(app, "POST", "/volumes/create", handlers.create, ADMIN)
    add_route(app, "POST", "/volumes/prune", handlers.prune, OPERATOR)
    add_route(app, "GET", "/volumes/{name:.+}", handlers.inspect, NODE_VIEWER)
    add_route(app, "PUT", "/volumes/{name:.+}", handlers.update, ADMIN)
    add_route(app, "DELETE", "/volumes/{name:.+}", handlers.remove, OPERATOR)


class _Handlers:
    def __init__(self, engine: Engine, cluster: Cluster, following: ReplicatedVolumes) -> None:
        self._following = following
        self._engine = engine
        self._volumes = engine.volumes
        self._csi = engine.csi
        self._cluster = cluster

    async def index(self, request: web.Request) -> web.Response:
        wanted = parse_filters(request, _FILTERS)
        wanted.check_patterns("name")
        dangling = wanted.boolean("dangling")
        claimed = NO_ANSWER if dangling is None else await self._claimed()
        listed = [
            volume_json(volume)
            async for volume in Pace().each(self._volumes.all())
            if wanted.labels(volume.labels)
            and wanted.pattern("name", volume.name)
            and wanted.exact("driver", volume.driver)
            and (dangling is None or dangling == self._is_dangling(volume, claimed))
        ]
        damage = [volume.damage for volume in self._volumes.all() if volume.damage]
        if not self._has_cluster(request):
            return await long_answer({"Volumes": listed, "Warnings": damage or None})
        try:
            clusters = await self._cluster.call("GET", f"/volumes?{request.query_string}")
        except ShoalError as error:  # the node's own are told all the same
            return await long_answer({"Volumes": listed, "Warnings": [*damage, str(error)]})
        return await long_answer({"Volumes": listed + clusters["Volumes"], "Warnings": damage or None})

    def _is_dangling(self, volume: Volume, claimed: Claimed) -> bool:
        """Scripts remove what is listed as dangling, so that leaves out what a prune would keep."""
        return not (
            volume.driver == DRIVER
            or self._volumes.users(volume.name)
            or is_retained(self._volumes, volume, claimed)
        )

    def _has_cluster(self, request: web.Request) -> bool:
        """Whether the client knows of the cluster's volumes, and this node's manager has them."""
        return api_version(request) >= _CLUSTER_VOLUMES and self._cluster.attached

    async def create(self, request: web.Request) -> web.StreamResponse:
        asked = await body(request, CreateRequest)
        if asked.cluster_volume_spec is not None and api_version(request) >= _CLUSTER_VOLUMES:
            return await self._cluster.forward(request)
        if asked.driver in self._csi.names:
            raise InvalidArgument(
                f"driver {asked.driver} makes cluster volumes (CSI): say which type it should be, "
                "--type mount or --type block"
            )
        said = asked.driver, asked.driver_opts or {}, asked.labels or {}
        if asked.name and (elsewhere := await self._following.gate.refusal(asked.name, *said)):
            if asked.driver not in ("", DRIVER):
                raise Conflict(f"create {asked.name}: {elsewhere}")
            return answer(
                {**volume_json(Volume(name=asked.name, driver=DRIVER)), "Mountpoint": ""}, status=201
            )
        if asked.driver in ("", "local"):
            self._volumes.repair(asked.name, asked.labels or {}, asked.driver_opts or {})
        volume = self._volumes.create(
            asked.name, labels=asked.labels, driver=asked.driver, options=asked.driver_opts
        )
        await self._volumes.synced()
        for warning in self._volumes.warnings(volume.name, asked.driver_opts):
            request.setdefault(WARNINGS, []).append(warning)
            log.warning("a part of a request has no effect", extra={"reason": warning})
        return answer(volume_json(volume), status=201)

    async def inspect(self, request: web.Request) -> web.StreamResponse:
        name = request.match_info["name"]
        here = next((volume for volume in self._volumes.all() if volume.name == name), None)
        if here is not None and here.driver != DRIVER:
            return answer(
                {**volume_json(here), **({"Status": {"Damage": here.damage}} if here.damage else {})}
            )
        status = await self._following.status(name)
        if here is not None:
            return answer({**volume_json(here), "Status": status})
        if status:  # on other nodes
            elsewhere = volume_json(Volume(name=name, driver=DRIVER))
            return answer({**elsewhere, "Mountpoint": "", "Status": status})
        if self._has_cluster(request) and (response := await self._forwarded(request)) is not None:
            return response
        raise NotFound(f"get {name}: no such volume")

    async def _forwarded(self, request: web.Request) -> web.StreamResponse | None:
        """The manager's answer; None while there is no leader: then the node has only its own volumes."""
        try:
            response = await self._cluster.forward(request)
        except Unavailable:
            return None
        return response if response.status < 500 else None

    async def update(self, request: web.Request) -> web.StreamResponse:
        """Only cluster volumes can be updated."""
        if not self._cluster.attached:
            raise Unavailable("volume update only valid for cluster volumes, but swarm is unavailable")
        if whole(request.query.get("version", "")) is None:
            raise InvalidArgument("invalid swarm object version: give the volume's version")
        return await self._cluster.forward(request)

    async def remove(self, request: web.Request) -> web.StreamResponse:
        name, force = request.match_info["name"], flag(request, "force")
        here = any(volume.name == name for volume in self._volumes.all())
        if await self._following.remove(name, force=force):
            return web.Response(status=204)
        if not here and self._has_cluster(request):
            response = await self._forwarded(request)
            if response is not None and not force:
                return response
        claimed = await self._claimed() if here else Claimed()
        if service := claimed.services.get(name):
            raise Conflict(
                f"remove {name}: volume is in use - it has the data of service {service}: remove the service "
                f"first, with `shoal service rm {service}`, or have it start empty by "
                f"`shoal volume rm --force --node {claimed.hostname} {name}`"
            )
        self._volumes.remove(name, force=force)
        await self._report_removed([name] if here else [])
        return web.Response(status=204)

    async def _claimed(self) -> Claimed:
        """Without managers no claim is known. A task then waits for the volume that was removed."""
        if self._following.managers.present:
            with suppress(ShoalError, TimeoutError):
                async with asyncio.timeout(_ASK_SECONDS):
                    return await calls.CLAIMED(self._following.managers, Named(""), patient=False)
        return NO_ANSWER

    async def _report_removed(self, names: list[str]) -> None:
        """Let the next service start afresh at once. Else the managers learn it from the node's report."""
        if names and self._following.managers.present:
            with suppress(ShoalError, TimeoutError):
                async with asyncio.timeout(_ASK_SECONDS):
                    await calls.REMOVED(self._following.managers, Removed(tuple(names)), patient=False)

    @while_client_waits
    async def prune(self, request: web.Request) -> web.Response:
        wanted = parse_filters(request, _PRUNE_FILTERS)
        everything = wanted.boolean("all") or api_version(request) < _ONLY_ANONYMOUS
        if unknown := self._volumes.unknown_users():
            raise Conflict(f"no volume is pruned, as a container may need it: {min(unknown.values())}")
        removed, freed = [], 0
        claimed = await self._claimed()
        async for volume in Pace().each(self._volumes.all()):
            if volume.driver != "local":  # nobody uses a copy, and it is needed all the same
                continue
            if not (everything or volume.anonymous) or not wanted.labels(volume.labels):
                continue
            if (
                volume.damage
                or self._volumes.users(volume.name)
                or is_retained(self._volumes, volume, claimed)
            ):
                continue
            size = 0 if volume.mount_options else await asyncio.to_thread(size_of, volume.path)
            try:
                self._volumes.remove(volume.name, force=True)
            except Conflict as error:  # a container has come meanwhile, or something is mounted on it
                log.warning("a volume is not pruned", extra={"error": str(error)})
                continue
            removed.append(volume.name)
            freed += size
        await self._report_removed(removed)
        self._engine.events.tell("volume", "prune", "", {"reclaimed": str(freed)})
        return answer({"VolumesDeleted": removed, "SpaceReclaimed": freed})


def without_passwords(options: Mapping[str, str]) -> dict[str, str]:
    """Return a volume's options with stars in the place of the passwords among its mount options."""
    return {key: _PASSWORD.sub(r"\1********", text) if key == "o" else text for key, text in options.items()}


def volume_json(volume: Volume) -> dict[str, Any]:
    """Render a volume in the Engine API's JSON; only admins see its passwords."""
    options = volume.options if ASKS.get().may(UserRole.ADMIN) else without_passwords(volume.options)
    return {
        "CreatedAt": rfc3339(volume.created_at),
        "Driver": volume.driver,
        "Labels": volume.labels or None,
        "Mountpoint": str(volume.path),
        "Name": volume.name,
        "Options": options or None,
        "Scope": "global" if volume.driver == DRIVER else "local",
    }
