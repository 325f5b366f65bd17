"""Sends a message in its channel's format, at once. The outbox decides when."""

import asyncio

from cluster.objects.notifications import Channel
from cluster.protocol.connection_errors import reason
from cluster.seams import SECOND
from cluster.values.problem import Problem
from manager.notifications.decide import Change
from manager.notifications.formats import FORMATS, Message, format_of
from manager.notifications.mail import read_account, submit
from manager.notifications.news import News
from manager.notifications.outcome import Outcome
from manager.notifications.post import post

_MAIL_SECONDS = 10
_RESTORED = "This channel works. The message comes from a restored cluster, whose channel is still paused."


def empty_message(channel: Channel, cluster: str) -> Message:
    """Return a test message or a heartbeat, which news can be added to."""
    message = Message(channel.url, cluster)
    return message._replace(greeting=_RESTORED) if channel.paused else message


async def transmit(channel: Channel, message: Message) -> Outcome:
    """Send one message."""
    request = format_of(channel.type).request(message)
    if channel.type != "mail":
        return await post(channel, request)
    mail = (read_account(channel.url), request.headers["Subject"], str(request.body))
    try:
        async with asyncio.timeout(2 * _MAIL_SECONDS):
            return await asyncio.to_thread(submit, *mail, _MAIL_SECONDS)
    except TimeoutError as error:
        return Outcome(reason(error))


async def send(channel: Channel, cluster: str, change: Change) -> str:
    """Send a change in as many messages as it takes, or a test message if it has no news. Returns why that
    failed, or "". The reason never holds the URL."""
    form, empty, news = format_of(channel.type), empty_message(channel, cluster), _news(change)
    while True:
        message = form.filled(empty, news)
        outcome, news = await transmit(channel, message), news[len(message.entries) :]
        if outcome.error or not news:
            return outcome.error or ("" if change.has_news else outcome.remark)
        await asyncio.sleep(form.interval / SECOND)


def payload(channel: Channel, cluster: str, change: Change) -> dict[str, object]:
    """Return the JSON body for a whole change; a webhook's, if the channel takes no JSON."""
    form, empty = format_of(channel.type), empty_message(channel, cluster)
    message = empty._replace(entries=[form.entry(empty, each) for each in _news(change)])
    bodies = (each.request(message).body for each in (form, FORMATS["webhook"]))
    return next(each for each in bodies if not isinstance(each, str))


def _news(change: Change) -> list[News]:
    return [
        *(News("worse", each) for each in change.worse),
        *(News("changed", each) for each in change.changed),
        *(News("began", each) for each in change.began),
        *(News("ended", Problem(each.key, each.text, "")) for each in change.ended),
    ]
