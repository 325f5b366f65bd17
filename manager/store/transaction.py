"""A transaction is a view that sees its own writes, and turns them into an entry's changes.

The rules that every write obeys live here, and are checked twice by the same code: when a writer writes, to
tell at once, and when the entry is applied, because another manager or controller may have come first.
"""

from collections.abc import Iterator, Mapping, Sequence
from itertools import chain, islice
from typing import TypeVar, cast

from msgspec.structs import replace

from cluster.errors import Conflict, NotFound, OutOfSequence
from cluster.objects import Cluster, ReplicatedVolume, Service, StoreObject, Task
from manager.store.entry import MAX_BYTES, MAX_CHANGES, Action, Change, decode_object, encode_object
from manager.store.events import Event
from manager.store.tables import NAME, Table, name_key, name_of
from manager.store.view import View

T = TypeVar("T", bound=StoreObject)
_CHANGE_OVERHEAD = 32  # an upper bound of a change's msgpack framing, kind and version


class Transaction(View):
    """A transaction reads as a view does, its own writes included. Others see nothing before the commit."""

    __slots__ = ("_base", "_changed", "_latest", "_named", "_size", "_unlisted", "by_user")

    def __init__(self, base: View) -> None:
        super().__init__(base.index, dict(base._tables))
        self._base = base
        self.by_user = False
        # (kind, id) → the new object or None, in the order of first touch
        self._changed: dict[tuple[str, str], tuple[StoreObject | None, Change | None]] = {}
        self._size = 0
        # What was written since a table was last asked for; most writers only ask for single objects.
        self._unlisted: dict[str, dict[str, StoreObject | None]] = {}
        # The ids of the objects that were written with a name, by kind and name key; some may have lost it.
        self._named: dict[tuple[str, str], list[str]] = {}
        # What was written since the last `mark`, with what had been written there before.
        self._latest: list[tuple[tuple[str, str], tuple[StoreObject | None, Change | None] | None]] = []

    @property
    def base(self) -> View:
        """Return the state without this transaction's writes."""
        return self._base

    def mark(self) -> None:
        """Remember this point, for `undo`."""
        self._latest.clear()

    def undo(self) -> None:
        """Take back what was written since the last `mark`."""
        for key, before in reversed(self._latest):
            _, change = self._changed[key]
            self._size += _size(before[1] if before is not None else None) - _size(change)
            if before is None:
                del self._changed[key]
            else:
                self._changed[key] = before
        self._latest.clear()
        self._tables, self._unlisted = dict(self._base._tables), {}
        for (kind, id), (new, _) in self._changed.items():
            self._unlisted.setdefault(kind, {})[id] = new

    def table(self, kind: str) -> Table:
        """Return the table of one kind of object, including this transaction's writes."""
        if written := self._unlisted.pop(kind, None):
            self._put_in(kind, written)
        return self._tables[kind]

    def get(self, cls: type[T], id: str) -> T | None:
        """Return the object with this id, or None."""
        return self._now(cls.kind, id)  # type: ignore[return-value]

    def count(self, cls: type[T]) -> int:
        """Return how many objects of a kind exist. No table is built for that."""
        listed, written = self._tables[cls.kind].objects, self._unlisted.get(cls.kind)
        if not written:
            return len(listed)
        return len(listed) + sum([(new is not None) - (id in listed) for id, new in written.items()])

    def oldest_ids(self, cls: type[T], count: int) -> list[str]:
        """Return the ids of so many objects of a kind, in creation order. No table is built for that."""
        stored = self._base.table(cls.kind).objects
        added = (id for kind, id in self._changed if kind == cls.kind and id not in stored)
        return list(islice((id for id in chain(stored, added) if self._now(cls.kind, id)), count))

    def _now(self, kind: str, id: str) -> StoreObject | None:
        written = self._changed.get((kind, id))
        return self._base._tables[kind].objects.get(id) if written is None else written[0]

    def _put_in(self, kind: str, changes: Mapping[str, StoreObject | None]) -> None:
        tables = cast("dict[str, Table]", self._tables)
        tables[kind] = tables[kind].with_changes(changes)

    def create(self, obj: StoreObject) -> None:
        """Add an object. Raises Conflict when its id or name is taken."""
        self._check_new(obj)
        self._put(obj.kind, obj.id, obj)

    def _check_new(self, obj: StoreObject) -> None:
        if self._now(obj.kind, obj.id) is not None:
            raise Conflict(f"{obj.kind} {obj.id} already exists")
        if (obj.kind, obj.id) in self._changed and obj.id in self._base.table(obj.kind).objects:
            raise Conflict(f"{obj.kind} {obj.id} was deleted in the same transaction")
        if isinstance(obj, Cluster) and self.cluster() is not None:
            raise Conflict("the cluster's settings already exist")
        self._check_name(obj)
        self._check_device(None, obj)

    def update(self, obj: StoreObject) -> None:
        """Replace an object by one made from the version that this transaction sees.

        A task's state never goes back: a write with a lower `status.state` keeps the stored status, and one
        with a lower `desired_state` keeps the stored one. Raises NotFound, OutOfSequence (the object changed
        since it was read), Conflict (its new name is taken).
        """
        self._put(obj.kind, obj.id, self._checked(obj))

    def _checked(self, obj: StoreObject) -> StoreObject:
        stored = self._now(obj.kind, obj.id)
        if stored is None:
            raise NotFound(f"{obj.kind} {obj.id} not found")
        if stored.version != obj.version:
            raise _out_of_sequence(stored, obj.version)
        if isinstance(obj, Task):
            return never_back(cast(Task, stored), obj)
        if name_key(name_of(obj)) != name_key(name_of(stored)):
            self._check_name(obj)
        self._check_device(stored, obj)
        return obj

    def delete(self, cls: type[T], id: str) -> None:
        """Remove an object. Raises NotFound."""
        if self._now(cls.kind, id) is None:
            raise NotFound(f"{cls.kind} {id} not found")
        self._put(cls.kind, id, None)

    def changes(self) -> tuple[Change, ...]:
        """Return this transaction's changes, one per object, in the order of first write."""
        return tuple(change for _, change in self._changed.values() if change is not None)

    @property
    def touched(self) -> int:
        """Return how many objects were written so far."""
        return len(self._changed)

    def written(self, begin: int = 0) -> Iterator[tuple[StoreObject | None, StoreObject | None]]:
        """Yield (before, after) for each changed object, from number `begin` on, with None where the object
        does not exist."""
        for (kind, id), (new, _) in islice(self._changed.items(), begin, None):
            yield self._base.table(kind).objects.get(id), new

    @property
    def size(self) -> int:
        """Return the bytes that the changes take in an entry."""
        return self._size

    @property
    def too_large(self) -> bool:
        """Return whether the changes exceed the bounds of one entry."""
        return len(self._changed) > MAX_CHANGES or self._size > MAX_BYTES

    def is_of(self, view: View) -> bool:
        """Return whether the transaction is based on this state, so that no other write can conflict."""
        return self._base._tables is view._tables

    def commit(self, index: int, at: int) -> tuple[View, tuple[Event, ...]]:
        """Return the base view with this transaction's changes, stamped with their Raft index and the
        proposer's time, and the events. The result equals that of `applied` on the encoded changes."""
        by_kind: dict[str, dict[str, StoreObject | None]] = {}
        events: list[Event] = []
        for (kind, id), (new, change) in self._changed.items():
            old = self._base.table(kind).objects.get(id)
            if new is not None and change is not None:
                new = _stamped(old, new, index, at, change.spec_changed)
            elif old is None:
                continue
            by_kind.setdefault(kind, {})[id] = new
            events.append(Event(old, new, index, at))
        tables = dict(self._base._tables)
        for kind, changed in by_kind.items():
            tables[kind] = tables[kind].with_changes(changed)
        return View(index, tables), tuple(events)

    def _check_name(self, obj: StoreObject) -> None:
        """Refuse a name that is taken, and note that this object may have it."""
        table = self._base.table(obj.kind)
        if NAME not in table.indexes:
            return
        key = name_key(name := name_of(obj))
        written = self._named.setdefault((obj.kind, key), [])
        for id in (*table.ids(NAME, key), *written):
            if id != obj.id and (other := self._now(obj.kind, id)) and name_key(name_of(other)) == key:
                raise Conflict(f"name conflicts with an existing object: {obj.kind} {name} already exists")
        written.append(obj.id)

    def _check_device(self, stored: StoreObject | None, obj: StoreObject) -> None:
        """Have a sync volume choose another device number, if another volume has just taken its own."""
        if isinstance(obj, ReplicatedVolume) and (minor := _minor(obj)) not in (None, _minor(stored)):
            for other in self.all(ReplicatedVolume):
                if _minor(other) == minor:
                    raise OutOfSequence(f"volume {other.id} has the device number {minor}")

    def _put(self, kind: str, id: str, new: StoreObject | None) -> None:
        change = self._change(kind, id, new)
        key = (kind, id)
        before = self._changed.get(key)
        self._latest.append((key, before))
        self._size += _size(change) - (_size(before[1]) if before is not None else 0)
        self._changed[key] = (new, change)
        self._unlisted.setdefault(kind, {})[id] = new

    def _change(self, kind: str, id: str, new: StoreObject | None) -> Change | None:
        old = self._base.table(kind).objects.get(id)
        if new is None:
            return None if old is None else Change(Action.DELETE, kind, id, old.version)
        action, base = (Action.CREATE, 0) if old is None else (Action.UPDATE, old.version)
        spec_changed = _spec_changed(old, new)
        return Change(action, kind, id, base, encode_object(new), spec_changed)


