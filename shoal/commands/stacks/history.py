"""`shoal history` shows the revision history: what changed, and the specs at any moment."""

from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from typing import TypedDict

import click

from cluster.errors import InvalidArgument, NotFound
from cluster.template import Record
from shoal.cli.formats import TABLE, Columns, json_option, show_list
from shoal.cli.forms import Count, one, value
from shoal.cli.output import eprint, print_json, print_line
from shoal.cli.session import Session, pass_session
from shoal.commands.logs import moment
from shoal.commands.service_names import resolved

_COLUMNS = Columns.of("Version Time User Action Kind Name Differences")
_ACTIONS = {"create": "is new", "remove": "is gone"}


class Revision(TypedDict, total=False):
    """The routes of the history answer with some of these keys, also for each of their `Changes`."""

    Version: int
    Time: str
    Action: str
    Kind: str
    Name: str
    Differences: list[str]
    Notable: list[str]
    Changes: list["Revision"]
    Services: object


def _point(text: str) -> str:
    """A version's number, or a time as the API takes it."""
    return text if text.isascii() and text.isdigit() else moment(text)


point = value("moment", _point)


def clock_time(revision: Revision) -> str:
    """Return a revision's time in UTC, to the second."""
    return f"{revision['Time'][:19]}Z"


@click.command()
@click.argument("service", required=False)
@one("--stack", "Only what belongs to this stack")
@one("--at", "Show all specifications as they were at this version or time", point)
@one("--diff", "Show what differs between two versions or times", point, nargs=2, metavar="A B")
@one("--since", "List only changes since this time", value("time", moment))
@one("--until", "List only changes until this time", value("time", moment))
@one("-n --tail", "How many entries to show; 0: all", Count(0), default=50, show_default=True)
@json_option
@pass_session
def history(
    session: Session,
    service: str | None,
    stack: str | None,
    at: str | None,
    diff: tuple[str, str] | None,
    since: str | None,
    until: str | None,
    tail: int,
    as_json: bool,
) -> None:
    """Show the revision history of SERVICE, of a stack or of all, the latest last.

    A time is an age (2h, 3d), "yesterday 14:00" or "2026-01-02 15:04" in this machine's time zone, or RFC
    3339 with a zone (2026-01-02T15:04Z).
    """
    if at and diff:
        raise InvalidArgument("--at cannot be used with --diff")
    if service:
        with suppress(NotFound):  # each form has its own answer to that
            service = resolved(session, service, partial(_recorded, session))
    if at:
        answer: Revision = session.engine.get("/shoal/history/state", at=at, service=service, stack=stack)
        eprint(f"version {answer['Version']}, of {clock_time(answer)}")
        print_json(answer["Services"] if service else answer)
        return
    if diff:
        begin, end = diff
        answer = session.engine.get(
            "/shoal/history/changes", **{"from": begin, "to": end, "service": service, "stack": stack}
        )
        if as_json:
            print_json(answer)
        else:
            print_line(*(list(differences(answer["Changes"])) or ["Nothing differs."]))
        return
    revisions: list[Revision] = session.engine.get(
        "/shoal/history", service=service, stack=stack, since=since, until=until, limit=tail
    )
    if not revisions and service and not (since or until):
        raise NotFound(
            f"the history has no revision of service {service}. `shoal history` lists all stored revisions"
        )
    show_list("json" if as_json else TABLE, _COLUMNS, [_row(each) for each in revisions], revisions)
    if stack and not as_json:
        eprint(
            f"`shoal releases --stack {stack}` has one row for each deployment, with its commit and result."
        )


def _recorded(session: Session, service: str) -> str:
    """Return the name of a service. Raises NotFound if no version of it is kept."""
    if not session.engine.get("/shoal/history", service=service, limit=1):
        raise NotFound(service)
    return service


def _row(revision: Revision) -> Record:
    return Record(
        {**revision, "Time": clock_time(revision), "Differences": "; ".join(revision["Differences"])}
    )


def differences(changes: list[Revision]) -> Iterator[str]:
    """Yield one line for each difference in these changes."""
    for change in changes:
        name = f"{change['Kind']} {change['Name']}"
        if change["Action"] in _ACTIONS:
            yield f"{name} {_ACTIONS[change['Action']]}"
        for each in change["Differences"] if change["Action"] == "update" else ():
            yield f"{name}: {each}"
