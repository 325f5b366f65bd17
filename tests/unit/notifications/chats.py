"""A server that holds requests to the rules that each service documents, and problems to send to it."""

import json
import re
from dataclasses import dataclass, field

from aiohttp import web

from cluster.seams import SECOND
from cluster.values.problem import Area, Kind, Level, Problem
from manager.notifications.news import News

KIND = Kind("tasks", "service", Area.SERVICES, Level.CRITICAL, "", "", "")
PATHS = {
    "webhook": "/webhook/hush-hush",
    "slack": "/slack/hush-hush",
    "discord": "/discord/hush-hush?thread_id=7",
    "mattermost": "/mattermost/hush-hush",
    "teams": "/teams/run?sig=hush-hush",
    "telegram": "/telegram/bot12:hush-hush/sendMessage?chat_id=-100&message_thread_id=7",
    "ntfy": "/ntfy/hush-hush",
}
RATES = {"slack": (1, 1), "discord": (30, 60), "telegram": (20, 60), "teams": (4, 1), "mattermost": (10, 1)}
"""A service takes so many requests in so many seconds."""


def news(name, text="0 of 1 run.", advice="", event="began", **more):
    fields = {"kind": KIND, "subject": name, **more}
    return News(event, Problem(f"service/{name}", f"Service {name}: {text}", advice, **fields))


def utf16(text):
    return len(text.encode("utf-16-le")) // 2


def accepted_text(kind, raw, query):
    """Return the text that a service shows for a request's body. Raises AssertionError if it refuses it."""
    if kind == "ntfy":
        assert len(raw) < 4096  # or it becomes an attachment
        return raw.decode()
    body = json.loads(raw)
    if kind == "teams":
        assert 2 * utf16(raw.decode()) <= 28_000
        (attachment,) = body["attachments"]
        card = attachment["content"]
        assert (body["type"], card["type"]) == ("message", "AdaptiveCard")
        assert attachment["contentType"] == "application/vnd.microsoft.card.adaptive"
        runs = [run for block in card["body"] for run in block["inlines"]]
        assert {run["type"] for run in runs} == {"TextRun"}
        return "\n".join(run["text"] for run in runs)
    if kind == "discord":
        assert (body["allowed_mentions"], query["wait"], query["thread_id"]) == ({"parse": []}, "true", "7")
    text = body["content" if kind == "discord" else "text"]
    if kind == "telegram":
        assert (body["chat_id"], body["message_thread_id"], body.get("parse_mode")) == ("-100", 7, None)
        assert all(0 < each["length"] <= utf16(text) - each["offset"] for each in body["entities"])
    if kind == "slack":
        assert not re.search("[<>]|&(?!(amp|lt|gt);)", text)
    assert len(raw) <= 32_000
    assert 0 < utf16(text) <= {"slack": 2000, "discord": 2000, "telegram": 4096}.get(kind, 32_000)
    assert kind != "mattermost" or len(text) <= 4000
    return text


@dataclass
class Chats:
    """It is also the clock. `answer` may return a response to a text, in place of the service's own."""

    time: int = SECOND
    url: str = ""
    texts: list = field(default_factory=list)
    requests: list = field(default_factory=list)
    faults: list = field(default_factory=list)
    answer: object = lambda text: None

    def monotonic(self):
        return self.time

    async def handle(self, request):
        kind, raw = request.path.split("/")[1], await request.read()
        self.requests.append((self.time, request.headers, raw))
        count, seconds = RATES.get(kind, (60, 1))
        try:
            assert sum(at > self.time - seconds * SECOND for at, *_ in self.requests) <= count, "too often"
            assert request.content_type == ("text/plain" if kind == "ntfy" else "application/json")
            assert kind != "discord" or re.match(r"DiscordBot \(\S+, \S+\)", request.headers["User-Agent"])
            text = accepted_text(kind, raw, request.query)
        except (AssertionError, KeyError, ValueError) as error:
            self.faults.append(error)
            return web.Response(status=400)
        if (response := self.answer(text)) is not None:
            return response
        self.texts.append(text)
        return web.json_response({"ok": True}) if kind == "telegram" else web.Response(status=202)