def _minor(obj: StoreObject | None) -> int | None:
    return obj.sync.minor if isinstance(obj, ReplicatedVolume) and obj.sync is not None else None


def _size(change: Change | None) -> int:
    return 0 if change is None else len(change.data) + len(change.id) + _CHANGE_OVERHEAD


def never_back(stored: Task, new: Task) -> Task:
    """Return the new task, but with the stored status or desired state where that would go back."""
    if new.status.state < stored.status.state:
        new = replace(new, status=stored.status)
    if new.desired_state < stored.desired_state:
        new = replace(new, desired_state=stored.desired_state)
    return new


def _spec_changed(old: StoreObject | None, new: StoreObject) -> bool | None:
    """Whether a service's new spec is another, unless its writer set a `spec_version` (a rollback takes back
    the version along with the spec); None for everything else."""
    if not isinstance(new, Service) or not isinstance(old, Service):
        return None
    return new.spec_version == old.spec_version and new.spec != old.spec


def _stamped(
    old: StoreObject | None, new: StoreObject, index: int, at: int, spec_changed: bool | None
) -> StoreObject:
    """The object as stored. A service whose spec changed gets the index as `spec_version` too."""
    created = (index, at) if old is None else (old.created_version, old.created_at)
    new = replace(new, version=index, created_version=created[0], created_at=created[1], updated_at=at)
    if isinstance(new, Service):
        if old is None:
            return replace(new, spec_version=index)
        if _spec_changed(old, new) if spec_changed is None else spec_changed:
            return replace(new, spec_version=index)
    return new


