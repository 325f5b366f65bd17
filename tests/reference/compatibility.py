"""docs/reference/compatibility.md and checklist.md follow from the tables in tests/compatibility."""

from collections.abc import Iterable
from itertools import groupby

from tests.compare.differences import explanations
from tests.compare.recording import Recording
from tests.compare.script import HERE, stories
from tests.compatibility.checklist import Row, commands, fields, operations, share
from tests.compatibility.routes import node_app, plain, routes_of
from tests.compatibility.support import section

_WORDS = {"works": "works", "differently": "works differently", "not": "no"}


def rendered() -> str:
    """The part of docs/reference/compatibility.md that follows from the checklist."""
    rows = [*operations(), *commands(), *fields()]
    parts = ["## What does not work", _reasons(row for row in rows if row.state == "not")]
    parts += ["## What works differently", _reasons(row for row in rows if row.state == "differently")]
    parts += ["## Fields and options that have no effect or are refused", section()]
    parts += ["## Small differences in answers", _beside_dockerd()]
    parts += ["## In figures", _figures(rows)]
    parts += ["[The checklist](checklist.md) lists every item with the test that verifies it."]
    return "\n\n".join(parts) + "\n"


def checklist() -> str:
    """The tables of docs/reference/checklist.md."""
    parts = [_contents()]
    parts += ["## Requests", _table(operations(), "request")]
    parts += ["## Requests beside those of Swarm mode", _beside()]
    for command, group in groupby(commands(), lambda row: row.within or row.name):
        parts += [f"## {command}", _table(list(group), "flag")]
    parts += ["## Fields of a service", _table(fields(), "field")]
    return "\n\n".join(parts) + "\n"


def _contents() -> str:
    """Links to the commands, a line for each kind."""
    lines = ["| command | sections |", "|---|---|"]
    names = list(dict.fromkeys(row.within or row.name for row in commands()))
    for kind, group in groupby(names, lambda name: " ".join(name.split()[:2])):
        links = (f"[{name.split()[-1]}](#{name.replace(' ', '-')})" for name in group)
        lines.append(f"| `{kind}` | {', '.join(links)} |")
    lines.append("| the API | [requests](#requests), [fields of a service](#fields-of-a-service) |")
    return "\n".join(lines)


def _beside_dockerd() -> str:
    engine = Recording.read(HERE / "dockerd-1.50.json").engine
    count = sum(len(story.requests) for story in stories())
    asked = f"Tests compare how Shoal and dockerd {engine} respond to {count} requests. The differences are:"
    return "\n".join([asked, "", *(f"- {each.why}" for each in explanations())])


def _beside() -> str:
    listed = {f"{method} {plain(path)}" for method, path in (row.name.split() for row in operations())}
    routes = sorted(routes_of(node_app()) - listed, key=lambda route: route.split()[::-1])
    return "\n".join(f"- `{route.replace('{}', '{id}')}`" for route in routes)


def _figures(rows: list[Row]) -> str:
    lines = ["| what | in all | works | works differently | no |", "|---|---:|---:|---:|---:|"]
    kinds = {"operation": "operations", "subcommand": "subcommands", "flag": "flags", "field": "fields"}
    for kind, title in [*kinds.items(), ("", "**all**")]:
        some = [row for row in rows if kind in ("", row.kind)]
        counts = [sum(row.state == state for row in some) for state in ("works", "differently", "not")]
        lines.append(f"| {title} | {len(some)} | {' | '.join(map(str, counts))} |")
    works = share(rows, "works", "differently")
    return "\n".join(lines) + f"\n\n{works:.1f}% of these items work, including those that work differently."


def _reasons(rows: Iterable[Row]) -> str:
    """A line for each reason, with the flags of a command behind its name."""
    by_reason: dict[str, dict[str, list[str]]] = {}
    for row in rows:
        within = row.within if row.kind == "flag" else ""
        by_reason.setdefault(row.why, {}).setdefault(within, []).append(f"`{row.name}`")
    lines = ["| what | how and why |", "|---|---|"]
    for why, groups in by_reason.items():
        names = (
            f"`{within}` {', '.join(some)}" if within else ", ".join(some) for within, some in groups.items()
        )
        lines.append(f"| {'; '.join(names)} | {why} |")
    return "\n".join(lines)


def _table(rows: list[Row], title: str) -> str:
    lines = [f"| {title} | state | test |", "|---|---|---|"]
    for row in rows:
        name = "the command" if row.kind == "subcommand" else f"`{row.name}`"
        test = f"`{row.test.removeprefix('tests/')}`" if row.test else ""
        lines.append(f"| {name} | {_WORDS[row.state]} | {test} |")
    return "\n".join(lines)
