"""`shoal compose logs` shows the logs of the project's services together."""

from functools import cache
from typing import Any

import click

from shoal.cli.forms import Command
from shoal.cli.session import Session, environment_option, pass_session
from shoal.commands.here import load, stack_name
from shoal.commands.project.unsupported import no_dry_run
from shoal.commands.stack_logs import Wanted, show_logs, stack_log_options


@click.command(cls=Command)
@click.argument("services", metavar="[SERVICE…]", nargs=-1)
@stack_log_options
@environment_option
@no_dry_run
@pass_session
def logs(session: Session, /, services: tuple[str, ...], **options: Any) -> None:
    """Show the logs of the project's services on all nodes, in order of time.

    The logs include tasks that have exited or were removed. --tail applies to each replica separately. With
    -f, the command also follows tasks and services that start later.
    """

    @cache
    def declared() -> tuple[str, ...]:
        return load(session).service_keys

    show_logs(session, stack_name(session), services, Wanted(**options), declared)
