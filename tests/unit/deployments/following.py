"""Tests post a deployment and follow it, as a command does."""

import asyncio

import msgspec

from cluster.api.deployments import WantedStack
from shoal.client.engine.requests import Engine
from shoal.client.stacks import deployments
from shoal.deploy.following import follow
from shoal.deploy.result import Result
from tests.unit.deployments.live import Json, Live


async def deploy(live: Live, *services: Json, **more: object) -> tuple[Result, list[str]]:
    engine, result, told = Engine(f"tcp://127.0.0.1:{live.api.client.port}"), Result(), list[str]()
    wanted = msgspec.convert({"Services": services, **more}, WantedStack)
    async with live.ticking():
        await asyncio.to_thread(
            lambda: follow(engine, deployments.post(engine, "shop", wanted), result, told.append)
        )
    return result, told
