"""Serves `/_ping`, `/version` and `/info`."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from typing import Any

from aiohttp import web

from cluster.api.request import api_version, without_old_fields
from cluster.api.rules import PUBLIC, VIEWER
from worker.api import old_fields
from worker.api.http import add_route, answer
from worker.api.info import info_json, version_json
from worker.containers.devices import cdi
from worker.engine import Engine
from worker.programs import programs

SwarmInfo = Callable[[], Awaitable[Mapping[str, Any]]]
_DEVICES = (1, 50)
"""The first version that lists the devices that are described."""


def routes(app: web.Application, engine: Engine, swarm: SwarmInfo, ping_header: Callable[[], str]) -> None:
    """Add the handlers. `swarm` gives /info's Swarm part, `ping_header` the Swarm header of /_ping."""

    async def ping(request: web.Request) -> web.Response:
        headers = {
            "Cache-Control": "no-cache, no-store, must-revalidate",
            "Pragma": "no-cache",
            "Builder-Version": "2",
            "Swarm": ping_header(),
        }
        return web.Response(text="" if request.method == "HEAD" else "OK", headers=headers)

    async def version(_: web.Request) -> web.Response:
        return answer(version_json(engine, await asyncio.to_thread(programs)))

    async def info(request: web.Request) -> web.Response:
        devices = await asyncio.to_thread(cdi.read, engine.settings().cdi_folders)
        shown = info_json(engine, await swarm(), await asyncio.to_thread(programs), devices)
        if api_version(request) < _DEVICES:
            shown.pop("DiscoveredDevices", None)
        return answer(
            old_fields.info_without(shown) if without_old_fields(request, old_fields.SINCE) else shown
        )

    add_route(app, "GET", "/_ping", ping, PUBLIC)
    add_route(app, "HEAD", "/_ping", ping, PUBLIC)
    add_route(app, "GET", "/version", version, VIEWER)
    add_route(app, "GET", "/info", info, VIEWER)
