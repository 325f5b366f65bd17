"""This load generator sends steady requests to published ports: `python -m shoal.tools.demo.load URL …`.

An open loop: a new connection is due at a steady rate to each URL, however long earlier ones take, so that
a slow or failing port hides nothing. Ends when standard input does (or after --seconds) and prints one JSON
object: for each URL the number of answers, how many of them were delayed, the failures with the time of
each, who answered, and when this program itself was late.
"""

import argparse
import asyncio
import json
import sys
import time
from collections import Counter
from typing import Any
from urllib.parse import urlsplit

TIMEOUT_SECONDS = 2.0
DELAYED_SECONDS = 1.0
"""An answer that takes this long counts as delayed. TCP first repeats a lost SYN after this time."""
LATE_SECONDS = 0.25
"""The generator reports itself late when it is this many seconds behind schedule: it then lacks CPU itself,
and what it calls slow may have been in time."""


class BadAnswer(Exception):
    """The server answered, but not with status 200."""


class Target:
    """A target is one URL with the results of the requests to it."""

    def __init__(self, url: str, timeout_seconds: float = TIMEOUT_SECONDS) -> None:
        parts = urlsplit(url)
        self.url = url
        self._host, self._port = parts.hostname or "", parts.port or 80
        self._request = f"GET {parts.path or '/'} HTTP/1.0\r\nHost: web\r\n\r\n".encode()
        self._answers: Counter[str] = Counter()
        self._failures: list[tuple[float, str]] = []
        self._timeout_seconds = timeout_seconds
        self._delayed = 0
        self._slowest = 0.0

    async def send(self) -> None:
        """Send one request on a new connection, and record the result."""
        begun = time.monotonic()
        try:
            async with asyncio.timeout(self._timeout_seconds):
                self._answers[await self._exchange()] += 1
        except (OSError, TimeoutError, BadAnswer) as error:
            self._failures.append((time.time(), f"{type(error).__name__}: {error}"))
        else:
            if time.monotonic() - begun >= DELAYED_SECONDS:
                self._delayed += 1
        self._slowest = max(self._slowest, time.monotonic() - begun)

    async def _exchange(self) -> str:
        reader, writer = await asyncio.open_connection(self._host, self._port)
        try:
            writer.write(self._request)
            answer = await reader.read()
        finally:
            writer.close()
        head, _, body = answer.decode(errors="replace").partition("\r\n\r\n")
        if " 200 " not in head.partition("\r\n")[0]:
            raise BadAnswer(head[:60] or "closed without an answer")
        return body.split(" ")[0].strip()

    def result(self) -> dict[str, Any]:
        """Return the counts of answers, the failures and the slowest time."""
        return {
            "answers": self._answers.total(),
            "delayed": self._delayed,
            "failures": sorted(self._failures),
            "tasks": self._answers,
            "slowest_ms": round(self._slowest * 1000, 1),
        }


async def run(
    urls: list[str], rate: float, seconds: float, timeout_seconds: float = TIMEOUT_SECONDS
) -> dict[str, Any]:
    """Send requests until the time is over or standard input ends; return the results by URL."""
    targets = [Target(url, timeout_seconds) for url in urls]
    late: list[tuple[float, float]] = []
    over = asyncio.create_task(asyncio.sleep(seconds) if seconds else asyncio.to_thread(sys.stdin.read))
    begun, due = time.monotonic(), 0
    async with asyncio.TaskGroup() as requests:
        while not over.done():
            due += 1
            for target in targets:
                requests.create_task(target.send())
            await asyncio.sleep(max(0.0, begun + due / rate - time.monotonic()))
            behind = time.monotonic() - begun - due / rate
            if behind > LATE_SECONDS:
                late.append((time.time(), round(behind, 2)))
    return {target.url: target.result() | {"late": late} for target in targets}


def main() -> None:
    """Run the load generator and print its results."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("urls", nargs="+")
    parser.add_argument("--rate", type=float, default=50.0, help="requests a second to each URL")
    parser.add_argument("--seconds", type=float, default=0.0, help="0: until standard input ends")
    parser.add_argument(
        "--timeout", type=float, default=TIMEOUT_SECONDS, help="seconds until a request fails"
    )
    options = parser.parse_args()
    print("started", flush=True)
    print(json.dumps(asyncio.run(run(options.urls, options.rate, options.seconds, options.timeout))))


if __name__ == "__main__":
    main()
