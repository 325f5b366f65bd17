"""A stack's variables are set and removed here (`shoal env`). Pure."""

import re
from collections.abc import Collection, Mapping, Sequence

from msgspec.structs import replace

from cluster.api.stacks.marks import is_proven, joined
from cluster.errors import InvalidArgument, NotFound
from cluster.objects import Stack
from manager.stacks.records import read_stack, write_stack
from manager.store import Transaction

MAX_VARIABLES = 1000
MAX_BYTES = 512 << 10
"""A stack's names and values have so many bytes together."""
_NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_.-]{0,254}")
_RESERVED = re.compile(
    r"COMPOSE_(PROJECT_NAME|FILE|PATH_SEPARATOR|ENV_FILES|DISABLE_ENV_FILE)|SHOAL_ENVIRONMENT|HOME"
)
"""These say which files are read, and for which stack."""


def update(
    tx: Transaction, stack: str, given: Mapping[str, str], removed: Collection[str], marks: Sequence[str] = ()
) -> None:
    """Set and remove values. Raises ShoalError, whose message has no value."""
    for name, value in given.items():
        _check(name, value)
    stored = read_stack(tx, stack)
    before = stored.variables
    if missing := sorted(set(removed) - before.keys()):
        raise NotFound(f"stack {stack} has no variable {missing[0][:80]}: nothing was changed")
    values = {name: before[name] for name in before.keys() - set(removed)} | dict(given)
    if len(values) > MAX_VARIABLES or sum(len(f"{k}{v}".encode()) for k, v in values.items()) > MAX_BYTES:
        raise InvalidArgument(
            f"a stack keeps at most {MAX_VARIABLES} variables, of {MAX_BYTES >> 10} KiB together"
        )
    write_stack(tx, _with_values(stored, dict(sorted(values.items())), marks))


def remove(tx: Transaction, stack: str) -> None:
    """Remove all variables of a stack, if it has any."""
    if (stored := read_stack(tx, stack)).variables:
        write_stack(tx, _with_values(stored, {}, ()))


def _with_values(stack: Stack, values: dict[str, str], marks: Sequence[str]) -> Stack:
    """Until a project has deployed a stack, it belongs to the project that has set its values. Afterwards,
    setting a value from another folder must not give that folder the stack."""
    project = stack.project
    if not project.origin:
        if is_proven(marks, project.marks):  # a shallow clone knows fewer marks than a complete one
            marks = joined(marks, project.marks)
        project = replace(project, marks=(tuple(marks) or project.marks) if values else ())
    secret = tuple(name for name in stack.secret_variables if name in values)
    return replace(stack, variables=values, secret_variables=secret, project=project)


def _check(name: str, value: str) -> None:
    if not _NAME.fullmatch(name):
        raise InvalidArgument(
            "a variable's name has at most 255 letters, digits, _ . and -, and begins with a letter or _"
        )
    if _RESERVED.fullmatch(name):
        raise InvalidArgument(
            f"{name} can't be kept in the cluster, as it says which files are read: leave it out"
        )
    if "\0" in value:
        raise InvalidArgument(f"the value of {name} has a NUL character, which no program can get")
