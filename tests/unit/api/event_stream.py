"""A client of the API's event stream."""

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import aiohttp

from tests.unit.api.manager import Api

Json = dict[str, Any]


class Stream:
    """An open stream of events."""

    def __init__(self, answer: aiohttp.ClientResponse) -> None:
        self.answer = answer

    async def next(self) -> Json:
        async with asyncio.timeout(60):
            return dict(json.loads(await self.answer.content.readline()))

    async def told(self) -> tuple[str, str, str]:
        event = await self.next()
        return event["Type"], event["Action"], event["Actor"]["Attributes"]["name"]

    async def rest(self) -> list[Json]:
        async with asyncio.timeout(60):
            return [json.loads(line) for line in (await self.answer.read()).splitlines()]


@asynccontextmanager
async def opened(api: Api, **query: Any) -> AsyncIterator[Stream]:
    wanted = {k: v if isinstance(v, str) else json.dumps(v) for k, v in query.items()}
    async with api.client.get("/events", params=wanted) as answer:
        assert answer.status == 200
        yield Stream(answer)
