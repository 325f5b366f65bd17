"""News reaches each service within its limits, whatever it refuses, and its reasons are shown."""

import json

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from cluster.objects.notifications import Channel
from cluster.seams import SECOND
from manager.notifications.outbox import Outbox
from tests.unit.notifications.chats import PATHS, Chats, news


@pytest.fixture
async def chats():
    service = Chats()
    async with RawTestServer(service.handle) as server:
        service.url = f"http://127.0.0.1:{server.port}"
        yield service
    assert service.faults == []


async def run(chats, kind, due, seconds, url=None):
    """Call an outbox as the notifier does. Returns the keys that are left, and the deliveries."""
    channel = Channel(name="ops", type=kind, url=url or chats.url + PATHS.get(kind, PATHS["webhook"]))
    outbox, deliveries = Outbox(chats), []
    for _ in range(seconds // 3):
        deliveries.append(await outbox.deliver(channel, "c1", due))
        due = [each for each in due if each.problem.key not in deliveries[-1].keys]
        chats.time += 3 * SECOND
    return [each.problem.key for each in due], deliveries


@pytest.mark.parametrize("kind", PATHS)
async def test_much_news_arrives_once_and_in_order(chats, kind):
    due = [news(f"s{n}", "😀 & <b> " * 40, "Run `shoal top`.") for n in range(80)]
    left, deliveries = await run(chats, kind, due, 300)
    lines = [line for text in chats.texts for line in text.splitlines()[1:]]
    assert [line.split(":")[1] for line in lines] == [f" Service s{n}" for n in range(80)]
    assert (left, {each.error for each in deliveries}) == ([], {"", None})
    assert 1 < len(chats.texts) < 80


@pytest.mark.parametrize("kind", PATHS)
@pytest.mark.parametrize("status", [400, 413, 422])
async def test_a_refused_entry_holds_up_no_other_and_goes_without_its_text(chats, kind, status):
    chats.answer = lambda text: web.Response(status=status, text="bad word") if "poison" in text else None
    left, deliveries = await run(chats, kind, [news("poison"), news("a"), news("b")], 60)
    assert left == []
    assert [text.splitlines()[1][:30] for text in chats.texts] == [
        "Problem: A problem of the kind",
        "Problem: Service a: 0 of 1 run",
        "Problem: Service b: 0 of 1 run",
    ]
    assert deliveries[-1].remark.endswith(f"refused: HTTP status {status}: bad word")


async def test_what_is_always_refused_backs_off_by_itself(chats):
    chats.answer = lambda text: (
        None if "Service a" in text and "poison" not in text else web.Response(status=400)
    )
    left, deliveries = await run(chats, "webhook", [news("poison"), news("a")], 900)
    assert (left, deliveries[0].keys, deliveries[0].error) == (
        ["service/poison"],
        {"service/a"},
        "HTTP status 400",
    )
    assert 6 < len(chats.requests) < 20


@pytest.mark.parametrize("status", [301, 401, 403, 404, 500, 503])
async def test_an_outage_makes_one_request_in_15_seconds(chats, status):
    chats.answer = lambda text: web.Response(status=status) if chats.time < 60 * SECOND else None
    left, _ = await run(chats, "webhook", [news(f"s{n}") for n in range(20)], 90)
    assert (left, [at // SECOND for at, *_ in chats.requests]) == ([], [1, 16, 31, 46, 61])


@pytest.mark.parametrize(
    ("kind", "status", "headers", "body", "seconds"),
    [
        ("slack", 429, {"Retry-After": "30"}, "rate_limited", 30),
        ("slack", 429, {"Retry-After": "Thu, 01 Jan 2026 00:00:42 GMT"}, "", 42),
        ("slack", 429, {"Retry-After": "nan"}, "", 15),
        ("slack", 200, {}, '{"ok": false, "error": "not_in_channel"}', 15),
        ("discord", 429, {}, '{"retry_after": 20.5}', 21),
        ("telegram", 429, {}, '{"ok": false, "parameters": {"retry_after": 33}}', 33),
        ("telegram", 200, {}, '{"ok": false, "error_code": 403}', 15),
        ("teams", 200, {}, "Microsoft Teams endpoint returned HTTP error 429", 15),
        ("heartbeat", 429, {"Retry-After": "45"}, "", 45),
    ],
)
async def test_a_failure_is_tried_again_when_the_server_says(chats, kind, status, headers, body, seconds):
    headers = {"Date": "Thu, 01 Jan 2026 00:00:00 GMT", **headers}
    answers = [web.Response(status=status, headers=headers, text=body)]
    chats.answer = lambda text: answers.pop() if answers else None
    _, deliveries = await run(chats, kind, [news("a")], 60)
    assert deliveries[0].error.startswith(f"HTTP status {status}")
    assert [at // SECOND for at, *_ in chats.requests] == [1, 1 + seconds]


async def test_a_heartbeat_keeps_its_minute(chats):
    await run(chats, "heartbeat", [], 150)
    assert [at // SECOND for at, *_ in chats.requests] == [1, 61, 121]


@pytest.mark.parametrize(
    "echo",
    [
        "no such hook:\n\x1b[2J\u2028/webhook/hush-hush/t0p?sig=a%2Bsesame%3D for ann",
        r'{"error": "no such hook \/webhook\/\u0068ush-hush\/t0p?sig=a+sesame="}',
        "<html><style>b {}</style><b>no such hook</b> Basic YW5uOnBAc3M= p@ss HUSH-HUSH" + " x" * 50_000,
    ],
    ids=["text", "json", "html"],
)
async def test_a_reason_is_one_short_line_without_secrets(chats, echo):
    chats.answer = lambda text: web.Response(status=404, text=echo)
    url = chats.url.replace("//", "//ann:p%40ss@") + "/webhook/hush-hush/t0p?sig=a%2Bsesame%3D"
    _, (delivery,) = await run(chats, "webhook", [news("a")], 3, url)
    assert "no such hook" in delivery.error
    assert delivery.error.isprintable() is True
    assert len(delivery.error) < 250
    assert not [
        each for each in ("ush", "t0p", "sesame", "ann", "p@ss", "yw5u") if each in delivery.error.lower()
    ]


async def test_a_webhook_has_the_released_fields_and_the_new_ones(chats):
    effect = news("db", "fails.").problem
    due = [news("a", advice="Wait.", stack="shop", since=SECOND, effects=(effect,))]
    await run(chats, "webhook", [*due, news("b", event="changed"), news("c", "runs.", event="ended")], 3)
    body = json.loads(chats.requests[0][2])
    assert body["text"].splitlines() == [
        "Shoal cluster c1",
        "Problem: Service a: 0 of 1 run. Wait.",
        "  Effect: Service db: fails.",
        "Changed: Service b: 0 of 1 run.",
        "Resolved: Service c: runs.",
    ]
    (began,) = body["began"]
    assert [each["text"] for each in began.pop("effects")] == ["Service db: fails."]
    assert began == {
        "key": "service/a",
        "text": "Service a: 0 of 1 run.",
        "advice": "Wait.",
        "kind": "tasks",
        "subject": "a",
        "stack": "shop",
        "severity": "critical",
        "since": "1970-01-01T00:00:01Z",
    }
    assert [body["cluster"], body["worse"][0]["key"], body["ended"][0]["key"]] == [
        "c1",
        "service/b",
        "service/c",
    ]


@pytest.mark.parametrize(
    ("login", "query", "expected"),
    [
        ("tk_abc@", "", ("Bearer tk_abc", "5", "Shoal: 1 began")),
        (":tk_abc@", "?priority=2&title=Ours", ("Bearer tk_abc", None, None)),
        ("ann:pw@", "", ("Basic YW5uOnB3", "5", "Shoal: 1 began")),
    ],
)
async def test_ntfy_gets_a_login_a_priority_and_a_title(chats, login, query, expected):
    await run(chats, "ntfy", [news("a")], 3, chats.url.replace("//", f"//{login}") + PATHS["ntfy"] + query)
    assert tuple(map(chats.requests[0][1].get, ("Authorization", "Priority", "Title"))) == expected
