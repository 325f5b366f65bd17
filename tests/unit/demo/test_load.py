"""The demo's load generator tells delayed requests from failed ones."""

import asyncio
from types import SimpleNamespace

import pytest

from shoal.tools.demo import load


@pytest.mark.parametrize(
    ("seconds", "status", "expected"),
    [
        (0.1, 200, {"answers": 1, "delayed": 0, "failures": 0}),
        (7, 200, {"answers": 1, "delayed": 1, "failures": 0}),
        (7, 503, {"answers": 0, "delayed": 0, "failures": 1}),
    ],
)
async def test_a_late_answer_is_delayed_and_an_error_has_failed(seconds, status, expected, monkeypatch):
    clock = SimpleNamespace(monotonic=lambda: 0, time=lambda: 0)
    monkeypatch.setattr(load, "time", clock)

    async def answer(reader, writer):
        await reader.readuntil(b"\r\n\r\n")
        clock.monotonic = lambda: seconds
        writer.write(f"HTTP/1.0 {status} Reason\r\n\r\nweb.1".encode())
        writer.close()

    async with await asyncio.start_server(answer, "127.0.0.1") as server:
        target = load.Target(f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}/", timeout_seconds=30)
        await target.send()
    result = target.result()
    assert result["answers"] == expected["answers"]
    assert result["delayed"] == expected["delayed"]
    assert len(result["failures"]) == expected["failures"]
    assert result["slowest_ms"] == seconds * 1000
