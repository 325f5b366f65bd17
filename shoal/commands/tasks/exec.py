"""`shoal exec` runs a command in a task on any node."""

import os

import click

from cluster.errors import InvalidArgument
from shoal.cli.forms import flag, one
from shoal.cli.session import Session, pass_session
from shoal.client.execution import exec_tunnel
from shoal.commands.tasks.terminal import converse, has_terminal, window_size

tty_option = click.option(
    "-t/-T",
    "--tty/--no-tty",
    default=None,
    help="Give the command a terminal, or none. By default it has one if input and output are a terminal.",
)
interactive_option = flag("-i --interactive", "No effect: input always passes", expose_value=False)


def variables(given: tuple[str, ...]) -> list[str]:
    """Return the variables of `-e`; a bare name takes its value from here, and is left out if it has none."""
    if any(not each.partition("=")[0] for each in given):
        raise InvalidArgument("--env needs a name: write NAME=VALUE, or NAME for its value here")
    return [
        each if "=" in each else f"{each}={os.environ[each]}"
        for each in given
        if "=" in each or each in os.environ
    ]


@click.command(name="exec", context_settings={"allow_interspersed_args": False})
@click.argument("target", metavar="SERVICE[.SLOT]|TASK")
@click.argument("command", nargs=-1, type=click.UNPROCESSED)
@one("-u --user", "Run as this user: NAME or UID, with an optional :GROUP", default="")
@one("-w --workdir", "Run in this directory", default="")
@click.option("-e", "--env", multiple=True, help="Set a variable: NAME=VALUE, or NAME for its value here.")
@tty_option
@interactive_option
@pass_session
def execute(
    session: Session,
    target: str,
    command: tuple[str, ...],
    user: str,
    workdir: str,
    env: tuple[str, ...],
    tty: bool | None,
) -> int:
    """Run a command in a task on any node, and exit with its exit code.

    Without a command, start a shell. Options come before the service's name.
    """
    terminal = has_terminal() if tty is None else tty
    command = command[1:] if command[:1] == ("--",) else command
    window = window_size() if terminal else None
    with exec_tunnel(session.engine, target, command, variables(env), user, workdir, window) as tunnel:
        return converse(tunnel.main, terminal=terminal)
