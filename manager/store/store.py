"""The replicated store provides views, watches and transactions, and is Raft's state machine."""

import asyncio
import logging
import weakref
from collections import OrderedDict
from collections.abc import Callable, Generator, Iterator, Sequence
from typing import Protocol, TypeVar

from cluster import errors
from cluster.errors import InvalidArgument, OutOfSequence, ShoalError, Unavailable
from cluster.ids import new_id
from cluster.objects import Cluster, Config, Node, Secret, Service, StoreObject, Volume
from cluster.seams import MILLISECOND, Clock, Random, system_random
from cluster.system.turns import Turns
from manager.gc_tuning import no_collections
from manager.store import snapshot
from manager.store.bursts import Bursts
from manager.store.entry import MAX_BYTES, MAX_CHANGES, SCHEMA, Entry, UnknownSchema, decode, encode
from manager.store.events import QUEUE_BOUND, Event, Ignores, Wanted, Watch
from manager.store.snapshot import Outcome
from manager.store.transaction import Transaction, applied
from manager.store.view import View

log = logging.getLogger("shoal.store")

R = TypeVar("R")
MANY, FEW = 200, 50
"""An entry of a batch holds at most MANY objects, as it blocks each manager for some milliseconds. The limit
is FEW while single writes occur, such as those of a client that waits for its answer."""
SINGLE_WRITES = 250 * MILLISECOND
"""After a single write, more are expected for this long."""
ATTEMPTS = 10  # of a write that others keep overtaking
OUTCOMES_KEPT = 4096  # proposals remembered, to apply a retried one once
_Edited = Cluster | Config | Node | Secret | Service | Volume
"""Clients read the specs of these objects and write them back."""
_REFUSALS = {cls.__name__: cls for cls in (errors.Conflict, errors.NotFound, errors.InvalidArgument)}


class ChangeTooLarge(InvalidArgument):
    """A transaction does not fit in one write; nothing of it is applied."""


class Proposer(Protocol):
    """This is the store's only interface to Raft."""

    async def propose(self, entry: bytes) -> object:
        """Replicate the entry and return what `Store.apply` returned for it on this manager.

        Raises Unavailable when it was certainly not or only maybe applied.
        """


