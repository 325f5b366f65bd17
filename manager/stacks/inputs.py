"""A `Stack` remembers its services' inputs, by which writes from incomplete checkouts are judged."""

from collections.abc import Mapping, Sequence

import msgspec
from msgspec.structs import replace

from cluster.inputs.history import History, Records
from cluster.inputs.unreported import with_unset_kept
from cluster.objects import Service, Stack
from cluster.objects.stacks.inputs import Input, ServiceInputs
from cluster.objects.stacks.stack import Defaults
from cluster.spec import ServiceSpec
from cluster.values.stack_label import DEFAULTS, STACK
from manager.stacks.records import read_stack, write_stack
from manager.store import Transaction, View

_RECORD_BYTES = 256 << 10
"""A stack's records take at most so much of its object, which must fit into one write."""


def keep_unreported(view: View, spec: ServiceSpec, old: Service | None) -> tuple[ServiceSpec, list[str]]:
    """Return a safe stack's spec with the variables that a client without a report lacks, and warnings.

    Only a spec made from a file is completed. An edit of the stored spec, as by `service update`, still has
    the label of the defaults, and means what it says.
    """
    if old is None or DEFAULTS in (spec.labels or {}) or DEFAULTS not in (labels := old.spec.labels or {}):
        return spec, []
    stack = read_stack(view, labels.get(STACK, ""))
    if stack.defaults is not Defaults.SAFE:
        return spec, []
    record = stack.inputs.get(old.spec.name, ServiceInputs())
    return with_unset_kept(spec, old.spec, record.inputs, stack.variables)


def shown_inputs(stack: Stack) -> dict[str, list[Input]]:
    """Return a stack's inputs by service, without the hashes of their defaults."""
    return {name: [replace(had, fallbacks={}) for had in each.inputs] for name, each in stack.inputs.items()}


def records_after(
    history: History, after: View, stack: str, inputs: Mapping[str, Sequence[Input]]
) -> Records:
    """Return a stack's records with these inputs of a deployment, which leads to the state `after`."""
    specs = {each.spec.name: each.spec for each in after.of_stack(Service, stack)}
    records = history.after(inputs, specs)
    in_use = {
        name: replace(record, inputs=tuple(had for had in record.inputs if not had.unused))
        for name, record in records.items()
        if name in specs
    }
    # Without any record, the rule judges by the running specs.
    return next(
        (each for each in (records, in_use) if len(msgspec.msgpack.encode(each)) <= _RECORD_BYTES), {}
    )


def store_inputs(tx: Transaction, stack: str, records: Records | None) -> None:
    """Store the records of a deployment; None if its client has reported no inputs."""
    if records is not None:
        write_stack(tx, replace(read_stack(tx, stack), inputs=records))
