"""Fake managers that know a token, and a client that shows it."""

import ssl
from typing import Any

import aiohttp

from cluster.errors import Unavailable

TOKEN = "shoal-" + "1" * 40
BEARER = {"Authorization": f"Bearer {TOKEN}"}


class Managers:
    """This node's manager, as far as users go."""

    def __init__(self) -> None:
        self.users: list[dict[str, Any]] = []
        self.attached, self.away = True, False

    async def call(self, method: str, path: str, *, timeout: float) -> Any:
        assert (method, path.partition("?")[0]) == ("GET", "/internal/users")
        if self.away:
            raise Unavailable("no manager")
        return {"users": self.users}


async def ask(
    where: str | int,
    headers: dict[str, str] | None = None,
    tls: ssl.SSLContext | None = None,
    *,
    path: str = "/services",
    method: str = "GET",
) -> Any:
    """The caller as the node saw him, or the status and message of its refusal."""
    connector: aiohttp.BaseConnector = (
        aiohttp.TCPConnector(ssl=tls or False) if isinstance(where, int) else aiohttp.UnixConnector(where)
    )
    url = f"http{'s' if tls else ''}://127.0.0.1:{where}" if isinstance(where, int) else "http://node"
    async with (
        aiohttp.ClientSession(connector=connector) as http,
        http.request(method, url + path, headers=headers) as answer,
    ):
        said = await answer.json()
        return said if answer.status == 200 else (answer.status, said["message"])
