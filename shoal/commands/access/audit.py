"""`shoal audit` shows the audit log."""

import click

from cluster.template import Record
from shoal.cli.filters import filter_option, filters_of
from shoal.cli.formats import Columns, format_option, show_list
from shoal.cli.forms import Count, one, value
from shoal.cli.session import Session, pass_session
from shoal.client.engine.requests import Json
from shoal.commands.logs import moment

_COLUMNS = Columns.of("Time User Address Action Kind Name Differences", Address="FROM")


@click.command()
@format_option
@filter_option("user=, action=create, kind=service, name=")
@one("--since", "Only changes since this time (2026-01-02T15:04) or age (10m)", value("time", moment))
@one("--until", "Only changes until this time or age", value("time", moment))
@one("-n --tail", "How many entries to show; 0: all", Count(0), default=50, show_default=True)
@pass_session
def audit(
    session: Session, form: str, filters: tuple[str, ...], since: str | None, until: str | None, tail: int
) -> None:
    """Show the audit log: who changed what in the cluster, the latest change last."""
    records = session.engine.get(
        "/shoal/audit", filters=filters_of(filters) or None, since=since, until=until, limit=tail
    )
    show_list(form, _COLUMNS, [_row(each) for each in records], records)


def _row(record: Json) -> Record:
    return Record(
        {**record, "Time": record["Time"][:19] + "Z", "Differences": "; ".join(record["Differences"])}
    )
