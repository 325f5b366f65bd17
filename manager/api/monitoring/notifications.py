"""/shoal/notifications has the channels that are told of problems. No response holds a channel's URL."""

import re
from typing import Literal

import msgspec
from aiohttp import web
from msgspec.structs import replace

from cluster.api.documented import documented
from cluster.api.request import body
from cluster.engine_json import Json
from cluster.errors import ERROR_CODE, Conflict, InvalidArgument, NotFound
from cluster.objects.notifications import Channel
from cluster.rbac import UserRole
from manager.api.access import ACCESS, cluster_of
from manager.api.answer import answer
from manager.api.caller import caller, writes
from manager.api.reads import read
from manager.controller.board import NOTIFICATIONS
from manager.notifications.addresses import check_url, type_of
from manager.notifications.decide import NO_CHANGE
from manager.notifications.mail import read_account
from manager.notifications.pausing import resume
from manager.notifications.send import send
from manager.store import Transaction

MAX_CHANNELS, MAX_URL = 5, 2000
ChannelType = Literal[
    "webhook", "slack", "mail", "heartbeat", "discord", "mattermost", "teams", "telegram", "ntfy"
]


class Wanted(msgspec.Struct, frozen=True, rename="pascal", forbid_unknown_fields=True):
    """A request gives a whole channel. The default type is that of a well-known URL, or webhook.
    With `IncludeOutput`, its messages quote what failing tasks, hooks and dumps printed."""

    name: str
    url: str = msgspec.field(name="URL")
    type: ChannelType | None = None
    include_output: bool = False


@documented(returns=list[Json])
async def list_channels(request: web.Request) -> web.Response:
    """List the notification channels, each with the error of its last delivery."""
    caller(request).require(UserRole.ADMIN)
    errors = request.app[ACCESS].board.reasons[NOTIFICATIONS]
    channels = cluster_of((await read(request)).view).channels
    return answer(
        [
            {"Name": e.name, "Type": e.type, "Error": errors.get(e.name, e.error)}
            | ({"IncludeOutput": True} if e.include_output else {})
            | ({"Paused": True} if e.paused else {})
            for e in channels
        ]
    )


@documented(body=Wanted, status=204)
async def add_channel(request: web.Request) -> web.Response:
    """Add a notification channel, or replace the one of that name.

    With the same URL, it keeps what it has been told of, and stays paused if it is.
    """
    caller(request).require(UserRole.ADMIN)
    asked = await body(request, Wanted)
    if not re.fullmatch(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,62}", asked.name):
        raise InvalidArgument("a channel's name has up to 63 letters, digits, dots, dashes and underscores")
    url = asked.url.strip()
    kind = asked.type or type_of(url)
    _check_url(kind, url)

    def write(tx: Transaction) -> None:
        cluster, new = cluster_of(tx), Channel(name=asked.name, type=kind, url=url, proxy_only=True)
        same = next((each for each in cluster.channels if (each.name, each.url) == (asked.name, url)), new)
        channel = replace(same, type=kind, error="", include_output=asked.include_output)
        others = [each for each in cluster.channels if each.name != channel.name]
        if len(others) >= MAX_CHANNELS:
            raise InvalidArgument(f"a cluster has {MAX_CHANNELS} channels at most: remove one first")
        tx.update(replace(cluster, channels=(*others, channel)))

    await writes(request).update_retrying(write)
    request.app[ACCESS].board.reasons[NOTIFICATIONS].pop(asked.name, None)
    return web.Response(status=204)


@documented(status=204)
async def try_channel(request: web.Request) -> web.Response:
    """Send a test message to a notification channel."""
    caller(request).require(UserRole.ADMIN)
    name, cluster = request.match_info["name"], cluster_of((await read(request)).view)
    channel = next((each for each in cluster.channels if each.name == name), None)
    if channel is None:
        raise _unknown(name)
    error = await send(channel, cluster.id, NO_CHANGE)
    request.app[ACCESS].board.reasons[NOTIFICATIONS][name] = error
    if error:  # not raised, as a handler that raises is run again, and would send a second message
        refusal = answer(
            {"message": f"the message to channel {name} was not delivered: {error}"}, Conflict.status
        )
        refusal.headers[ERROR_CODE] = Conflict.error_code
        return refusal

    def write(tx: Transaction) -> None:
        cluster = cluster_of(tx)
        channels = (replace(each, error="") if each.name == name else each for each in cluster.channels)
        tx.update(replace(cluster, channels=tuple(channels)))

    if channel.error:
        await writes(request).update_retrying(write)
    return web.Response(status=204)


@documented(status=204)
async def resume_channel(request: web.Request) -> web.Response:
    """Resume a notification channel that a restore has paused."""
    caller(request).require(UserRole.ADMIN)
    name = request.match_info["name"]

    def write(tx: Transaction) -> None:
        if all(each.name != name for each in cluster_of(tx).channels):
            raise _unknown(name)
        resume(tx, {name})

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
            raise _unknown(name)
        tx.update(replace(cluster, channels=others))

    await writes(request).update_retrying(write)
    return web.Response(status=204)


def _unknown(name: str) -> NotFound:
    return NotFound(f"there is no channel {name}: `shoal notify ls` lists them")


def _check_url(kind: str, text: str) -> None:
    if len(text) > MAX_URL:
        raise InvalidArgument(f"a channel's URL has {MAX_URL} characters at most")
    if kind == "mail":
        read_account(text)
    else:
        check_url(kind, text)
