"""A kept value that has fed a secret is marked in the stack that keeps it, for as long as it does. Pure."""

from collections.abc import Collection, Sequence

from msgspec.structs import replace

from cluster.api.stacks.inputs import InputReport
from cluster.api.stacks.marks import is_proven
from cluster.objects import Stack
from cluster.rbac import Caller
from manager.stacks.records import read_stack, write_stack
from manager.store import Transaction, View


def secret_names(view: View, stack: str, report: InputReport) -> set[str]:
    """Return the names of the kept values, own or inherited, that no env file may give to a service."""
    holders = (read_stack(view, name) for name in (stack, report.inherits_from))
    return set(report.secret_variables).union(*(each.secret_variables for each in holders))


def unmarked(
    view: View, stack: str, report: InputReport, project_marks: Sequence[str], caller: Caller
) -> dict[str, set[str]]:
    """Return, by stack, the kept values that a deployment shows to be secret.

    The project's other environments count too: the secret may be retired before they are first deployed.
    """
    found = {}
    for other in view.all(Stack) if report.secret_variables else ():
        names = (other.variables.keys() & report.secret_variables).difference(other.secret_variables)
        is_read = other.id in (stack, report.inherits_from)
        if names and caller.may_use(other.id) and (is_read or is_proven(project_marks, other.project.marks)):
            found[other.id] = names
    return found


def mark_secret(tx: Transaction, stack: str, names: Collection[str]) -> None:
    """Mark those of these values that a stack still keeps."""
    stored = read_stack(tx, stack)
    marked = (stored.variables.keys() & names).union(stored.secret_variables)
    write_stack(tx, replace(stored, secret_variables=tuple(sorted(marked))))
