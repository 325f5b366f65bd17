"""Of a `Stack`, the audit log records maintenance and changed variables' names. Releases record the rest."""

from cluster.objects import Stack, StoreObject, Variables
from manager.stacks.records import read_stack
from manager.store import Transaction, View


def as_audited(
    tx: Transaction, old: StoreObject | None, new: StoreObject | None
) -> tuple[StoreObject | None, StoreObject | None]:
    """Return a change as the audit log shows it."""
    obj = new or old
    if isinstance(obj, Stack):
        return _variables(tx.base, obj.id), _variables(tx, obj.id)
    return old, new


def maintenance_change(old: StoreObject | None, new: StoreObject | None) -> str:
    """Describe how a stack's maintenance was switched; "" if it was not."""
    before, after = (each.maintenance if isinstance(each, Stack) else None for each in (old, new))
    if before == after:
        return ""
    return "maintenance on" + (after.message and f": {after.message!r}") if after else "maintenance off"


def _variables(view: View, stack: str) -> Variables | None:
    values = read_stack(view, stack).variables
    return Variables(id=stack, values=values) if values else None
