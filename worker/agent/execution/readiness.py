"""The agent probes a task's readiness check (`cluster.extensions.readiness`) periodically."""

import asyncio
import http.client
from collections.abc import Awaitable, Callable
from functools import partial
from http import HTTPStatus
from pathlib import Path

from cluster.errors import ShoalError
from cluster.extensions.readiness import Readiness, readiness
from cluster.objects import Task
from cluster.objects.task import Expectation
from cluster.seams import MILLISECOND, SECOND, Clock
from cluster.states import TaskReason
from cluster.values.task_output import quoted
from netplane.kernel import netns
from netplane.kernel.listening import tcp_listeners
from worker.agent.executor import Obstacle
from worker.runtime.runtime import Runtime

_LOOPBACK = "127.0.0.1"
_GOOD = range(200, 400)
_SHELL = ("/bin/sh", "-c")
_SHORTEST_PAUSE = 100 * MILLISECOND


def readiness_of(task: Task) -> Readiness | None:
    """Return a task's readiness check; None if it has none, or a bad one."""
    return readiness(task.service_labels)


def pause_until_success(waited: int) -> int:
    """Return the pause before the next try of a check that has failed for `waited` ns."""
    return max(_SHORTEST_PAUSE, waited // 16)


async def turned(check: Readiness, ready: bool, ask: Callable[[], Awaitable[bool]], clock: Clock) -> None:
    """Return when the container's readiness differs from `ready`. A container that is not ready is probed
    at least every second, so that it serves soon."""
    failures, begun = 0, clock.monotonic()
    while True:
        if await ask():
            failures = 0
            if not ready:
                return
        else:
            failures += 1
            if ready and failures >= check.retries:
                return
        soon = min(check.interval, SECOND, pause_until_success(clock.monotonic() - begun))
        await clock.sleep(check.interval if ready else soon)


async def ask(check: Readiness, runtime: Runtime, id: str, namespace: Path | None) -> bool:
    """Probe readiness once; `namespace` is the container's network namespace, None for the host's."""
    return await why_unready(check, runtime, id, namespace) is None


async def why_unready(
    check: Readiness, runtime: Runtime, id: str, namespace: Path | None, expected: Expectation | None = None
) -> Obstacle | None:
    """Probe readiness once, and return the answer unless it is good."""
    try:
        if not check.command:
            page = partial(_page, check, expected or Expectation(), own_network=namespace is not None)
            asked = netns.in_thread(page) if namespace is None else netns.inside(namespace, page)
            return await asyncio.shield(asyncio.ensure_future(asked))  # who gives up need not wait for it
        result = await runtime.exec(id, [*_SHELL, check.command], timeout_ns=check.timeout)
    except (ShoalError, OSError) as error:
        return _failure("it could not be run", quoted("the runtime", str(error).encode()))
    output = quoted("the check", result.output)
    if result.timed_out:
        return _failure(f"the command took more than {check.timeout / SECOND:g} s", output)
    return _failure(f"the command exited with {result.exit_code}", output) if result.exit_code else None


def _failure(answer: str, quote: str = "") -> Obstacle:
    return Obstacle(TaskReason.NOT_READY, f"its readiness check fails: {answer}", quote)


def _address_of(port: int) -> str:
    """Return loopback, unless the port listens only at another address, such as that of the host name."""
    addresses = {each.address for each in tcp_listeners() if each.port == port and ":" not in each.address}
    return min(addresses) if addresses and addresses.isdisjoint(("0.0.0.0", _LOOPBACK)) else _LOOPBACK


def _page(check: Readiness, expected: Expectation, *, own_network: bool) -> Obstacle | None:
    """Request the page as the route's clients do. Blocks."""
    address = _LOOPBACK
    failure = _page_of_host(check, address, expected.host, https=expected.https)
    was_refused = failure is not None and failure.reason is TaskReason.NOT_LISTENING
    if was_refused and own_network and (address := _address_of(check.port)) != _LOOPBACK:
        failure = _page_of_host(check, address, expected.host, https=expected.https)
    if failure is not None and expected.is_host_guessed:
        # The program may not know this name. A redirect proves nothing now: it would hide the failure.
        return _page_of_host(check, address, "", https=True) and failure
    return failure


def _page_of_host(check: Readiness, address: str, host: str, *, https: bool) -> Obstacle | None:
    headers = {"User-Agent": "shoal", "Connection": "close"}
    if host:
        headers["Host"] = host
    if host or https:
        headers["X-Forwarded-Proto"] = "https" if https else "http"
    # A query may hold a token.
    request = f"GET {check.path.partition('?')[0]} at port {check.port}" + (f" for {host}" if host else "")
    connection = http.client.HTTPConnection(address, check.port, timeout=check.timeout / SECOND)
    try:
        connection.request("GET", check.path, headers=headers)
        with connection.getresponse() as response:
            status, location = response.status, response.getheader("Location", "")
    except TimeoutError:
        return _failure(f"{request} got no answer within {check.timeout / SECOND:g} s")
    except ConnectionRefusedError:
        return Obstacle(
            TaskReason.NOT_LISTENING, _failure(f"nothing listens on {address}:{check.port}").error
        )
    except (http.client.HTTPException, OSError):
        return _failure(f"{request} got no HTTP answer")
    finally:
        connection.close()
    if not https and location == f"https://{host}{check.path}":  # TLS ends in front of the cluster
        return _page_of_host(check, address, host, https=True)
    if status in _GOOD:
        return None
    phrase = next((f" {each.phrase}" for each in HTTPStatus if each == status), "")
    return _failure(f"{request} answered {status}{phrase}")
