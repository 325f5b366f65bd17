"""Tests post a deployment and follow it, as a command does, and read the problems that it leaves."""

import asyncio
from typing import Any

import msgspec

from cluster.api.deployments import WantedStack
from cluster.values.problem import Problem
from manager.dispatcher.queries.observed import Observed
from manager.overview import Overviews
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


async def problems(live: Live) -> dict[str, Problem]:
    """Return the problems as the notifier gets them, from nodes that send no logs."""

    async def no_lines(*_: object) -> dict[str, str]:
        return {}

    observed = Observed(answers=live.ask_routes((), {}).answers)
    overviews: Any = Overviews()
    overviews.monitor.explainer.last_lines.of = no_lines
    await overviews.make(live.view, live.view, observed, "", live.clock.now(), None)
    return {each.key: each for each in overviews.problems}
