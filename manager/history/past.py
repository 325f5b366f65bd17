"""The state at an earlier version is the present one with all later changes undone.

A version is the place of a change in Raft's log. So the order is certain, whatever the managers' clocks said.

Each record of the audit log holds the spec before its change, so nothing is kept of what never changed.
"""

from collections.abc import Iterator
from typing import NamedTuple

from msgspec.structs import replace

from cluster.errors import InvalidArgument, NotFound
from cluster.objects import AuditRecord, Config, Node, StoreObject
from cluster.values.timestamps import rfc3339
from manager.audit.previous_specs import VERSIONED, specified
from manager.audit.records import KEPT, describe_change
from manager.store import View
from manager.store.tables import KINDS, Table, name_of


class Change(NamedTuple):
    """A change has an object at two moments; `old` is None if it was created, `new` if it was removed."""

    old: StoreObject | None
    new: StoreObject | None

    @property
    def object(self) -> StoreObject:
        """Return the new object, or the old one if it was removed."""
        stored = self.new or self.old
        assert stored is not None
        return stored

    @property
    def action(self) -> str:
        """Return the action as the audit log names it."""
        return "create" if self.old is None else "remove" if self.new is None else "update"


def version_at(view: View, at: int) -> int:
    """Return the last version that a manager's clock dated at `at` (ns) or earlier. Raises NotFound."""
    version = max(
        (each.created_version for each in view.all(AuditRecord) if each.created_at <= at), default=0
    )
    if not version:
        raise NotFound(_beginning(view))
    return version


def time_of(view: View, version: int) -> int:
    """Return the time of the latest change up to that version, in ns, or 0 if it is unknown."""
    earlier = (each for each in view.all(AuditRecord) if each.created_version <= version)
    return max(((each.created_version, each.created_at) for each in earlier), default=(0, 0))[1]


def past(view: View, version: int) -> View:
    """Return the users' objects as they were at that version, without tasks and addresses. Raises
    NotFound."""
    if version > view.index:
        raise InvalidArgument(f"there is no version {version} yet: the latest is {view.index}")
    if version < first_version(view):
        raise NotFound(_beginning(view))
    changes: dict[str, dict[str, StoreObject | None]] = {
        kind: {each.id: None for each in view.all(cls) if each.created_version > version}
        for kind, cls in VERSIONED.items()
    }
    contents: dict[str, str | None] = {}
    for record in view.all(AuditRecord):
        if record.created_version <= version or record.object_kind not in VERSIONED:
            continue
        contents[record.object_id] = record.content if record.action == "remove" else None
        changed = changes[record.object_kind]
        if record.object_id not in changed:  # neither came later, nor has an earlier change
            changed[record.object_id] = _before(view, record)
    for id, config in changes[Config.kind].items():
        if isinstance(config, Config):
            present = view.get(Config, id)
            data = present.spec.data if present else contents[id]
            # No user has removed a config that went without a record, so no rollback brings it back.
            changes[Config.kind][id] = (
                None if data is None else replace(config, spec=replace(config.spec, data=data))
            )
    tables = {kind: view.table(kind).with_changes(changed) for kind, changed in changes.items()}
    return View(version, {kind: tables.get(kind) or Table.empty(kind) for kind in KINDS})


def _before(view: View, record: AuditRecord) -> StoreObject | None:
    """The object as it was before the change. A node that went comes back by joining only."""
    kind = VERSIONED[record.object_kind]
    present: StoreObject | None = view.get(kind, record.object_id)
    if record.action == "create" or (kind is Node and present is None):
        return None
    return replace(present or kind(id=record.object_id), spec=specified(record))


def first_version(view: View) -> int:
    """Return the earliest version whose state is known."""
    records = list(view.all(AuditRecord))
    first = view.index
    for record in reversed(records):
        if record.object_kind in VERSIONED and record.action != "create" and not record.before:
            return first  # its specification is not kept
        first = record.created_version - 1
    return first if len(records) < KEPT else first + 1  # others of the oldest write may have gone


def _beginning(view: View) -> str:
    first = first_version(view)
    later = next((each for each in view.all(AuditRecord) if each.created_version > first), None)
    if later is None:
        return "the history is empty: it begins with the next change"
    return (
        f"the history does not go back that far: it begins with the change at {rfc3339(later.created_at)}. "
        f"The state before that is version {first}"
    )


def changes(old: View, new: View) -> Iterator[Change]:
    """Return the differences of two states that users see, by kind and name."""
    for cls in VERSIONED.values():
        before = {name_of(each) or each.id: each for each in old.all(cls)}
        after = {name_of(each) or each.id: each for each in new.all(cls)}
        for name in sorted(before.keys() | after.keys()):
            change = Change(before.get(name), after.get(name))
            if change.old is change.new:
                continue
            if change.action != "update" or any(describe_change(*change)):
                yield change
