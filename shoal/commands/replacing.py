"""A restore asks the person at the terminal before it replaces live data."""

import sys

import click

from shoal.cli.forms import flag
from shoal.cli.session import Session

yes_option = flag("-y --yes", "Don't ask before replacing live data; without a terminal, nothing is asked")
LEAVING = "This node leaves the cluster that it is in, and the backup's state replaces its own."


def will_ask(*, yes: bool) -> bool:
    """Return whether there is a person to ask."""
    return not yes and sys.stdin is not None and sys.stdin.isatty() and sys.stderr.isatty()


def confirm_replacing(session: Session, path: str, consequence: str, *, yes: bool) -> None:
    """Ask before a request to `path`, unless its environment forbids it anyway. Raises Abort, Conflict."""
    if will_ask(yes=yes):
        session.engine.check_write(path, {}, None)
        click.confirm(f"{consequence} Continue?", abort=True, err=True)
