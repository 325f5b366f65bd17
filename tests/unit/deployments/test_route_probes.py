"""A node's probe sends a route's headers, and reads any answer without failing."""

import asyncio
import socket
from unittest.mock import Mock

import pytest

from cluster.protocol.usage import NO_ANSWER, NOT_SENT, NodeUsage, Probe, ProbeResult
from manager.dispatcher.queries.usages import Usages
from tests.fakes.clock import ManualClock, settle
from worker.agent.route_probes import Prober, status_of


@pytest.mark.parametrize(
    ("answer", "status"),
    [
        (b"HTTP/1.1 500 Oops\r\n\r\nsorry", 500),
        (b"HTTP/1.0 302\r\n\r\n", 302),
        (b"-ERR\r\n", NO_ANSWER),
        (b"", NO_ANSWER),
    ],
)
async def test_a_probe_gives_the_status(answer: bytes, status: int) -> None:
    requests = []

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        requests.append(await reader.readuntil(b"\r\n\r\n"))
        writer.write(answer)
        writer.close()

    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        probe = Probe("node", "task", server.sockets[0].getsockname()[1], "shop.test", "/api/", "https")
        with socket.socket() as connection:
            assert await status_of(connection, probe) == status
    assert requests[0].startswith(b"GET /api/ HTTP/1.1\r\nHost: shop.test\r\nX-Forwarded-Proto: https\r\n")


async def test_a_slow_answer_comes_with_a_later_sample() -> None:
    clock, answer = ManualClock(), asyncio.Future[int]()
    prober, sent_at = Prober(clock, lambda _: answer), clock.monotonic()
    assert await prober.results({"web": Probe("node", "task", 80, "shop.test")}) == {}
    await clock.advance(5)
    answer.set_result(200)
    await settle()
    assert await prober.results({}) == {"web": ProbeResult(200, sent_at)}
    assert await prober.results({}) == {}


async def test_requests_do_not_pile_up_on_a_slow_page(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("worker.agent.route_probes._TIMEOUT_SECONDS", 0.001)
    answer, probes = asyncio.Future[int](), {"web": Probe("node", "task", 80, "shop.test")}
    send = Mock(return_value=answer)
    prober = Prober(ManualClock(), send)

    async def status() -> int:
        results = await prober.results(probes)
        while not results:
            await settle()
            results = await prober.results({})
        return results["web"].status

    assert ([await status() for _ in range(3)], send.call_count) == ([NO_ANSWER] * 3, 1)
    answer.set_result(200)
    await settle()
    assert (await status(), send.call_count) == (200, 2)


def test_nothing_waits_for_the_probe_of_an_older_node() -> None:
    usages = Usages(clock := ManualClock())
    usages.probe("web", Probe("node", "task", 80, "shop.test"))
    usages.look({"node": Mock()})
    usages.answered("node", NodeUsage(at=1))
    assert usages.answers()["web"].probes == ((clock.now(), NOT_SENT),)
