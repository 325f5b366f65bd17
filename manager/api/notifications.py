"""/shoal/notifications has the channels that are told of problems. No response holds a channel's URL."""

import re
from typing import Literal

import msgspec
from aiohttp import web
from msgspec.structs import replace
from yarl import URL

from cluster.api.documented import documented
from cluster.api.request import body
from cluster.engine_json import Json
from cluster.errors import InvalidArgument, NotFound
from cluster.objects.formats import CHANNELS
from cluster.objects.notifications import Channel
from cluster.rbac import UserRole
from manager.api.access import ACCESS, cluster_of
from manager.api.answer import answer
from manager.api.caller import caller, writes
from manager.api.reads import read
from manager.controller.board import NOTIFICATIONS
from manager.store import Transaction
from manager.store.format import check_allows

MAX_CHANNELS, MAX_URL = 5, 2000


class Wanted(msgspec.Struct, frozen=True, rename="pascal", forbid_unknown_fields=True):
    """A request gives a whole channel."""

    name: str
    url: str = msgspec.field(name="URL")
    type: Literal["webhook", "slack", "heartbeat"] = "webhook"


@documented(returns=list[Json])
async def list_channels(request: web.Request) -> web.Response:
    """List the notification channels, each with the error of its last delivery."""
    caller(request).require(UserRole.ADMIN)
    errors = request.app[ACCESS].board.reasons[NOTIFICATIONS]
    channels = cluster_of((await read(request)).view).channels
    return answer([{"Name": e.name, "Type": e.type, "Error": errors.get(e.name, "")} for e in channels])


@documented(body=Wanted, status=204)
async def add_channel(request: web.Request) -> web.Response:
    """Add a notification channel, or replace the one of that name."""
    caller(request).require(UserRole.ADMIN)
    asked = await body(request, Wanted)
    if not re.fullmatch(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,62}", asked.name):
        raise InvalidArgument("a channel's name has up to 63 letters, digits, dots, dashes and underscores")
    channel = Channel(name=asked.name, type=asked.type, url=_url(asked.url.strip()))

    def write(tx: Transaction) -> None:
        check_allows(tx, CHANNELS)
        cluster = cluster_of(tx)
        others = [each for each in cluster.channels if each.name != channel.name]
        if len(others) >= MAX_CHANNELS:
            raise InvalidArgument(f"a cluster has {MAX_CHANNELS} channels at most: remove one first")
        tx.update(replace(cluster, channels=(*others, channel)))

    await writes(request).update_retrying(write)
    return web.Response(status=204)


@documented(status=204)
async def remove_channel(request: web.Request) -> web.Response:
    """Remove a notification channel."""
    caller(request).require(UserRole.ADMIN)
    name = request.match_info["name"]

    def write(tx: Transaction) -> None:
        cluster = cluster_of(tx)
        others = tuple(each for each in cluster.channels if each.name != name)
        if others == cluster.channels:
            raise NotFound(f"there is no channel {name}: `shoal notify ls` lists them")
        tx.update(replace(cluster, channels=others))

    await writes(request).update_retrying(write)
    return web.Response(status=204)


def _url(text: str) -> str:
    wrong = InvalidArgument(f"a channel needs an http:// or https:// URL of up to {MAX_URL} characters")
    try:
        url = URL(text)
    except ValueError:
        raise wrong from None
    if url.scheme not in ("http", "https") or not url.raw_host or len(text) > MAX_URL:
        raise wrong
    return text