class Store:
    """The store holds the cluster's state on one manager. Use it from one asyncio loop."""

    def __init__(self, clock: Clock, random: Random | None = None) -> None:
        self._clock = clock
        self._random = random or system_random()
        self._proposer: Proposer | None = None
        self._view = View.empty()
        self._outcomes: OrderedDict[str, Outcome] = OrderedDict()
        self._proposed: dict[str, Transaction] = {}
        """These local transactions are in flight, by request, and need not be decoded again."""
        self._unedited_since: dict[tuple[str, str], int] = {}
        """Since this version, only managers have written the object (kind, id), and left its spec alone."""
        self._watches: weakref.WeakValueDictionary[int, Watch] = weakref.WeakValueDictionary()
        self._watches_made = 0
        self._batches = asyncio.Lock()
        """This lock keeps one batch entry in flight, so that a single write waits for that one only."""
        self._single_until = 0
        self.claims = asyncio.Lock()
        """Writes that count on a free name, port or quota take this lock."""
        self.turns = Turns()
        """Long computations on this store's loop take turns here."""
        self.bursts = Bursts(self._release)
        self.checkers: dict[str, Callable[[Transaction, str], None]] = {}
        """A kind's checker gets the id of each object that is about to be committed, and may add writes."""

    def bind(self, proposer: Proposer) -> None:
        """Set the proposer to which writes go."""
        self._proposer = proposer

    # --- reading --------------------------------------------------------------------------------------

    def view(self) -> View:
        """Return the state as applied here so far."""
        return self._view

    def watch(
        self,
        *classes: type[StoreObject],
        bound: int = QUEUE_BOUND,
        wanted: Wanted | None = None,
        ignores: Ignores | None = None,
    ) -> tuple[View, Watch]:
        """Return the state, and a watch of every later commit that touches these kinds of objects (none
        named: all), filtered by `ignores` and `wanted`."""
        watch = Watch(classes, bound, wanted, self.bursts.held, ignores)
        self._watches_made += 1
        self._watches[self._watches_made] = watch
        return self._view, watch

    def check_version(self, obj: StoreObject, version: int) -> None:
        """Raise OutOfSequence if a user wrote the object, or its spec changed, since a client read `version`.

        Of the time before this manager's last snapshot was loaded, any write counts.
        """
        if not self._unedited_since.get((obj.kind, obj.id), obj.version) <= version <= obj.version:
            raise OutOfSequence()

    # --- writing --------------------------------------------------------------------------------------

    async def update(self, change: Callable[[Transaction], R]) -> R:
        """Run `change` on a transaction and commit what it wrote as one entry; its result is returned.

        When this returns, `view()` has the write. Raises what `change` raises, OutOfSequence when another
        write came first (see `update_retrying`), Conflict for a taken name, InvalidArgument beyond 200
        changes or 1.5 MiB, Unavailable without a leader or quorum.
        """
        transaction = Transaction(self._view)
        result = change(transaction)
        if transaction.touched:
            self._single_until = self._clock.monotonic() + SINGLE_WRITES
            if transaction.by_user:
                self.bursts.note_write()
            with self.turns.held():
                await self._propose(transaction)
        return result

    async def update_retrying(self, change: Callable[[Transaction], R], attempts: int = ATTEMPTS) -> R:
        """Run `update`, and retry `change` on a fresh transaction when another write came first."""
        for _ in range(attempts - 1):
            try:
                return await self.update(change)
            except OutOfSequence as error:
                log.debug("retrying a write", extra={"reason": str(error)})
        return await self.update(change)

    async def batch(self, changes: Sequence[Callable[[Transaction], None]]) -> None:
        """Commit many changes that need not be atomic together, as many in one entry as fit.

        Each callable sees what those before it wrote. It may be run more than once (when the entry is full
        or another write came first), so it reads what it changes from its transaction. Raises as `update`;
        entries committed before the failing one stay.
        """
        start = 0
        while start < len(changes):
            for attempt in range(ATTEMPTS):
                try:
                    async with self._batches:
                        await self.turns.take()
                        transaction, following = self._filled(changes, start)
                        await self._propose(transaction)
                    break
                except OutOfSequence as error:
                    if attempt == ATTEMPTS - 1:
                        raise
                    log.debug("retrying a batch", extra={"reason": str(error)})
            start = following

    def in_flight(self, entry: bytes) -> Transaction:
        """Return the transaction of an entry that this store is proposing."""
        return self._proposed[decode(entry).request]

    def _filled(
        self, changes: Sequence[Callable[[Transaction], None]], start: int
    ) -> tuple[Transaction, int]:
        """A transaction with as many of `changes` from `start` as fit, and where to go on."""
        transaction = Transaction(self._view)
        limit = FEW if self._clock.monotonic() < self._single_until else MANY
        for position in range(start, len(changes)):
            transaction.mark()
            changes[position](transaction)
            if (transaction.too_large or transaction.touched > limit) and position > start:
                transaction.undo()
                return transaction, position
        return transaction, len(changes)

    async def _propose(self, transaction: Transaction) -> None:
        changes = transaction.changes()
        if not changes:
            return
        if transaction.too_large:
            raise ChangeTooLarge(
                f"the change is too large: {len(changes)} objects, {transaction.size} bytes; "
                f"at most {MAX_CHANGES} objects and {MAX_BYTES} bytes fit in one write"
            )
        if self._proposer is None:
            raise Unavailable("this manager has not joined its peers yet; try again")
        for change in changes:
            if change.kind in self.checkers:
                self.checkers[change.kind](transaction, change.id)
                changes = transaction.changes()
        entry = Entry(SCHEMA, self._clock.now(), new_id(self._random), changes, {}, not transaction.by_user)
        self._proposed[entry.request] = transaction
        try:
            outcome = await self._proposer.propose(encode(entry))
        finally:
            del self._proposed[entry.request]
        if not isinstance(outcome, Outcome):
            raise TypeError(f"the proposer answered {outcome!r}, not the store's outcome")
        if outcome.refused:
            raise _refusal(outcome)

    # --- the state machine ----------------------------------------------------------------------------

    def apply(self, index: int, entry: bytes) -> Outcome:
        """Apply a committed entry; deterministic. A refused one changes nothing and says so in its outcome;
        one that was applied before (same request) has its first outcome again. Raises UnknownSchema,
        msgspec.DecodeError or ValueError on an entry that can't be read: the manager must stop, not skip it.
        """
        decoded = decode(entry)
        known = self._outcomes.get(decoded.request)
        if known is not None:
            self._view = self._view.at(index)
            return known
        events: tuple[Event, ...] = ()
        try:
            written = self._proposed.get(decoded.request)
            if written is not None and written.is_of(self._view):
                self._view, events = written.commit(index, decoded.at)
            else:
                self._view, events = applied(self._view, index, decoded.at, decoded.changes)
            outcome = Outcome(index)
        except UnknownSchema:
            raise
        except ShoalError as error:
            self._view = self._view.at(index)
            outcome = Outcome(index, type(error).__name__, str(error))
        self._outcomes[decoded.request] = outcome
        if len(self._outcomes) > OUTCOMES_KEPT:
            self._outcomes.popitem(last=False)
        if events:
            self._note_edits(events, by_managers=decoded.by_managers)
            self._publish(events, by_user=not decoded.by_managers)
        return outcome

    def _publish(self, events: tuple[Event, ...], *, by_user: bool) -> None:
        kinds = {type(event.object) for event in events}
        if self.bursts.holds(kinds, by_user=by_user):
            self.bursts.held.events += events
            self.bursts.held.kinds |= kinds
            return
        self._release()
        for reference in self._watches.valuerefs():
            if (watch := reference()) is not None:
                watch.publish(events, kinds)

    def _release(self) -> None:
        if (held := self.bursts.held).events:
            for watch in list(self._watches.values()):
                watch.release()
            held.events, held.kinds = [], set()

    def _note_edits(self, events: Sequence[Event], *, by_managers: bool) -> None:
        for event in events:
            if isinstance(old := event.old, _Edited):
                if by_managers and isinstance(event.new, _Edited) and event.new.spec == old.spec:
                    self._unedited_since.setdefault((old.kind, old.id), old.version)
                else:
                    self._unedited_since.pop((old.kind, old.id), None)

    def snapshot(self) -> Iterator[bytes]:
        """Return the current state in chunks. Taking it is O(1); another thread may consume the chunks."""
        return snapshot.write(self._view, list(self._outcomes.items()))

    def restore(self, index: int, chunks: Iterator[bytes]) -> None:
        """Replace the state by a snapshot's. Watches lag. Raises DamagedSnapshot or UnknownSchema, and then
        the state is what it was."""
        for _ in self.restoring(index, chunks):
            pass

    def restoring(self, index: int, chunks: Iterator[bytes]) -> Generator[None, None, None]:
        """Restore a snapshot in steps of about a millisecond, so that the loop can run in between."""
        with no_collections():
            restored = yield from snapshot.reading(index, chunks)
        self._view, self._unedited_since = restored.view, {}
        self._outcomes = OrderedDict(restored.outcomes)
        for watch in list(self._watches.values()):
            watch.lag()


def _refusal(outcome: Outcome) -> ShoalError:
    if outcome.refused == OutOfSequence.__name__:
        error = OutOfSequence()
        error.args = (outcome.message,)
        return error
    return _REFUSALS.get(outcome.refused, ShoalError)(outcome.message)
