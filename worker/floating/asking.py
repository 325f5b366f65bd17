"""Sends a node's report to all managers at once, so that a lost leader costs no timeout."""

import asyncio
import errno
from typing import NamedTuple, Protocol

import aiohttp
import msgspec

from cluster.cancellation import cancel_and_wait
from cluster.errors import ShoalError
from cluster.pki.identity import Identity
from cluster.pki.tls import MANAGER_NAME, client_context
from cluster.protocol.floating import LIFETIME, RENEWAL, Answer, Report
from cluster.protocol.membership import Membership
from cluster.seams import SECOND, Clock

RETRY = SECOND // 10
_TIMEOUT = aiohttp.ClientTimeout(total=(LIFETIME - RENEWAL) / SECOND, sock_connect=1)


class IdentityStore(Protocol):
    """The store has the node's certificate, which is renewed now and then."""

    def identity(self) -> Identity:
        """Return the present certificate, key and root CA. Raises OSError, ShoalError."""


class Outcome(NamedTuple):
    """The leader gave this answer to a report that was sent at `asked`. Without leases it says instead that
    no manager can be the leader at that time."""

    answer: Answer
    asked: int


def rules_out_a_leader(leaderless: int, managers: int) -> bool:
    """Return whether so many managers are known to have no leader that the others are no majority."""
    return 2 * (managers - leaderless) <= managers


class Asking:
    """This client keeps its connections to the managers."""

    def __init__(self, store: IdentityStore, clock: Clock) -> None:
        self._store = store
        self._clock = clock
        self._http: aiohttp.ClientSession | None = None
        self._posts: dict[str, asyncio.Task[Answer]] = {}

    async def ask(self, membership: Membership, report: Report) -> Outcome | None:
        """Return the leader's answer, or the proof that there is no leader; None if neither comes in time."""
        outcome: asyncio.Future[Outcome] = asyncio.get_running_loop().create_future()
        leaderless: set[str] = set()
        content, begun = msgspec.json.encode(report), self._clock.monotonic()

        async def ask(manager: str) -> None:
            url = f"https://{membership.nearest(manager)}/floating/{membership.node_id}"
            if url in self._posts:
                await asyncio.shield(self._posts[url])  # its answer is to an earlier report
            while not outcome.done():
                asked = self._clock.monotonic()
                # A request outlives its round: cancelling it would close the connection.
                post = self._posts[url] = asyncio.create_task(self._post(url, content))
                answer = await asyncio.shield(post)
                (leaderless.add if answer.leaderless else leaderless.discard)(manager)
                if answer.leases is not None and not outcome.done():
                    outcome.set_result(Outcome(answer, asked))
                elif rules_out_a_leader(len(leaderless), len(membership.managers)) and not outcome.done():
                    outcome.set_result(Outcome(Answer(leaderless=True), begun))
                await self._clock.sleep(RETRY)

        tasks = [asyncio.create_task(ask(manager.address)) for manager in membership.managers]
        try:
            waited: list[asyncio.Future[Outcome] | asyncio.Task[None]] = [outcome, *tasks]
            done, _ = await asyncio.wait(waited, timeout=_TIMEOUT.total, return_when=asyncio.FIRST_COMPLETED)
            for each in done:
                each.result()
        finally:
            await cancel_and_wait(*tasks)
        if not outcome.done():
            await self.close()  # the next connections have the present certificate
        return outcome.result() if outcome.done() else None

    async def _post(self, url: str, content: bytes) -> Answer:
        """A machine that refuses the connection runs no manager, which is as good as one without a leader."""
        try:
            if self._http is None:
                connector = aiohttp.TCPConnector(ssl=client_context(self._store.identity()))
                self._http = aiohttp.ClientSession(connector=connector, timeout=_TIMEOUT)
            async with self._http.post(url, data=content, server_hostname=MANAGER_NAME) as said:
                text = await said.read()
            return msgspec.json.decode(text, type=Answer) if said.status == 200 else Answer()
        except (aiohttp.ClientError, OSError, ShoalError, msgspec.DecodeError) as error:
            return Answer(leaderless=getattr(error, "errno", None) == errno.ECONNREFUSED)

    async def close(self) -> None:
        """Close the connections."""
        posts, self._posts = self._posts, {}
        await cancel_and_wait(*posts.values())
        http, self._http = self._http, None
        if http is not None:
            await http.close()
