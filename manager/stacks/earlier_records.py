"""Formats 1 to 4 have no `Stack`. This adapter derives one from their records, and writes it back to them.

| part of a `Stack` | earlier record |
|---|---|
| defaults | a label on the services, which admission writes |
| project, environment | the config `STACK_shoal.project` |
| variables | `Variables` |
| expiry | `StackExpiry` |

The other parts have no earlier record, and are stored only once the upgrade is finalized.
"""

import hashlib

from msgspec.structs import replace

from cluster.ids import ID_LENGTH
from cluster.objects import Config, Service, Stack, StackExpiry, StoreObject, Variables
from cluster.objects.stacks.expiry import ScheduledExpiry
from cluster.objects.stacks.project import ProjectIdentity
from cluster.objects.stacks.project_config import config_name, config_spec, environment_in, identity_in
from cluster.objects.stacks.stack import Defaults
from manager.store import Transaction, View
from manager.store.service_keys import safe_key
from manager.store.tables import stack_of

_EXPIRY_FIELDS = ("at", "after", "volumes", "variables", "caller", "generation")


def is_record(obj: StoreObject) -> bool:
    """Return whether an object is one of those that a stored `Stack` replaces."""
    if isinstance(obj, Config):
        return obj.spec.name == config_name(stack_of(obj))
    return isinstance(obj, Variables | StackExpiry)


def stack_names(view: View) -> set[str]:
    """Return the stacks that have services or an earlier record."""
    candidates = (*view.all(Config), *view.all(Variables), *view.all(StackExpiry))
    return {*view.stacks(), *(stack_of(each) for each in candidates if is_record(each))} - {""}


def derive(view: View, name: str) -> Stack:
    """Return the stack that the earlier records describe."""
    config, variables = project_config(view, name), view.get(Variables, name)
    labels = (config.spec.labels or {}) if config else {}
    return Stack(
        id=name,
        defaults=_defaults(view, name),
        project=_with_marks(identity_in(labels), variables.marks if variables else ()),
        environment=environment_in(labels),
        variables=variables.values if variables else {},
        expiry=expiry(view, name),
    )


def project_config(view: View, name: str) -> Config | None:
    """Return a stack's project config. A config of that name which is not the stack's does not count."""
    config = view.by_name(Config, config_name(name))
    return config if config is not None and stack_of(config) == name else None


def expiry(view: View, name: str) -> ScheduledExpiry | None:
    """Return the expiry in a stack's earlier record."""
    if (record := view.get(StackExpiry, name)) is None:
        return None
    return ScheduledExpiry(index=record.version, **{each: getattr(record, each) for each in _EXPIRY_FIELDS})


def _defaults(view: View, name: str) -> Defaults:
    """The last release does not count. If docker's client has taken the labels away since, the services
    run without the safe defaults, and an upgrade must not change that."""
    if not view.has_in_stack(Service, name):
        return Defaults.UNDECIDED
    return Defaults.SAFE if has_safe_label(view, name) else Defaults.PLAIN


def has_safe_label(view: View, name: str) -> bool:
    """Return whether a service of the stack has the label of the safe defaults."""
    return any(view.services_with(safe_key(name)))


def _with_marks(project: ProjectIdentity, of_variables: tuple[str, ...]) -> ProjectIdentity:
    """Add the marks of the checkout that has set the variables, unless it is of another project."""
    if project.marks and set(project.marks).isdisjoint(of_variables):
        return project
    return replace(project, marks=tuple(dict.fromkeys((*project.marks, *of_variables))))


def write_back(tx: Transaction, stack: Stack) -> None:
    """Write the changed parts of a stack to the earlier records."""
    before = derive(tx, stack.id)
    if (stack.project, stack.environment) != (before.project, before.environment):
        _write_project(tx, stack)
    if (stack.variables, stack.project.marks) != (before.variables, before.project.marks):
        _write_variables(tx, stack)
    if stack.expiry != before.expiry:
        _write_expiry(tx, stack)


def _write_project(tx: Transaction, stack: Stack) -> None:
    config = project_config(tx, stack.id)
    spec = config_spec(stack.id, stack.project, stack.environment)
    held_by_variables = ProjectIdentity(marks=stack.project.marks if stack.variables else ())
    if config is not None:
        tx.update(replace(config, spec=replace(config.spec, labels=spec.labels)))
    elif (stack.environment or stack.project != held_by_variables) and not tx.by_name(Config, spec.name):
        unique = hashlib.sha256(f"{spec.name} {tx.index}".encode()).hexdigest()
        tx.create(Config(id=unique[:ID_LENGTH], spec=spec))


def _write_variables(tx: Transaction, stack: Stack) -> None:
    stored = tx.get(Variables, stack.id)
    new = replace(stored or Variables(id=stack.id), values=stack.variables, marks=stack.project.marks)
    put(tx, stored, new if stack.variables else None)


def _write_expiry(tx: Transaction, stack: Stack) -> None:
    stored, new = tx.get(StackExpiry, stack.id), None
    if stack.expiry is not None:
        fields = {each: getattr(stack.expiry, each) for each in _EXPIRY_FIELDS}
        new = replace(stored or StackExpiry(id=stack.id), **fields)
    put(tx, stored, new)


def delete(tx: Transaction, name: str) -> None:
    """Delete a stack's earlier records. A project config that a service mounts has to stay."""
    put(tx, tx.get(Variables, name), None)
    put(tx, tx.get(StackExpiry, name), None)
    config = project_config(tx, name)
    if config is not None and not tx.services_using(config.id):
        tx.delete(Config, config.id)


def put(tx: Transaction, stored: StoreObject | None, new: StoreObject | None) -> None:
    """Create, update or delete an object, so that `new` takes the place of `stored`."""
    if new is None:
        if stored is not None:
            tx.delete(type(stored), stored.id)
    elif stored is None:
        tx.create(new)
    elif new != stored:
        tx.update(new)
