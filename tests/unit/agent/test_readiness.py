"""Readiness checks: when they turn, and what they ask."""

import asyncio
import socket
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from threading import Thread

import pytest

from cluster.extensions.readiness import Readiness
from cluster.objects.task import Expectation
from cluster.seams import SECOND
from tests.fakes.clock import ManualClock
from tests.fakes.runtime import FakeRuntime
from worker.agent.execution.readiness import ask, turned, why_unready


def test_one_success_brings_in_and_failures_in_a_row_take_out() -> None:
    async def story() -> None:
        clock = ManualClock()
        asked: list[int] = []

        async def after(answers: str, *, ready: bool) -> int:
            """After how many seconds it turns."""
            begun, left = clock.monotonic(), iter(answers)

            async def one() -> bool:
                asked.append(clock.monotonic())
                return next(left) == "+"

            waiting = asyncio.ensure_future(turned(Readiness("x", retries=3), ready, one, clock))
            while not waiting.done():
                await clock.advance(SECOND)
            await waiting
            return (asked[-1] - begun) // SECOND

        assert await after("--+", ready=False) == 0
        assert asked[1] - asked[0] == SECOND // 10
        assert await after("+--+---", ready=True) == 30

    asyncio.run(story())


class _Page(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        if not self.path.startswith("/django"):
            self.send_response(204 if self.path == "/ready" else 503)
        elif self.headers["Host"].partition(":")[0] not in ("shop.test", "127.0.0.1"):
            self.send_response(400)
        elif self.headers["X-Forwarded-Proto"] != "https":
            self.send_response(301)
            self.send_header("Location", f"https://{self.headers['Host']}{self.path}")
        else:
            self.send_response(500 if "broken" in self.path else 200)
        self.end_headers()

    def log_message(self, format: str, *args: object) -> None:
        """Say nothing."""


@pytest.fixture
def port() -> Iterator[int]:
    """A server of pages."""
    with HTTPServer(("127.0.0.1", 0), _Page) as server:
        Thread(target=server.serve_forever, daemon=True).start()
        yield server.server_port
        server.shutdown()


def test_a_page_is_ready_when_it_answers_well(port: int) -> None:
    async def asked(path: str, at: int = port) -> bool:
        return await ask(Readiness(port=at, path=path), FakeRuntime(ManualClock()), "", None)

    assert asyncio.run(asked("/ready"))
    assert not asyncio.run(asked("/other"))
    with socket.socket() as silent:  # it has a port, and takes no connections
        silent.bind(("127.0.0.1", 0))
        assert not asyncio.run(asked("/ready", silent.getsockname()[1]))


async def test_a_page_is_asked_as_the_routes_clients_ask(port: int) -> None:
    async def answer(path: str, host: str, **more: bool) -> str:
        check, expected = Readiness(port=port, path=path), Expectation(host=host, **more)
        failure = await why_unready(check, FakeRuntime(ManualClock()), "", None, expected)
        return failure.error if failure else ""

    assert await answer("/django", "shop.test", https=True) == ""
    assert "for other.test answered 400 Bad Request" in await answer("/django", "other.test")
    assert await answer("/django", "other.test", is_host_guessed=True) == ""
    for more in ({}, {"https": True}, {"is_host_guessed": True}):  # no redirect hides the error
        assert "answered 500" in await answer("/django/broken", "shop.test", **more)
