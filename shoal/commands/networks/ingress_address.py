"""`shoal ingress address …` adds, lists and removes floating addresses."""

import sys

import click

from cluster.seams import SECOND
from cluster.template import Record
from cluster.validation.floating_address import floating_ip
from shoal.cli.formats import Columns, format_option, show_list
from shoal.cli.forms import Group, many, one, value
from shoal.cli.output import eprint, print_line
from shoal.cli.removing import remove_each
from shoal.cli.seconds import SECONDS
from shoal.cli.session import Session, pass_session
from shoal.client.engine.requests import Json

_PATH = "/shoal/ingress/addresses"
_COLUMNS = Columns.of("Address Holder Standbys MovedBy")


@click.group(cls=Group)
def address() -> None:
    """Manage floating addresses: IP addresses that move to another node when their node fails."""


@address.command(name="add")
@click.argument("ip", metavar="ADDRESS", type=value("address", floating_ip))
@one("--interface", "Network interface for it (default: the one in its subnet)")
@one("--command", "Shell command that routes it to the node that runs it, in place of ARP")
@one("--timeout", "Timeout of the command (default 30s)", SECONDS)
@many("--constraint", "Which nodes may hold it, as for a service")
@pass_session
def add(
    session: Session,
    ip: str,
    interface: str | None,
    command: str | None,
    timeout: float | None,
    constraint: tuple[str, ...],
) -> None:
    """Add a floating address, or replace all of its options."""
    if command == "" or (timeout is not None and command is None):
        raise click.UsageError("--command needs a command, and --timeout needs --command")
    limit = None if timeout is None else round(min(timeout * SECOND, sys.maxsize))
    wanted = {"Address": ip, "Interface": interface, "Command": command, "Timeout": limit}
    given = {name: each for name, each in wanted.items() if each is not None}
    print_line(session.engine.post(_PATH, given | {"Constraints": constraint})["Address"])


@address.command(name="ls")
@format_option
@pass_session
def list_addresses(session: Session, form: str) -> None:
    """List floating addresses, with their current nodes and problems."""
    addresses = session.engine.get(_PATH)
    show_list(form, _COLUMNS, [_row(each) for each in addresses], addresses)
    for each in addresses:
        for problem in each["Problems"]:
            eprint(f"{each['Address']}: {problem}")


@address.command(name="rm")
@click.argument("ips", metavar="ADDRESS…", nargs=-1, required=True, type=value("address", floating_ip))
@pass_session
def remove(session: Session, ips: tuple[str, ...]) -> None:
    """Remove floating addresses."""
    remove_each(ips, lambda ip: session.engine.delete(f"{_PATH}/{ip}"))


def _row(entry: Json) -> Record:
    return Record(
        {name: entry[name] for name in _COLUMNS.headings} | {"Standbys": ",".join(entry["Standbys"])}
    )
