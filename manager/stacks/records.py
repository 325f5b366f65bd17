"""Every reader and writer of a stored `Stack` goes through these functions, in every format."""

from cluster.objects import Stack, StackExpiry
from cluster.objects.formats import STORED_STACKS
from cluster.objects.stacks.expiry import ScheduledExpiry
from cluster.objects.stacks.stack import Defaults
from manager.stacks import earlier_records
from manager.store import Transaction, View
from manager.store.format import allows

KINDS_WITH_EXPIRY = (Stack, StackExpiry)
"""A controller that follows expiries watches these kinds."""


def read_stack(view: View, name: str) -> Stack:
    """Return what the cluster remembers of a stack; an empty `Stack` if it remembers nothing."""
    if not name:
        return Stack(id=name)
    return view.get(Stack, name) or earlier_records.derive(view, name)


def all_stacks(view: View) -> list[Stack]:
    """Return the stacks that have services, or of which the cluster remembers anything, sorted by name."""
    names = earlier_records.stack_names(view).union(view.by_id(Stack))
    return [read_stack(view, name) for name in sorted(names)]


def is_safe(view: View, name: str) -> bool:
    """Return whether a stack has the safe defaults. This is cheap enough to ask for every write."""
    if not name:
        return False
    stored = view.get(Stack, name)
    return stored.defaults is Defaults.SAFE if stored else earlier_records.has_safe_label(view, name)


def read_expiry(view: View, name: str) -> ScheduledExpiry | None:
    """Return only a stack's expiry. This is cheap enough to ask for every event."""
    stored = view.get(Stack, name)
    return stored.expiry if stored else earlier_records.expiry(view, name)


def all_expiries(view: View) -> dict[str, ScheduledExpiry]:
    """Return the expiries by stack, sorted by name."""
    names = sorted({*view.by_id(Stack), *view.by_id(StackExpiry)})
    return {name: expiry for name in names if (expiry := read_expiry(view, name))}


def write_stack(tx: Transaction, stack: Stack) -> None:
    """Store a changed result of `read_stack`. What is stored already causes no write.

    The first write after the upgrade was finalized also deletes the stack's earlier records.
    """
    if not allows(tx, STORED_STACKS):
        earlier_records.write_back(tx, stack)
        return
    stored = tx.get(Stack, stack.id)
    if stored is None:
        earlier_records.delete(tx, stack.id)
    earlier_records.put(tx, stored, None if stack == emptied(stack) else stack)


def emptied(stack: Stack) -> Stack:
    """Return the same version of a stack with nothing to remember. Writing that deletes the object."""
    return Stack(
        id=stack.id,
        version=stack.version,
        created_version=stack.created_version,
        created_at=stack.created_at,
        updated_at=stack.updated_at,
    )
