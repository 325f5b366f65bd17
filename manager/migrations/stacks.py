"""Formats 1 to 4 have no `Stack`, and later ones can still hold the records that it replaces.

| part of a `Stack` | earlier record |
|---|---|
| defaults | a label on the services |
| project, environment | the labels of the config `STACK_shoal.project` |
| variables | `Variables` |
| expiry | `StackExpiry` |
"""

import re
from collections.abc import Mapping

from msgspec.structs import replace

from cluster.api.stacks import marks
from cluster.objects import Config, Service, Stack, StackExpiry, Variables
from cluster.objects.stacks.expiry import ScheduledExpiry
from cluster.objects.stacks.project import ProjectIdentity
from cluster.objects.stacks.stack import Defaults
from manager.migrations.step import Step, each
from manager.stacks.defaults import has_defaults
from manager.stacks.records import read_stack, write_stack
from manager.store import Transaction, View
from manager.store.tables import stack_of

PROJECT_CONFIG = "{}_shoal.project"
_EXPIRY_FIELDS = ("at", "after", "volumes", "variables", "caller", "generation")
_ORIGIN_WITH_QUERY = re.compile(r"the repository ([^?#]*?)(?:\.git)?/*[?#][^/]*(.*)")


def _stack_names(view: View) -> list[str]:
    records = (*view.all(Config), *view.all(Variables), *view.all(StackExpiry))
    return sorted({*view.stacks(), *map(stack_of, records)} - {""})


def _store_stack(tx: Transaction, name: str) -> None:
    """Move a stack's records into its `Stack`. One with only plain services needs no object."""
    variables, expiry = tx.get(Variables, name), tx.get(StackExpiry, name)
    config = tx.by_name(Config, PROJECT_CONFIG.format(name))
    before = stack = read_stack(tx, name)
    if tx.get(Stack, name) is None:
        # The last release does not count: docker's client may have taken the labels away since.
        if any(has_defaults(service.spec) for service in tx.of_stack(Service, name)):
            stack = replace(stack, defaults=Defaults.SAFE)
        if config is not None and stack_of(config) == name:
            stack = _with_project(stack, config.spec.labels or {})
            if not tx.services_using(config.id):
                tx.delete(Config, config.id)
        if variables is not None:
            stack = replace(stack, project=_with_marks(stack.project, variables.marks))
    if variables is not None:
        stack = replace(stack, variables=dict(sorted((stack.variables | variables.values).items())))
        tx.delete(Variables, name)
    if expiry is not None:
        fields = {field: getattr(expiry, field) for field in _EXPIRY_FIELDS}
        stack = replace(stack, expiry=ScheduledExpiry(index=expiry.version, **fields))
        tx.delete(StackExpiry, name)
    if stack != before:
        write_stack(tx, stack)


def _with_project(stack: Stack, labels: Mapping[str, str]) -> Stack:
    left = labels.get("project.left")  # a removed stack has left data: its services, as NAME=IMAGE
    pairs = (pair.partition("=") for pair in (left or "").split())
    project = ProjectIdentity(
        marks=tuple(labels.get("project.marks", "").split()),
        origin=labels.get("project.origin", ""),
        removed_services=None if left is None else {name: image for name, _, image in pairs},
    )
    return replace(stack, project=project, environment=labels.get("project.environment", ""))


def _with_marks(project: ProjectIdentity, of_variables: tuple[str, ...]) -> ProjectIdentity:
    """Add the marks of the checkout that has set the variables, unless it is of another project."""
    if project.marks and set(project.marks).isdisjoint(of_variables):
        return project
    return replace(project, marks=tuple(dict.fromkeys((*project.marks, *of_variables))))


def _without_token(_: View, stack: Stack) -> Stack:
    """Format 3 stored a remote's query or fragment, which may be a token, in the origin and in its mark."""
    if not (match := _ORIGIN_WITH_QUERY.fullmatch(stack.project.origin)):
        return stack
    repository = match[1] + match[2]
    known = tuple(dict.fromkeys((*stack.project.marks, marks.mark(marks.REMOTE, repository))))
    return replace(stack, project=replace(stack.project, marks=known, origin=f"the repository {repository}"))


STEPS = (Step(_stack_names, _store_stack), each(Stack, _without_token))
