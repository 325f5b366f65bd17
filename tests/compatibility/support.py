"""The support tables as a whole, and as a section of docs/reference/compatibility.md."""

from collections.abc import Iterator

from cluster.api.fields import Fields
from cluster.api.operations import OPERATIONS
from cluster.api.support import Table, Verdict
from cluster.validation.mounts import TMPFS_OPTIONS
from cluster.volumes.local_options import LOCAL_OPTIONS
from worker.containers.security import SECURITY_OPTIONS

_INTRODUCTION = """\
Shoal supports every field and parameter of the Engine API that is not listed here.
Zero values are always accepted. Warnings appear in the response's `Warnings` field if there is one, in the
`Shoal-Warning` header, and once in shoald's log.

Shoal warns about an unknown field or parameter, and about a field that does not exist in the request's API
version. It refuses an unknown field or parameter if the table says so, or if the name suggests a security
setting (`Seccomp…`, `ReadOnly…`, `Capabilities`)."""


def within(fields: Fields) -> Iterator[Fields]:
    """An object's table, and those of all objects in it."""
    yield fields
    for inner in fields.inner.values():
        yield from within(inner)


def _tables() -> Iterator[tuple[str, Table]]:
    for route, operation in OPERATIONS.items():
        yield f"`{route.replace('{}', '{id}')}`", operation.query
        for fields in within(operation.body) if operation.body else ():
            yield fields.table.what, fields.table
    for table in (SECURITY_OPTIONS, TMPFS_OPTIONS, LOCAL_OPTIONS):
        yield table.what, table


def section() -> str:
    """A row for each reason, with the names that it holds for and where they stand."""
    rows: dict[tuple[Verdict, str], dict[str, dict[str, None]]] = {}
    for place, table in _tables():
        entries = {f"`{name}`": support for name, support in table.entries.items()}
        if table.unknown.verdict is Verdict.REFUSED:
            entries["any other"] = table.unknown
        for name, support in entries.items():
            rows.setdefault((support.verdict, support.reason), {}).setdefault(place, {})[name] = None
    lines = [_INTRODUCTION, "", "| what | where | is | why |", "|---|---|---|---|"]
    for wanted in (Verdict.REFUSED, Verdict.WARNED, Verdict.NO_EFFECT):
        for (verdict, reason), places in rows.items():
            by_names: dict[str, list[str]] = {}
            for place, names in places.items() if verdict is wanted else ():
                by_names.setdefault(", ".join(names), []).append(place)
            lines += [
                f"| {n} | {', '.join(where)} | {verdict.value} | {reason} |" for n, where in by_names.items()
            ]
    return "\n".join(lines)
