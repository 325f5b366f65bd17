"""`shoal certificate …` lists the certificates of the HTTP ingress, and has failed ones tried again."""

import click

from cluster.template import Record
from shoal.cli.formats import Columns, format_option, show_list
from shoal.cli.forms import Group
from shoal.cli.output import ago, eprint, parse_time, print_line
from shoal.cli.session import Session, pass_session
from shoal.client.engine.requests import Json

_COLUMNS = Columns.of("Name State Issuer Expires Secret LastFailure")


@click.group(cls=Group)
def certificate() -> None:
    """Manage the HTTPS certificates of services."""


@certificate.command(name="ls")
@format_option
@pass_session
def list_certificates(session: Session, form: str) -> None:
    """List host names, each with its certificate's issuer, expiry time and last error."""
    certificates = session.engine.get("/shoal/certificates")
    show_list(form, _COLUMNS, [_row(each) for each in certificates], certificates)


@certificate.command()
@click.argument("names", metavar="[NAME…]", nargs=-1)
@pass_session
def retry(session: Session, names: tuple[str, ...]) -> None:
    """Ask the ACME authority again now, for these host names or for all that have failed."""
    answer = session.engine.post("/shoal/certificates/retry", {"Names": list(names)})
    if not answer:
        eprint("no certificate has failed")
    for each in answer:
        if each["State"] == "valid":
            eprint(f"{each['Name']} has a valid certificate, and no failure")
        elif each["NextAttempt"]:
            eprint(
                f"{each['Name']} waits until {_time(each['NextAttempt'])}, as the authority's limits demand"
            )
        else:
            print_line(each["Name"])


def _time(text: str | None) -> str:
    moment = parse_time(text or "")
    return f"{moment:%Y-%m-%d %H:%M} UTC" if moment else ""


def _row(entry: Json) -> Record:
    failure = entry["LastFailure"]
    if entry["FailedAt"]:
        failure = f"{ago(parse_time(entry['FailedAt']))}: {failure}"
    if entry["NextAttempt"]:
        failure = f"{failure} (next attempt: {_time(entry['NextAttempt'])})".strip()
    cells = (
        entry["Name"],
        entry["State"],
        entry["Issuer"],
        _time(entry["NotAfter"]),
        entry["Secret"],
        failure,
    )
    return Record(dict(zip(_COLUMNS.headings, cells, strict=True)))
