"""Asks all managers for their health at the same time, over the cluster port."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from functools import partial

import aiohttp
import msgspec
from aiohttp import web

from cluster.cancellation import cancel_and_wait
from cluster.errors import Unavailable
from cluster.pki.identity import Identity
from cluster.pki.tls import MANAGER_NAME, client_context
from cluster.protocol.codec import UNREADABLE
from cluster.seams import SECOND, Clock, SystemClock
from manager.api.access import ACCESS
from manager.api.answer import answer
from manager.health import ManagerHealth
from manager.rpc.clocks import skew_of

TIMEOUT_SECONDS = 2.0
"""One manager's answer may take this many seconds."""
ASK_AGAIN, STALE = 5 * SECOND, 30 * SECOND


class Reports:
    """The leader keeps the other managers' reports here. It asks for them only when somebody looks."""

    def __init__(self, clock: Clock, ask: Callable[[ManagerHealth], Awaitable[ManagerHealth]]) -> None:
        """`ask` returns the report of a manager, or why there is none."""
        self._clock, self._ask = clock, ask
        self._asking: dict[str, tuple[int, asyncio.Task[ManagerHealth]]] = {}
        self._reports: dict[str, tuple[int, ManagerHealth]] = {}

    def look(self, known: ManagerHealth) -> ManagerHealth:
        """Return a manager's latest report at once, and ask for the next. `known` is what Raft knows now,
        which decides whether the manager takes part."""
        now, id = self._clock.monotonic(), known.id
        if id in self._asking and self._asking[id][1].done():
            asked_at, asking = self._asking.pop(id)
            self._reports[id] = asked_at, asking.result()
        if id not in self._asking and (id not in self._reports or now - self._reports[id][0] >= ASK_AGAIN):
            self._asking[id] = now, asyncio.ensure_future(self._ask(known))
        at, report = self._reports.get(id, (now, known))
        agrees = (report.role in ("unreachable", "left-behind")) == (known.role == "unreachable")
        is_current = now - at < STALE and agrees and report.role != "leader"
        return report if is_current else known

    async def close(self) -> None:
        """End the requests that are under way."""
        await cancel_and_wait(*(asking for _, asking in self._asking.values()))


async def own(request: web.Request) -> web.Response:
    """Return this manager's health to another manager (GET /raft/health)."""
    manager = request.app[ACCESS]
    return answer(manager.health())  # type: ignore[attr-defined]


async def ask_all(
    others: Mapping[str, str], names: Mapping[str, str], identity: Identity, clock: Clock | None = None
) -> list[ManagerHealth]:
    """Return the health of these managers (node id → "ip:port"), or their errors. `names`: host names."""
    skew = partial(skew_of, identity=identity, clock=clock or SystemClock())
    connector = aiohttp.TCPConnector(ssl=client_context(identity))
    timeout = aiohttp.ClientTimeout(total=TIMEOUT_SECONDS)
    async with aiohttp.ClientSession(connector=connector, timeout=timeout) as http:
        asking = (_ask(http, node_id, address, names, skew) for node_id, address in others.items())
        return list(await asyncio.gather(*asking))


async def _ask(
    http: aiohttp.ClientSession,
    node_id: str,
    address: str,
    names: Mapping[str, str],
    skew: Callable[[str], Awaitable[int]],
) -> ManagerHealth:
    clock_skew = 0
    try:
        async with http.get(f"https://{address}/raft/health", server_hostname=MANAGER_NAME) as response:
            content = await response.read()
            if response.status >= 400:
                raise Unavailable(content.decode(errors="replace")[:200])
            health = msgspec.json.decode(content, type=ManagerHealth)
            if health.id != node_id:
                raise Unavailable(f"node {health.id} answers there")
    except TimeoutError:
        problem = f"no answer within {TIMEOUT_SECONDS:.0f} s"
    except (aiohttp.ClientError, OSError, Unavailable, *UNREADABLE) as error:
        problem = str(error) or type(error).__name__
        if isinstance(error, aiohttp.ClientSSLError | Unavailable):  # either side may have refused the other
            clock_skew = await skew(address)
    else:
        return msgspec.structs.replace(
            health, address=address, hostname=health.hostname or names.get(node_id, "")
        )
    return ManagerHealth(
        id=node_id, hostname=names.get(node_id, ""), address=address, problem=problem, clock_skew=clock_skew
    )