class _Applying(Transaction):
    """Makes the changes that another transaction recorded, stamped as they are stored."""

    __slots__ = ("_at", "_events", "_index")

    def __init__(self, base: View, index: int, at: int) -> None:
        super().__init__(base)
        self._index = index
        self._at = at
        self._events: list[Event] = []

    def apply(self, change: Change) -> None:
        """Raises Conflict, UnknownSchema, or OutOfSequence when the object is not the one that was read."""
        stored = self._base.table(change.kind).objects.get(change.id)
        new: StoreObject | None = None
        if change.action is Action.CREATE:
            new = decode_object(change.kind, change.data)
            self._check_new(new)
        elif stored is None:
            raise OutOfSequence(f"{change.kind} {change.id} was deleted")
        elif stored.version != change.base:
            raise _out_of_sequence(stored, change.base)
        elif change.action is Action.UPDATE:
            new = self._checked(replace(decode_object(change.kind, change.data), version=change.base))
        if new is not None:
            new = _stamped(stored, new, self._index, self._at, change.spec_changed)
        self._changed[change.kind, change.id] = new, change
        self._unlisted.setdefault(change.kind, {})[change.id] = new
        self._events.append(Event(stored, new, self._index, self._at))

    def result(self) -> tuple[View, tuple[Event, ...]]:
        """The state with all changes, and what happened."""
        return View(self._index, {kind: self.table(kind) for kind in self._tables}), tuple(self._events)


def applied(base: View, index: int, at: int, changes: Sequence[Change]) -> tuple[View, tuple[Event, ...]]:
    """Return the view after these changes, at most one per object, and their events in order.

    Raises Conflict, or OutOfSequence when an object was changed or deleted since its writer read it; then
    nothing of the batch has an effect. Deterministic: the result depends on the arguments only.
    """
    applying = _Applying(base, index, at)
    for change in changes:
        applying.apply(change)
    return applying.result()


def _out_of_sequence(stored: StoreObject, version: int) -> OutOfSequence:
    named = f"{stored.kind} {name_of(stored) or stored.id}"
    return OutOfSequence(f"{named} is at version {stored.version}, not {version}")
