"""Every reader and writer of a stored `Stack` goes through these functions."""

from cluster.objects import Service, Stack
from cluster.objects.stacks.expiry import ScheduledExpiry
from cluster.objects.stacks.stack import Defaults
from manager.store import Transaction, View


def read_stack(view: View, name: str) -> Stack:
    """Return what the cluster remembers of a stack. One with only plain services needs no object."""
    if name and (stored := view.get(Stack, name)):
        return stored
    return (
        Stack(id=name, defaults=Defaults.PLAIN)
        if name and view.has_in_stack(Service, name)
        else Stack(id=name)
    )


def all_stacks(view: View) -> list[Stack]:
    """Return the stacks that have services, or of which the cluster remembers anything, sorted by name."""
    return [read_stack(view, name) for name in sorted({*view.stacks(), *view.by_id(Stack)} - {""})]


def is_safe(view: View, name: str) -> bool:
    """Return whether a stack has the safe defaults."""
    stored = view.get(Stack, name)
    return stored is not None and stored.defaults is Defaults.SAFE


def read_expiry(view: View, name: str) -> ScheduledExpiry | None:
    """Return a stack's expiry."""
    stored = view.get(Stack, name)
    return stored.expiry if stored else None


def all_expiries(view: View) -> dict[str, ScheduledExpiry]:
    """Return the expiries by stack, sorted by name."""
    return {name: expiry for name in sorted(view.by_id(Stack)) if (expiry := read_expiry(view, name))}


def write_stack(tx: Transaction, stack: Stack) -> None:
    """Store a changed result of `read_stack`. What is stored already causes no write."""
    stored = tx.get(Stack, stack.id)
    if stack == emptied(stack):
        if stored is not None:
            tx.delete(Stack, stack.id)
    elif stored is None:
        tx.create(stack)
    elif stack != stored:
        tx.update(stack)


def emptied(stack: Stack) -> Stack:
    """Return the same version of a stack with nothing to remember. Writing that deletes the object."""
    return Stack(
        id=stack.id,
        version=stack.version,
        created_version=stack.created_version,
        created_at=stack.created_at,
        updated_at=stack.updated_at,
    )
