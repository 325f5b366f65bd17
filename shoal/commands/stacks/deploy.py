"""`shoal deploy` builds and deploys the project in the current folder, and says how that ended."""

import os
import traceback
from collections.abc import Callable
from pathlib import Path
from typing import Any

import click
import msgspec

from cluster.errors import InvalidArgument, ShoalError
from shoal.cli.forms import flag, many, one
from shoal.cli.output import eprint, eprint_lines, print_json, print_line
from shoal.cli.seconds import wait_option
from shoal.cli.session import Session, empty_volumes_option, pass_session
from shoal.cli.signals import exit_on_signals
from shoal.client_side.run import Choices, Run
from shoal.compose.project.loading import load_project
from shoal.deploy.addresses import address_lines
from shoal.deploy.identity import FLAG as TAKE_OVER
from shoal.deploy.result import Result, Status
from shoal.stack.images import CHANGED
from shoal.stack.planning import resolve_option
from shoal.stack.secret_commands import commands_option

_INTERRUPTED = (
    "interrupted: a build is cancelled, what is deployed stays, and a migration or update that has begun "
    "goes on. The same command resumes"
)


class _Command(click.Command):
    """With --json, this command prints a result for a mistake in its arguments, too."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Parse the arguments. Raises ClickException."""
        as_json = "--json" in args and not ctx.resilient_parsing
        try:
            return super().parse_args(ctx, args)
        except (click.ClickException, ShoalError) as error:
            if as_json:
                message = error.format_message() if isinstance(error, click.ClickException) else str(error)
                print_json(msgspec.to_builtins(Result(error=message)))
            raise


@click.command(cls=_Command)
@many("-f --file files", "A Compose file")
@one("-p --project-name name", "The stack's name (default: the file's, or its folder's)")
@many("--profile profiles", "Also deploy this profile, * for all")
@many("--env-file env_files", "Variables for ${…} in the files, in place of .env; env_file is still read")
@flag("-y --yes", "Don't ask for confirmation")
@flag("--dry-run", "Build and show the plan, but change no service")
@flag("--json as_json", "Print only the result on standard output, as JSON")
@flag("--prune --remove-orphans", "Remove services that the files no longer have")
@flag(TAKE_OVER, "Go on although the stack seems to be another project")
@resolve_option(default=CHANGED)
@wait_option("--timeout", "How long to wait for each dependency, and for the rollout", "10m")
@empty_volumes_option
@commands_option
@pass_session
def deploy(
    session: Session,
    /,
    files: tuple[str, ...],
    name: str | None,
    profiles: tuple[str, ...],
    env_files: tuple[str, ...],
    as_json: bool,
    **chosen: Any,
) -> int:
    """Build and deploy the Compose project in this folder, and wait until it runs.

    The command may be broken off and run again. It exits with 1 after a failure, 2 for a mistake in the
    command or the files, 3 after a rollback, and 4 when a canary waits for its promotion.
    """
    choices = Choices(allow_empty_volumes=session.allow_empty_volumes, **chosen)
    result, show = Result(), eprint if as_json else print_line
    warned: set[str] = set()

    def warn(message: str) -> None:
        warned.add(message)
        eprint(f"warning: {message}")

    try:
        with exit_on_signals():
            session.engine.get("/nodes")  # a wrong address, or an engine without a cluster, is not retried
            project = load_project(
                Path.cwd(), files, name=name, profiles=profiles, env_files=env_files, environ=os.environ
            )
            result.stack = project.name
            Run(session.engine, project, choices, result, show, warn).deploy()
        code = result.status.exit_code
    except (KeyboardInterrupt, click.Abort, SystemExit):
        result.status, result.error = Status.INTERRUPTED, _INTERRUPTED
        code = result.status.exit_code
    except ShoalError as error:
        result.status, result.error = Status.FAILED, str(error)
        code = 2 if isinstance(error, InvalidArgument) else 1
    except BrokenPipeError:
        raise
    except Exception as error:  # noqa: BLE001 (a script gets its object whatever has happened)
        eprint_lines(traceback.format_exc().rstrip())
        result.status, result.error = Status.FAILED, f"unexpected {type(error).__name__}: {error}"
        code = 1
    try:
        _report(result, show, warned)
    finally:
        if as_json:
            print_json(msgspec.to_builtins(result))
    return code


def _report(result: Result, show: Callable[[str], None], warned: set[str]) -> None:
    if result.status in (Status.DEPLOYED, Status.UNCHANGED):
        show(f"Stack {result.stack} is {'deployed' if result.status is Status.DEPLOYED else 'up to date'}.")
    for line in address_lines(result.addresses):
        show(line)
    for warning in result.warnings:
        if warning not in warned:
            eprint(f"warning: {warning}")
    if result.error:
        eprint_lines(result.error if result.status is Status.CANARY else f"shoal: {result.error}")
    for failure in result.failures:
        where = f" on {failure.node}" if failure.node else ""
        line = f"A task of {failure.service} failed{where}: {failure.error}"
        eprint_lines("\n".join([f"{line}. Its last lines:", *failure.log]) if failure.log else line)
