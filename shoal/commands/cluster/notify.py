"""`shoal notify …` adds, lists, tests, resumes and removes notification channels."""

from urllib.parse import quote

import click

from cluster.values import text_file
from shoal.cli.forms import Group, flag, one
from shoal.cli.output import eprint, print_line, table
from shoal.cli.removing import remove_each
from shoal.cli.session import Session, pass_session

_PATH = "/shoal/notifications"
PAUSED_BY_RESTORE = (
    "notification channels are paused: when the original cluster is gone for good, run `shoal notify resume`"
)


@click.group(cls=Group)
def notify() -> None:
    """Manage notifications of problems."""


@notify.command()
@click.argument("name")
@click.argument("url")
@one(
    "--type kind",
    "What the URL receives. Default: what a well-known URL stands for, otherwise webhook",
    click.Choice(
        ["webhook", "slack", "mail", "heartbeat", "discord", "mattermost", "teams", "telegram", "ntfy"]
    ),
)
@flag("--include-output", "Quote what failing tasks, hooks and dumps printed. That may hold secrets")
@pass_session
def add(session: Session, name: str, url: str, kind: str | None, include_output: bool) -> None:
    """Add a channel, or replace the one of that name. With - as URL, read it from standard input."""
    url = text_file.input_line() if url == "-" else url
    session.engine.post(_PATH, {"Name": name, "URL": url, "Type": kind, "IncludeOutput": include_output})
    print_line(name)
    for stored in (each for each in session.engine.get(_PATH) if each["Name"] == name):
        if kind is None:
            eprint(f"its type is {stored['Type']}; --type chooses another")
        if stored.get("Paused"):
            eprint(f"it is paused since the cluster was restored: `shoal notify resume {name}` resumes it")


@notify.command(name="ls")
@pass_session
def list_channels(session: Session) -> None:
    """List channels, with the error of the last delivery."""
    rows = [
        (each["Name"], each["Type"], each["Error"], "paused" if each.get("Paused") else "active")
        for each in session.engine.get(_PATH)
    ]
    table(("NAME", "TYPE", "ERROR", "STATE"), rows)


@notify.command()
@click.argument("names", metavar="[NAME…]", nargs=-1)
@pass_session
def resume(session: Session, names: tuple[str, ...]) -> None:
    """Resume channels that a restore has paused; without a name, all of them."""
    if not (chosen := names or [each["Name"] for each in session.engine.get(_PATH) if each.get("Paused")]):
        eprint("no channel is paused")
    remove_each(chosen, lambda name: session.engine.post(f"{_PATH}/{quote(name, safe='')}/resume"))


@notify.command(name="test")
@click.argument("name")
@pass_session
def try_channel(session: Session, name: str) -> None:
    """Send a test message to a channel."""
    session.engine.post(f"{_PATH}/{quote(name, safe='')}/test")
    print_line(name)


@notify.command(name="rm")
@click.argument("names", metavar="NAME…", nargs=-1, required=True)
@pass_session
def remove(session: Session, names: tuple[str, ...]) -> None:
    """Remove channels."""
    remove_each(names, lambda name: session.engine.delete(f"{_PATH}/{name}"))
