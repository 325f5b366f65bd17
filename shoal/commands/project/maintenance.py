"""`shoal maintenance` switches the 503 page of a project's routes."""

import click

from shoal.cli.forms import Group, one
from shoal.cli.output import print_advice, print_line, print_warnings
from shoal.cli.session import Session, pass_session
from shoal.client.answers import MaintenanceJson
from shoal.commands import here
from shoal.deploy.addresses import maintenance_text


@click.group(cls=Group)
@here.project_options
def maintenance() -> None:
    """Show visitors a maintenance page, or end that.

    During maintenance, visitors of the stack's websites receive HTTP status 503. The services keep running,
    and you can still deploy.
    """


@maintenance.command()
@one("-m --message", "Plain text for the page", default="")
@here.project_options
@pass_session
def on(session: Session, message: str) -> None:
    """Turn on the maintenance page of this folder's project, or change its message."""
    stack = here.stack_name(session)
    state = _switch(session, stack, message, enabled=True)
    print_advice(maintenance_text(stack, state, session.project.environment))
    print_warnings(*state["Warnings"])


@maintenance.command()
@here.project_options
@pass_session
def off(session: Session) -> None:
    """Turn off the maintenance page of this folder's project."""
    stack = here.stack_name(session)
    _switch(session, stack, "", enabled=False)
    print_line(f"Stack {stack} is out of maintenance.")


def _switch(session: Session, stack: str, message: str, *, enabled: bool) -> MaintenanceJson:
    wanted = {"Enabled": enabled, "Message": message}
    state: MaintenanceJson = session.engine.post(f"/shoal/stacks/{stack}/maintenance", wanted)
    return state
