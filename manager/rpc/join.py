"""Asks the other managers to make a manager a voting member: a new one, or one that lost its vote."""

import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from typing import NamedTuple

import aiohttp
import msgspec

from cluster.errors import ERROR_CODE, ShoalError, Unavailable
from cluster.pki.identity import Identity
from cluster.pki.tls import MANAGER_NAME, client_context
from cluster.seams import SECOND, Clock
from manager.api.routes import NOT_DONE

log = logging.getLogger("shoal.rpc")

JOIN_TIMEOUT = 25 * SECOND
RETRY = SECOND // 4
TIMEOUT = aiohttp.ClientTimeout(total=15, sock_connect=2)
LEADERLESS = 2 * SECOND
"""A manager asks after this long without a leader; an election is over long before."""
PAUSE = SECOND // 2


class JoinRefused(ShoalError):
    """The managers know this node and refuse it; the status is that of their response."""

    def __init__(self, status: int, message: str) -> None:
        super().__init__(f"the managers refused this manager: {message}")
        self.status = status


class Answered(NamedTuple):
    """This is a manager's response. `not_done`: it certainly did not act, because it does not lead."""

    status: int
    text: str
    not_done: bool
    error_code: str | None = None


Post = Callable[[str, str, bytes], Awaitable[Answered]]
"""This callback POSTs to a manager ("ip:port", path, content). Raises OSError or TimeoutError."""


@asynccontextmanager
async def posting(identity: Identity, timeout: aiohttp.ClientTimeout = TIMEOUT) -> AsyncIterator[Post]:
    """Yield a `Post` that sends requests over mutual TLS."""
    connector = aiohttp.TCPConnector(ssl=client_context(identity))
    async with aiohttp.ClientSession(connector=connector, timeout=timeout) as http:

        async def post(manager: str, path: str, content: bytes) -> Answered:
            url = f"https://{manager}{path}"
            try:
                async with http.post(url, data=content, server_hostname=MANAGER_NAME) as answer:
                    text, headers = await answer.text(), answer.headers
                    return Answered(answer.status, text, NOT_DONE in headers, headers.get(ERROR_CODE))
            except aiohttp.ClientError as error:
                raise ConnectionError(str(error) or type(error).__name__) from error

        yield post


async def ask_to_be_member(
    node_id: str,
    address: str,
    managers: Sequence[str],
    post: Post,
    clock: Clock,
    patience: int = JOIN_TIMEOUT,
) -> None:
    """Ask one manager after the other to make this node a voting member of Raft.

    Returns when it is one; tries for `patience` nanoseconds. Raises JoinRefused, or Unavailable.
    """
    deadline = clock.monotonic() + patience
    reason = "no manager is known"
    while True:
        for manager in managers:
            try:
                answer = await post(
                    manager, f"/raft/join/{node_id}", msgspec.json.encode({"address": address})
                )
            except (OSError, TimeoutError) as error:
                reason = f"{manager}: {str(error) or type(error).__name__}"
            else:
                if answer.status < 400:
                    return
                if answer.status < 500 and not answer.not_done:
                    raise JoinRefused(answer.status, answer.text)
                reason = answer.text
            log.info("not a member yet", extra={"manager": manager, "reason": reason})
        if clock.monotonic() >= deadline:
            raise Unavailable(f"no manager made this one a member: {reason}")
        await clock.sleep(RETRY)


class VoteMonitor:
    """A manager without a leader asks the others whether it still has a vote.

    It loses it unnoticed when its node is demoted and promoted again before it looks: the others took it out
    of Raft and refuse it, while its own role is what it was. Asking again is harmless to a manager that has
    its vote and only misses a leader; one whose role is a worker's is refused.

    `leader` returns the leader's node id, or "" if unknown.
    """

    def __init__(self, leader: Callable[[], str], ask: Callable[[], Awaitable[None]], clock: Clock) -> None:
        self._leader = leader
        self._ask = ask
        self._clock = clock

    async def run(self) -> None:
        """Ask for this manager's vote whenever it has long had no leader, until cancelled."""
        since = self._clock.monotonic()
        while True:
            await self._clock.sleep(PAUSE)
            if self._leader():
                since = self._clock.monotonic()
            elif self._clock.monotonic() - since >= LEADERLESS:
                try:
                    await self._ask()
                    log.info("asked for this manager's vote again, having no leader")
                except ShoalError as error:
                    log.info("no leader, and the request for a vote failed", extra={"reason": str(error)})
                since = self._clock.monotonic()
