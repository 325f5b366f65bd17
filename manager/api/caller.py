"""A handler writes on behalf of its caller, whose role, stacks and quota are checked here."""

import asyncio
from collections.abc import Callable, Coroutine, Sequence
from functools import partial
from typing import TypeVar

from aiohttp import web
from msgspec.structs import replace

from cluster.api.stack_lease import HEADER as LEASE
from cluster.cancellation import whole
from cluster.errors import ShoalError, Unavailable
from cluster.objects import Service
from cluster.rbac import CALLER, Caller, caller_in
from cluster.seams import MILLISECOND, Clock, Random
from cluster.telemetry.tracing import TRACEPARENT, Context, Tracer, parse
from manager.api.access import ACCESS
from manager.rbac import check_changes, record_changes
from manager.rbac.quotas import quotas
from manager.rbac.scoped import scoped
from manager.store import Store, Transaction
from manager.store.entry import MAX_BYTES, MAX_CHANGES
from manager.store.store import ChangeTooLarge

R = TypeVar("R")
QUOTA_TURN: web.AppKey[asyncio.Lock] = web.AppKey("quota_turn", asyncio.Lock)
_IN_AN_ENTRY = MAX_CHANGES // 3 - 2
"""Each change brings an audit record, for which an old one may have to go."""
_FILLING = 20 * MILLISECOND
"""An entry takes no more changes after this time, as the manager does nothing else meanwhile."""


def caller(request: web.Request) -> Caller:
    """Return the user on whose behalf a node or manager forwards the request. Raises Forbidden."""
    return caller_in(request.headers.get(CALLER))


def writes(request: web.Request) -> "Writes":
    """Return the store as a handler writes to it: checked and audited."""
    access = request.app[ACCESS]
    trace = parse(request.headers.get(TRACEPARENT, "")) if access.tracer.on else None
    turn, fence = request.app[QUOTA_TURN], partial(check_lease, request)
    return Writes(access.store, access.rng, caller(request), access.tracer, trace, turn, fence)


def check_lease(request: web.Request) -> None:
    """Raise Unavailable if the request names a lease that is not in force: its holder may yet renew it."""
    if named := request.headers.get(LEASE):
        access, (stack, _, id) = request.app[ACCESS], named.rpartition("/")
        if not access.board.leases.is_in_force(stack, id, caller(request).name, access.clock.monotonic()):
            raise Unavailable("this deployment's lease is not in force")


class Writes:
    """Writes commits only what the caller may write, and records it in the audit log."""

    def __init__(
        self,
        store: Store,
        rng: Random,
        caller: Caller,
        tracer: Tracer,
        trace: Context | None,
        turn: asyncio.Lock,
        fence: Callable[[], None] = lambda: None,
    ) -> None:
        self._store = store
        self._rng = rng
        self._caller = caller
        self._tracer = tracer
        self._trace = trace
        self._turn = turn
        self._fence = fence

    async def update(self, change: Callable[[Transaction], R]) -> R:
        """Commit a change, as `Store.update`. Raises Forbidden, or NotFound for what the caller can't see."""
        with self._tracer.span("commit", self._trace):
            return await self._in_turn(lambda: self._store.update(self._checked(change)))

    async def update_retrying(self, change: Callable[[Transaction], R]) -> R:
        """Commit a change as `update` does, and retry if another write came first."""
        with self._tracer.span("commit", self._trace):
            return await self._in_turn(lambda: self._store.update_retrying(self._checked(change)))

    async def update_first(self, changes: Sequence[Callable[[Transaction], R]], clock: Clock) -> list[R]:
        """Commit the first of these changes and as many of the next as fit in its entry; return the results.

        Each is checked as if it came alone, and must write objects that none before it has written. One that
        is refused ends the entry; only the first raises, as in `update_retrying`.
        """
        count = _IN_AN_ENTRY
        await self._store.turns.take()
        while True:
            fill = partial(self._fill, changes[:count], clock)
            try:
                with self._tracer.span("commit", self._trace):
                    return await self._in_turn(partial(self._store.update_retrying, fill))
            except ChangeTooLarge:  # with the audit records, which keep the previous specs
                if (count := min(count, len(changes)) // 2) == 0:
                    raise

    def _fill(self, changes: Sequence[Callable[[Transaction], R]], clock: Clock, tx: Transaction) -> list[R]:
        self._fence()
        results: list[R] = []
        until = clock.monotonic() + _FILLING
        for change in changes:
            tx.mark()
            begin = tx.touched
            try:
                result = change(scoped(tx, self._caller))
                check_changes(tx, self._caller, begin)
            except ShoalError:
                if not results:
                    raise
                tx.undo()
                break
            results.append(result)
            if tx.size > MAX_BYTES // 3 or clock.monotonic() > until:
                break
        self._record(tx)
        return results

    async def _in_turn(self, commit: Callable[[], Coroutine[None, None, R]]) -> R:
        """Commit teams' writes one at a time, and all where there are quotas: two at once would both count
        on the same name, port or room.

        A client that goes away does not end its turn before its write is applied.
        """
        if not self._caller.stacks and not quotas(self._store.view()):
            return await commit()
        async with self._turn:
            return await whole(commit())

    def _checked(self, change: Callable[[Transaction], R]) -> Callable[[Transaction], R]:
        def checked(tx: Transaction) -> R:
            self._fence()
            result = change(scoped(tx, self._caller))
            check_changes(tx, self._caller)
            self._record(tx)
            return result

        return checked

    def _record(self, tx: Transaction) -> None:
        tx.by_user = True
        record_changes(tx, self._caller, self._rng)
        if self._tracer.on:
            self._mark(tx)

    def _mark(self, tx: Transaction) -> None:
        """Let the services that are written say whose trace their new tasks belong to."""
        trace = str(self._trace) if self._trace is not None and self._trace.sampled else ""
        for _, new in list(tx.written()):
            if isinstance(new, Service) and new.trace != trace:
                tx.update(replace(new, trace=trace))
