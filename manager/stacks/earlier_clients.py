"""Clients of 0.2.0 and 0.3.0 keep a stack's project in a config. For them, a `Stack` poses as that config.

It is listed only for the two filters that those clients use, so nobody else comes across it.
"""

from collections.abc import Collection

from msgspec.structs import replace

from cluster.api.stacks.checkout import MAX_MARKS
from cluster.objects import Config, Stack
from cluster.objects.formats import STORED_STACKS
from cluster.objects.stacks.project_config import MARKS, config_name, config_spec, environment_in, identity_in
from cluster.spec import ConfigSpec, SecretSpec
from cluster.validation.specs import check_labels
from cluster.values.stack_label import STACK
from manager.stacks.records import read_stack, write_stack
from manager.store import Transaction, View
from manager.store.format import allows


def listed_configs(view: View, names: Collection[str], labels: Collection[str]) -> list[Config]:
    """Return the project configs that a list's filters ask for. The id of each is its name."""
    return [
        Config(
            id=config_name(stack.id),
            version=stack.version,
            created_at=stack.created_at,
            updated_at=stack.updated_at,
            spec=config_spec(stack.id, stack.project, stack.environment),
        )
        for stack in view.all(Stack)
        if stack.project.origin and (MARKS in labels or config_name(stack.id) in names)
    ]


def absorb(tx: Transaction, spec: SecretSpec | ConfigSpec) -> bool:
    """Write a project config to its `Stack`. Return False for anything else, which is stored as it is."""
    labels = spec.labels or {}
    name = labels.get(STACK, "")
    has_its_name = isinstance(spec, ConfigSpec) and spec.name == config_name(name)
    if not (name and has_its_name and MARKS in labels and allows(tx, STORED_STACKS)):
        return False
    check_labels(labels)
    project = identity_in(labels)
    project = replace(project, marks=project.marks[:MAX_MARKS])
    write_stack(tx, replace(read_stack(tx, name), project=project, environment=environment_in(labels)))
    return True
