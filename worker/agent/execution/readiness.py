"""The agent probes a task's readiness check (`cluster.extensions.readiness`) periodically."""

import asyncio
import http.client
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path

from cluster.errors import ShoalError
from cluster.extensions.readiness import Readiness, readiness
from cluster.objects import Task
from cluster.seams import SECOND, Clock
from netplane.kernel import netns
from worker.runtime.runtime import Runtime

_GOOD = range(200, 400)
_SHELL = ("/bin/sh", "-c")


def readiness_of(task: Task) -> Readiness | None:
    """Return a task's readiness check; None if it has none, or a bad one."""
    return readiness(task.service_labels)


async def turned(check: Readiness, ready: bool, ask: Callable[[], Awaitable[bool]], clock: Clock) -> None:
    """Return when the container's readiness differs from `ready`. A container that is not ready is probed
    every second, so that it serves soon."""
    failures = 0
    while True:
        if await ask():
            failures = 0
            if not ready:
                return
        else:
            failures += 1
            if ready and failures >= check.retries:
                return
        await clock.sleep(check.interval if ready else min(check.interval, SECOND))


async def ask(check: Readiness, runtime: Runtime, id: str, namespace: Path | None) -> bool:
    """Probe readiness once; `namespace` is the container's network namespace, None for the host's."""
    try:
        if check.command:
            result = await runtime.exec(id, [*_SHELL, check.command], timeout_ns=check.timeout)
            return result.exit_code == 0 and not result.timed_out
        page = partial(_page, check)
        asked = netns.in_thread(page) if namespace is None else netns.inside(namespace, page)
        return await asyncio.shield(asyncio.ensure_future(asked))  # who gives up need not wait for it
    except (ShoalError, OSError):
        return False


def _page(check: Readiness) -> bool:
    """Whether the page answers well. Blocks."""
    connection = http.client.HTTPConnection("127.0.0.1", check.port, timeout=check.timeout / SECOND)
    try:
        connection.request("GET", check.path, headers={"User-Agent": "shoal", "Connection": "close"})
        return connection.getresponse().status in _GOOD
    except http.client.HTTPException:
        return False
    finally:
        connection.close()
