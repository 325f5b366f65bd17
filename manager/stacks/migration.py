"""Once an upgrade is finalized, the leader moves each stack's earlier records into its `Stack`. Pure.

Each stack moves in one write, and reads the same before and after. So the migration may take many Raft
entries, and the next leader simply goes on with the stacks that are left.
"""

from msgspec.structs import replace

from cluster.objects import Stack, StackExpiry, Variables
from cluster.objects.formats import STORED_STACKS
from cluster.objects.stacks.stack import Defaults
from manager.stacks import earlier_records
from manager.stacks.records import read_stack, write_stack
from manager.store import Transaction, View
from manager.store.format import allows


def is_due(view: View, name: str) -> bool:
    """Return whether a stack has something to migrate. One with only plain services needs no object."""
    if not allows(view, STORED_STACKS):
        return False
    if view.get(Variables, name) or view.get(StackExpiry, name):
        return True
    if view.get(Stack, name) is not None:
        return False
    return read_stack(view, name) not in (Stack(id=name), Stack(id=name, defaults=Defaults.PLAIN))


def migrate(tx: Transaction, name: str) -> None:
    """Store a stack, and delete its earlier records. It is safe to repeat."""
    if not is_due(tx, name):
        return
    # A write that began before the upgrade was finalized may have made a record beside the stored stack.
    stack, earlier = read_stack(tx, name), earlier_records.derive(tx, name)
    variables = dict(sorted((stack.variables | earlier.variables).items()))
    write_stack(tx, replace(stack, variables=variables, expiry=earlier.expiry or stack.expiry))
    earlier_records.delete(tx, name)
