"""A `Stack` remembers its services' inputs, by which writes from incomplete checkouts are judged."""

from collections.abc import Mapping, Sequence

import msgspec
from msgspec.structs import replace

from cluster.inputs.history import running_with, with_record
from cluster.inputs.unreported import with_unset_kept
from cluster.objects import Service, Stack
from cluster.objects.stacks.inputs import Input, ServiceInputs
from cluster.objects.stacks.stack import Defaults
from cluster.spec import ServiceSpec
from cluster.values.stack_label import DEFAULTS, STACK
from manager.stacks.records import read_stack, write_stack
from manager.store import Transaction, View

Records = dict[str, tuple[ServiceInputs, ...]]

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
    return with_unset_kept(spec, running_with(old.spec, stack.inputs.get(old.spec.name, ())), stack.variables)


def running_inputs(view: View, stack: Stack) -> dict[str, list[Input]]:
    """Return the inputs of a stack's running services by name, without the hashes of their defaults."""
    specs = (each.spec for each in view.of_stack(Service, stack.id))
    running = (running_with(spec, stack.inputs[spec.name]) for spec in specs if spec.name in stack.inputs)
    return {each.spec.name: [replace(had, fallbacks={}) for had in each.inputs or ()] for each in running}


def records_after(before: View, after: View, stack: str, inputs: Mapping[str, Sequence[Input]]) -> Records:
    """Return a stack's records with these inputs of a deployment, which leads from `before` to `after`."""
    old = {each.spec.name: each.spec for each in before.of_stack(Service, stack)}
    records = {name: each for name, each in read_stack(before, stack).inputs.items() if name in old}
    for service in after.of_stack(Service, stack):
        if (name := service.spec.name) in inputs:
            own = tuple(inputs[name])
            records[name] = with_record(records.get(name, ()), own, service.spec, old.get(name))
    # Older records go first. Without any, the rule judges by the running specs.
    while len(msgspec.msgpack.encode(records)) > _RECORD_BYTES:
        depth = max(map(len, records.values())) - 1
        records = {name: each[:depth] for name, each in records.items() if depth}
    return records


def store_inputs(tx: Transaction, stack: str, records: Records | None) -> None:
    """Store the records of a deployment; None if its client has reported no inputs."""
    if records is not None:
        write_stack(tx, replace(read_stack(tx, stack), inputs=records))
