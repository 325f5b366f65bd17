"""A node's probe sends a route's headers, and reads any answer without failing."""

import asyncio
import socket
from unittest.mock import Mock

import pytest

from cluster.protocol.usage import NO_ANSWER, Probe, ProbeResult
from tests.fakes.clock import ManualClock, settle
from worker.agent.route_probes import Prober, Response, response_of


@pytest.mark.parametrize(
    ("answer", "response"),
    [
        (b"HTTP/1.1 500 Oops\r\n\r\nsorry", Response(500)),
        (b"HTTP/1.0 302\r\n\r\n", Response(302)),
        (b"HTTP/1.0 302 Found\nlocation:  /a b?c=\xc3\xa9#d \n\n", Response(302, "/a%20b?c=%C3%A9#d")),
        (b"HTTP/1.1 103\r\n\r\nHTTP/1.1 307\r\nLocation: x\r\n\r\nHTTP/1.1 200\r\n", Response(307, "x")),
        (b"HTTP/1.1 201\r\nLocation: /new\r\n\r\n", Response(201)),
        (b"HTTP/1.1 302\r\nContent-Location: /a\r\n\r\n\nLocation: /body\r\n", Response(302)),
        (b"HTTP/1.1 302\r\nLocation: /cut-o", Response(302)),
        (b"-ERR\r\n", Response(NO_ANSWER)),
        (b"", Response(NO_ANSWER)),
    ],
)
async def test_a_probe_gives_the_status(answer: bytes, response: Response) -> None:
    requests = []

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        requests.append(await reader.readuntil(b"\r\n\r\n"))
        writer.write(answer)
        writer.close()

    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        port = server.sockets[0].getsockname()[1]
        probe = Probe("node", "task", port, "shop.test", "/a;b c/", "https", "to=/x&y=\r\n", "/api")
        with socket.socket() as connection:
            assert await response_of(connection, probe) == response
    assert requests[0].decode().splitlines()[:4] == [
        "GET /a;b%20c/?to=/x&y=%0D%0A HTTP/1.1",
        "Host: shop.test",
        "X-Forwarded-Proto: https",
        "X-Forwarded-Prefix: /api",
    ]


async def test_a_slow_answer_comes_with_a_later_sample() -> None:
    clock, answer = ManualClock(), asyncio.Future[Response]()
    prober, sent_at = Prober(clock, lambda _: answer), clock.monotonic()
    assert await prober.results({"web": Probe("node", "task", 80, "shop.test")}) == {}
    await clock.advance(5)
    answer.set_result(Response(200))
    await settle()
    assert await prober.results({}) == {"web": ProbeResult(200, sent_at)}
    assert await prober.results({}) == {}


async def test_requests_do_not_pile_up_on_a_slow_page(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("worker.agent.route_probes._TIMEOUT_SECONDS", 0.001)
    answer, probes = asyncio.Future[Response](), {"web": Probe("node", "task", 80, "shop.test")}
    send = Mock(return_value=answer)
    prober = Prober(ManualClock(), send)

    async def status() -> int:
        results = await prober.results(probes)
        while not results:
            await settle()
            results = await prober.results({})
        return results["web"].status

    assert ([await status() for _ in range(3)], send.call_count) == ([NO_ANSWER] * 3, 1)
    answer.set_result(Response(200))
    await settle()
    assert (await status(), send.call_count) == (200, 2)
