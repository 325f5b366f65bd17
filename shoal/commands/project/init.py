"""`shoal init` writes the Compose file that a folder's Dockerfile implies."""

import os
from pathlib import Path

import click

from cluster.errors import Conflict, InvalidArgument, ShoalError
from shoal.cli.forms import Count, one
from shoal.cli.output import eprint, print_line
from shoal.cli.session import Session, environment_option, pass_session
from shoal.commands.here import own_name, stack_option
from shoal.compose.project.discovery import NAMES, discover, is_dockerfile
from shoal.compose.project.dockerfile import UNSENT, compose_file, port_of
from shoal.compose.syntax.node import Remarks
from shoal.deploy.context import IGNORE, ignored_in, with_tracked_env_files
from shoal.deploy.implied import implied_file


@click.command()
@one(
    "--port",
    "The port on which the program serves HTTP (default: the Dockerfile's EXPOSE port)",
    Count(1, 65535),
)
@environment_option
@stack_option
@pass_session
def init(session: Session, port: int | None) -> None:
    """Write a Compose file for the Dockerfile in this folder.

    The Compose file contains the settings that `shoal deploy` uses for a folder with only a Dockerfile. The
    command also creates .dockerignore if it is missing. It never overwrites a file.
    """
    first = discover(Path.cwd(), (), (), os.environ, Remarks()).files[0]
    if not is_dockerfile(first):
        raise Conflict(f"this project has a Compose file already: {first}")
    stack = own_name(session)
    try:
        text = implied_file(session.engine, first, stack, port or 0)
    except InvalidArgument:
        raise
    except ShoalError as error:
        text = compose_file(port or port_of(first), routed=False)
        eprint(
            "warning: the Compose file publishes a port instead of an HTTP route, because the cluster's "
            f"base domain could not be read: {error}"
        )
    if not os.path.lexists(ignore := first.with_name(IGNORE)):
        _write(ignore, "".join(f"{rule}\n" for rule in with_tracked_env_files(first.parent, UNSENT)))
    _write(first.with_name(NAMES[0]), text)
    ignored = ignored_in(first.parent, first)
    if taken := [name for name in (".env", NAMES[0]) if name not in ignored]:
        eprint(
            f"warning: `COPY . .` would put {' and '.join(taken)} into the image: add each name to {IGNORE}"
        )


def _write(path: Path, text: str) -> None:
    try:
        with path.open("x", encoding="utf-8", newline="\n") as file:
            file.write(text)
    except OSError as error:
        raise ShoalError(f"{path} can't be written: {error.strerror}") from error
    print_line(f"Wrote {os.path.relpath(path)}.")
