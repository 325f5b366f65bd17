"""`shoal plan` previews a change as a dry run."""

import copy

import click

from shoal.cli.forms import flag
from shoal.cli.session import Session, empty_volumes_option, format_option, pass_session
from shoal.commands.services.service import service
from shoal.commands.stacks.stack import files_option, profile_option, read_stack, show_preview
from shoal.stack.images import NEVER
from shoal.stack.planning import resolve_option
from shoal.stack.secret_commands import commands_option

_PLANNED = ("create", "update", "rollback", "scale", "rm")


@click.group()
def plan() -> None:
    """Preview a change (dry run): which tasks would start, stop, move, or fit on no node."""


@plan.group(name="service")
@pass_session
def plan_service(session: Session) -> None:
    """Preview a command of `shoal service`."""
    session.planning = True


for _name in _PLANNED:
    plan_service.add_command(copy.copy(service.commands[_name]))


@plan.command(name="stack")
@click.argument("arguments", metavar="[FILE…] NAME", nargs=-1, required=True)
@files_option
@profile_option
@flag("--prune", "Count services that the files no longer have as removed")
@resolve_option(default=NEVER)
@empty_volumes_option
@commands_option
@format_option
@pass_session
def plan_stack(
    session: Session,
    arguments: tuple[str, ...],
    files: tuple[str, ...],
    profiles: tuple[str, ...],
    prune: bool,
    resolve: str,
    allow_commands: bool,
    form: str,
) -> None:
    """Preview `shoal stack deploy`."""
    show_preview(
        session, read_stack(session, files, arguments, profiles, allow_commands), prune, form, resolve
    )
