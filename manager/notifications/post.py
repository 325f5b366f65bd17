"""Posts a request to a channel's server, by the proxy and the CAs that image pulls use."""

import asyncio
import os
from contextlib import suppress

import aiohttp
import msgspec

from cluster.errors import InvalidArgument
from cluster.objects.notifications import Channel
from cluster.pki.tls_files import CERTIFICATES, host_context
from cluster.protocol.connection_errors import reason
from cluster.protocol.proxies import proxy_for
from cluster.protocol.urls import as_typed
from cluster.values.version import VERSION
from manager.notifications.addresses import is_at_discord
from manager.notifications.formats import Request
from manager.notifications.outcome import MAX_ANSWER, Answer, Outcome, of_answer, with_reason

_TIMEOUT = aiohttp.ClientTimeout(total=5)
_DISCORD_AGENT = f"DiscordBot (shoal, {VERSION})"
"""Discord may block a request whose User-Agent has another form."""


async def post(channel: Channel, request: Request) -> Outcome:
    """Send the request. It never goes around the host's proxy."""
    if channel.type == "discord" or is_at_discord(request.url):
        request = request._replace(headers={**request.headers, "User-Agent": _DISCORD_AGENT})
    if (proxy := proxy_for(request.url, os.environ)) is None:
        return await _attempt(channel, request, None)
    return (await _attempt(channel, request, proxy)).through_proxy()


async def _attempt(channel: Channel, request: Request, proxy: str | None) -> Outcome:
    urls = (channel.url, proxy or "")
    try:
        return of_answer(channel.type, await _exchange(request, proxy), urls)
    except aiohttp.ClientHttpProxyError as error:
        return Outcome(
            with_reason(f"CONNECT is refused with HTTP status {error.status}", error.message, urls)
        )
    except (aiohttp.ClientConnectorError, TimeoutError, InvalidArgument) as error:
        return Outcome(reason(error))
    except (aiohttp.ClientError, OSError, ValueError) as error:  # their texts may hold the URL
        return Outcome(type(error).__name__)


async def _exchange(request: Request, proxy: str | None) -> Answer:
    url, headers = as_typed(request.url), dict(request.headers)
    if isinstance(request.body, str):
        data, headers["Content-Type"] = request.body.encode(), "text/plain; charset=utf-8"
    else:
        data, headers["Content-Type"] = msgspec.json.encode(request.body), "application/json"
    encrypted = url.scheme == "https" or (proxy or "").startswith("https:")
    folder = CERTIFICATES / url.with_user(None).authority
    tls = await asyncio.to_thread(host_context, [folder]) if encrypted else None  # anew: a CA may be added
    async with (
        aiohttp.ClientSession(timeout=_TIMEOUT) as http,
        http.post(
            url, data=data, headers=headers, ssl=tls or True, proxy=proxy, allow_redirects=False
        ) as reply,
    ):
        body = b""
        with suppress(aiohttp.ClientError, TimeoutError):  # the status stands
            while len(body) < MAX_ANSWER and (more := await reply.content.read(MAX_ANSWER - len(body))):
                body += more
        return Answer(reply.status, reply.headers, body)
