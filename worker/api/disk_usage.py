"""`/system/df` reports this node's disk usage, and `/build/prune` prunes the build cache."""

import asyncio
from collections import Counter
from pathlib import Path
from typing import Any

from aiohttp import web

from cluster.api.request import api_version, flag, parse_filters, without_old_fields
from cluster.api.rules import NODE_VIEWER, OPERATOR
from cluster.errors import InvalidArgument, ShoalError
from cluster.seams import Clock
from cluster.system.turns import Pace
from cluster.values.timestamps import parse_moment, rfc3339
from worker.api.container.container_json import container_summary, health_summary
from worker.api.http import add_route, answer, long_answer
from worker.api.volumes import volume_json
from worker.build.builder import Builder
from worker.build.cache import Cache, Entry
from worker.build.pruning import FILTERS, LABELS, by_filters
from worker.engine import Engine
from worker.images.engine_json import image_summary
from worker.model.container import ContainerConfig
from worker.volumes.store import size_of

KINDS = ("container", "image", "volume", "build-cache")
_SUMMED = (1, 52)
"""The first version that sums up each kind, beside the lists of old."""
_TOLD_OF = {
    "LayersSize": ("image",),
    "Images": ("image",),
    "Containers": ("container",),
    "Volumes": ("volume",),
    "BuildCache": ("build-cache",),
}
_SINCE = {"until", "unused-for"}
_ACTIVE = ("running", "paused", "restarting")


def routes(app: web.Application, engine: Engine, builder: Builder, clock: Clock) -> None:
    """Register the routes of `/system/df` and `/build/prune`."""

    async def usage(request: web.Request) -> web.Response:
        kinds = [kind for text in request.query.getall("type", []) for kind in text.split(",")]
        for kind in kinds:
            if kind not in KINDS:
                raise InvalidArgument(f"unknown object type: {kind}")
        asked = set(kinds or KINDS)
        report = await disk_usage(engine, builder.cache, asked, clock.now())
        if api_version(request) < _SUMMED:
            for container in report["Containers"] or ():
                del container["Health"]
            return await long_answer(report)
        verbose = flag(request, "verbose")  # who knows of it does without the old form
        old = {} if verbose else report
        if without_old_fields(request, _SUMMED):
            old = {name: value for name, value in old.items() if asked.intersection(_TOLD_OF[name])}
        return await long_answer({**old, **summed(report, asked)})

    async def prune(request: web.Request) -> web.Response:
        """Prune the build cache: all of it, entries unused since `until`, or what other filters match."""
        given = parse_filters(request, _SINCE | FILTERS | LABELS)
        if given.get("label"):  # what builds have left has none
            return answer({"CachesDeleted": None, "SpaceReclaimed": 0})
        if any(len(values) > 1 for name, values in given.items() if name not in LABELS):
            raise InvalidArgument("filters expect only one value")
        chosen = by_filters({name: (given[name] or [""])[0] for name in FILTERS & given.keys()})
        until = [moment for name in _SINCE for moment in given.get(name, [])]
        before = min(parse_moment(moment, clock.now()) for moment in until) if until else 0
        gone, freed = await builder.prune(before, chosen)
        return answer({"CachesDeleted": gone or None, "SpaceReclaimed": freed})

    add_route(app, "GET", "/system/df", usage, NODE_VIEWER)
    add_route(app, "POST", "/build/prune", prune, OPERATOR)


async def disk_usage(engine: Engine, cache: Cache, kinds: set[str], now: int) -> dict[str, Any]:
    """Return the body of GET /system/df. Kinds that were not asked for are null."""
    containers = list(engine.runtime.list()) if "container" in kinds else []
    volumes = list(engine.volumes.all()) if "volume" in kinds else []
    uppers = [engine.runtime.upper(config.id) for config, _ in containers]
    # A volume with mount options is another file system: its size is not this node's, and it may not answer.
    sizes = await _sizes([*uppers, *(volume.path for volume in volumes if not volume.mount_options)])
    pace = Pace()
    listed_containers = [
        container_summary(engine, config, state, now)
        | {"Health": health_summary(state), **_with_image(engine, config, sizes[upper])}
        async for (config, state), upper in pace.each(zip(containers, uppers, strict=True))
    ]
    listed_volumes = [
        volume_json(each)
        | {"UsageData": {"RefCount": len(engine.volumes.users(each.name)), "Size": sizes.get(each.path, -1)}}
        async for each in pace.each(volumes)
    ]
    return {
        "LayersSize": engine.images.disk_usage() if "image" in kinds else 0,
        "Images": await _images(engine) if "image" in kinds else None,
        "Containers": listed_containers if "container" in kinds else None,
        "Volumes": listed_volumes if "volume" in kinds else None,
        "BuildCache": [_cached(*each) for each in cache.entries()] if "build-cache" in kinds else None,
    }


