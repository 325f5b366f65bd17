"""Every reader and writer of a stored `Stack` goes through these functions."""

from cluster.objects import Stack
from cluster.objects.formats import STORED_STACKS
from manager.store import Transaction, View
from manager.store.format import allows


def read_stack(view: View, name: str) -> Stack:
    """Return what the cluster remembers of a stack; an empty `Stack` if it remembers nothing."""
    return view.get(Stack, name) or Stack(id=name)


def write_stack(tx: Transaction, stack: Stack) -> None:
    """Store a changed result of `read_stack`. An unchanged one causes no write."""
    if stack == read_stack(tx, stack.id) or not allows(tx, STORED_STACKS):
        return
    if tx.get(Stack, stack.id) is None:
        tx.create(stack)
    else:
        tx.update(stack)
