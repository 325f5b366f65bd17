"""A `Stack` remembers its services' inputs, by which writes from incomplete checkouts are judged."""

from collections.abc import Mapping, Sequence

import msgspec
from msgspec.structs import replace

from cluster.inputs.dropping import path_in_checkout
from cluster.inputs.history import History, Records, is_untracked
from cluster.inputs.rule import without_bytecode
from cluster.inputs.specs import container_of, environment_of, with_container
from cluster.objects import Config, Secret, Service, Stack
from cluster.objects.stacks.inputs import Input, InputKind
from cluster.spec import ServiceSpec
from cluster.values.stack_label import STACK
from manager.stacks.records import read_stack, write_stack
from manager.store import Transaction, View

_RECORD_BYTES = 256 << 10
"""A stack's records take at most so much of its object, which must fit into one write."""


def shown_inputs(stack: Stack) -> dict[str, list[Input]]:
    """Return a stack's inputs by service, without any text of their files."""
    return {name: [replace(had, gaps={}) for had in each.inputs] for name, each in stack.inputs.items()}


def untracked_inputs(stack: Stack) -> list[str]:
    """Return the names of the inputs that neither Git nor the kept values have: they may exist only here."""
    inputs = (had for record in stack.inputs.values() for had in record.inputs)
    return sorted({name for had in inputs if had.kind is not InputKind.BUILD for name in _untracked_in(had)})


def _untracked_in(had: Input) -> list[str]:
    if had.kind is InputKind.CONTENT and not had.feeds:  # no source is recorded, so it may be any
        return [had.name]
    keys = [
        key
        for key, sources in had.feeds.items()
        if key not in had.deleted
        and (any(map(is_untracked, sources)) if sources else had.kind is not InputKind.VARIABLE)
    ]
    if had.kind is InputKind.BIND:
        return [path_in_checkout(had, key) for key in without_bytecode(had, keys)]
    return [had.name or key for key in keys]


def has_object(view: View, stack: str, target: str) -> bool:
    """Return whether a stack has `secret:NAME` or `config:NAME`."""
    stored = payload_named(view, target)
    return stored is not None and (stored.spec.labels or {}).get(STACK) == stack


def payload_named(view: View, target: str) -> Secret | Config | None:
    """Return the object that `secret:NAME` or `config:NAME` means."""
    kind, _, name = target.partition(":")
    return view.by_name(Secret, name) if kind == "secret" else view.by_name(Config, name)


def outline(spec: ServiceSpec) -> ServiceSpec:
    """Return what a client needs of a removed service to load its project: files, mounts and names."""
    container = container_of(spec)
    return with_container(
        ServiceSpec(name=spec.name),
        env=list(environment_of(spec)),
        mounts=[replace(each, volume_options=None) for each in spec.task_template.mounts],
        secrets=container.secrets,
        configs=container.configs,
    )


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
        write_stack(tx, replace(read_stack(tx, stack), inputs=records, keeps_inputs=False))
