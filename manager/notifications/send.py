"""This module posts a notification in its channel's format."""

from html import escape

import aiohttp

from cluster.objects.notifications import Channel
from cluster.protocol.connection_errors import reason
from manager.notifications.decide import Change

_TIMEOUT = aiohttp.ClientTimeout(total=5)


def payload(channel: Channel, cluster: str, change: Change) -> dict[str, object]:
    """Return the JSON body."""
    lines = [*(f"Problem: {each}" for each in change.began), *(f"Resolved: {e.text}" for e in change.ended)]
    text = "\n".join((f"Shoal cluster {cluster}", *lines))
    if channel.type == "slack":
        return {"text": escape(text, quote=False)}
    return {
        "cluster": cluster,
        "text": text,
        "began": [{"key": each.key, "text": each.text, "advice": each.advice} for each in change.began],
        "ended": [{"key": each.key, "text": each.text} for each in change.ended],
    }


async def send(channel: Channel, cluster: str, change: Change) -> str:
    """Post a message, and return why that failed, or "". The reason never holds the URL."""
    try:
        async with (
            aiohttp.ClientSession(timeout=_TIMEOUT) as http,
            http.post(channel.url, json=payload(channel, cluster, change), allow_redirects=False) as answer,
        ):
            return "" if 200 <= answer.status < 300 else f"HTTP status {answer.status}"
    except (aiohttp.ClientConnectorError, TimeoutError) as error:
        return reason(error)
    except (aiohttp.ClientError, OSError, ValueError) as error:
        return type(error).__name__