def _cached(entry: Entry, size: int) -> dict[str, Any]:
    """A step's result, in the Engine API's words."""
    return {
        "ID": entry.key,
        "Parents": [entry.before] if entry.before else None,
        "Type": "regular",
        "Description": entry.what,
        "InUse": False,
        "Shared": False,
        "Size": size,
        "CreatedAt": rfc3339(entry.made),
        "LastUsedAt": rfc3339(entry.used),
        "UsageCount": entry.uses,
    }


def summed(report: dict[str, Any], kinds: set[str]) -> dict[str, Any]:
    """Return the total, active and reclaimable usage of each kind. As in Go, zeros are omitted."""
    usage: dict[str, Any] = {}
    if "image" in kinds:
        images = report["Images"]
        unused = [image["Size"] - image["SharedSize"] for image in images if not image["Containers"]]
        usage["ImageUsage"] = _sum(images, len(images) - len(unused), sum(unused), report["LayersSize"])
    if "container" in kinds:
        containers = report["Containers"]
        idle = [each["SizeRw"] for each in containers if each["State"] not in _ACTIVE]
        total = sum(each["SizeRw"] for each in containers)
        usage["ContainerUsage"] = _sum(containers, len(containers) - len(idle), sum(idle), total)
    if "volume" in kinds:
        volumes = report["Volumes"]
        sizes = [(each["UsageData"]["RefCount"], max(0, each["UsageData"]["Size"])) for each in volumes]
        free = [size for users, size in sizes if not users]
        total = sum(size for _, size in sizes)
        usage["VolumeUsage"] = _sum(volumes, len(volumes) - len(free), sum(free), total)
    if "build-cache" in kinds:
        cached = sum(entry["Size"] for entry in report["BuildCache"])
        usage["BuildCacheUsage"] = _sum(report["BuildCache"], 0, cached, cached)
    return usage


def _sum(items: list[dict[str, Any]], active: int, reclaimable: int, total: int) -> dict[str, Any]:
    totals = {
        "ActiveCount": active,
        "Items": items,
        "Reclaimable": reclaimable,
        "TotalCount": len(items),
        "TotalSize": total,
    }
    return {name: value for name, value in totals.items() if value}


async def _images(engine: Engine) -> list[dict[str, Any]]:
    used = Counter(config.image_id for config, _ in engine.runtime.list())
    shared = engine.images.shared_sizes()
    return [
        image_summary(image, containers=used[image.id], shared_size=shared.get(image.id, 0))
        async for image in Pace().each(engine.images.list())
    ]


async def container_sizes(engine: Engine, config: ContainerConfig) -> dict[str, int]:
    """Return the bytes that a container has written (SizeRw), and those plus its image's (SizeRootFs)."""
    return _with_image(engine, config, await asyncio.to_thread(size_of, engine.runtime.upper(config.id)))


def _with_image(engine: Engine, config: ContainerConfig, written: int) -> dict[str, int]:
    try:
        beneath = engine.images.get(config.image_id).size
    except ShoalError:  # the image was removed by force
        beneath = 0
    return {"SizeRw": written, "SizeRootFs": written + beneath}


async def _sizes(folders: list[Path]) -> dict[Path, int]:
    """Measure all folders in one turn of a thread, which a cancellation ends after the current folder."""

    def measure() -> dict[Path, int]:
        return {folder: size_of(folder) for folder in folders}

    try:
        return await asyncio.to_thread(measure) if folders else {}
    finally:
        folders.clear()
