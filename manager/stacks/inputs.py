"""A `Stack` remembers its services' inputs, by which writes from incomplete checkouts are judged."""

from collections.abc import Mapping, Sequence

import msgspec
from msgspec.structs import replace

from cluster.inputs.history import History, Records
from cluster.objects import Service, Stack
from cluster.objects.stacks.inputs import Input
from manager.stacks.records import read_stack, write_stack
from manager.store import Transaction, View

_RECORD_BYTES = 256 << 10
"""A stack's records take at most so much of its object, which must fit into one write."""


def shown_inputs(stack: Stack) -> dict[str, list[Input]]:
    """Return a stack's inputs by service, without any text of their files."""
    return {name: [replace(had, gaps={}) for had in each.inputs] for name, each in stack.inputs.items()}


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
