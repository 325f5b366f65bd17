"""Clients besides the `shoal` command: the Python library, and the requests of docker's client."""

import asyncio
import re
from collections.abc import Callable
from typing import Any

from cluster.objects import Service
from cluster.values.stack_label import STACK
from shoal.client import Client
from tests.unit.deployments.live import Json, Live, service


async def script(live: Live, run: Callable[[Client], None]) -> None:
    with Client(f"tcp://127.0.0.1:{live.api.client.port}") as client:
        async with live.ticking():
            await asyncio.to_thread(run, client)


DATA = {"Type": "volume", "Source": "shop_data", "Target": "/d"}


def db(*mounts: Json, name: str = "db", image: str = "v1", labels: Json | None = None, **more: Any) -> Json:
    spec = {"Labels": {STACK: "shop", **(labels or {})}}
    return service(name, image, Container={"Mounts": mounts}, Spec=spec, **more)


async def write(live: Live, spec: Any, query: str = "", **headers: str) -> tuple[int, Any]:
    """Create or update a service as docker's client does."""
    old = live.view.by_name(Service, spec["Name"])
    path = f"/services/{old.id}/update?version={old.version}{query}" if old else "/services/create"
    return await live.api("POST", path, spec, **headers)


def advised_label(answer: Json) -> Json:
    return dict(re.findall(r"`(\S+): (\S+)` under `services\.\w+\.deploy\.labels`", answer["message"]))
