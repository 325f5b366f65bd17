"""`shoal deploy` builds and deploys the project in the current folder, and says how that ended."""

import traceback
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Any

import click
import msgspec

from cluster.api.stacks.checkout import TAKE_OVER, Checkout, Purpose
from cluster.api.stacks.inputs import ALLOW_UNSET, DROP_INPUT
from cluster.errors import InvalidArgument, ShoalError
from cluster.values.quantities import lifetime
from shoal.cli.advised import addressed
from shoal.cli.forms import flag, many
from shoal.cli.output import eprint, eprint_lines, print_advice, print_json
from shoal.cli.seconds import is_given, wait_option
from shoal.cli.session import Session, empty_volumes_option, pass_session
from shoal.cli.signals import exit_on_signals
from shoal.cli.typed_command import with_command
from shoal.client.stacks import deployments
from shoal.commands.bound_files.changed_files import REPLACE_FILES, changed_files
from shoal.commands.here import check_owner, load, name_source, own_name, project_options
from shoal.commands.stacks import renamed
from shoal.compose.project.loading import Project
from shoal.deploy.addresses import address_lines
from shoal.deploy.following import print_failure
from shoal.deploy.notes import ALL_NOTES
from shoal.deploy.preparation import Choices, again
from shoal.deploy.releasing import Releasing, is_safe
from shoal.deploy.result import Result, Status
from shoal.stack.images import CHANGED
from shoal.stack.planning import resolve_option
from shoal.stack.secret_commands import commands_option

_INTERRUPTED = {
    "building": "interrupted: nothing was deployed, and no build is left running",
    "asking": "interrupted: nothing was deployed",
    "posting": (
        "interrupted: the deployment may have started. Run the same command again to follow it, or to "
        "start it if it has not"
    ),
    "following": (
        "interrupted: the deployment continues in the cluster. Run the same command to follow it again, or "
        "`shoal cancel --stack {stack}` to cancel it"
    ),
}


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


def _lifetime(text: str) -> int:
    try:
        return lifetime(text)
    except InvalidArgument as error:
        raise click.BadParameter(str(error)) from error


@click.command(cls=_Command)
@click.argument("services", metavar="[SERVICE…]", nargs=-1)
@project_options
@flag("-y --yes", "Don't ask for confirmation")
@flag("--dry-run", "Build and show the plan, but change no service")
@flag(ALL_NOTES, "Also show Compose file notes that were shown before or only apply with several nodes")
@flag("--json as_json", "Print only the result on standard output, as JSON")
@flag("--prune --remove-orphans", "Remove services that the files no longer have")
@flag(TAKE_OVER, "Transfer the stack to this project, with its variables and volumes")
@flag("--force-recreate", "Replace the tasks of services that have not changed, too")
@flag(REPLACE_FILES, "Deploy changed files of bound folders even if a service has changed them too")
@flag("-d --detach", "Return as soon as the cluster has accepted the deployment")
@flag(ALLOW_UNSET, "Deploy even if an unset variable changes a value that is in use")
@many(
    f"{DROP_INPUT} dropped_inputs",
    "Deploy without this file, folder or variable if it is missing here, instead of reusing what an "
    "earlier deployment read from it",
    metavar="NAME",
)
@click.option(
    "--expires",
    metavar="DURATION",
    type=_lifetime,
    help="Remove the stack this long after the deployment, for example 7d.",
)
@flag("--allow-expiry", "Allow an expiry (automatic removal) for an existing stack or data that has none")
@flag("--no-backup", "Skip the backup that is taken before the image of a service with data changes")
@flag("--upgrade-database", "Move PostgreSQL's data to the major version of its new image")
@resolve_option(default=CHANGED)
@wait_option("--timeout", "How long to wait for each dependency, and for the rollout", "10m")
@empty_volumes_option
@commands_option
@pass_session
def deploy(
    session: Session,
    /,
    as_json: bool = False,
    replace_files: bool = False,
    **chosen: Any,
) -> int:
    """Build and deploy the Compose project in this folder, and wait until it runs.

    With SERVICE, the command deploys only the named services, the migration jobs that they depend on, and any
    dependencies that do not exist yet. If you interrupt the command, the deployment continues in the cluster;
    use `shoal cancel` to stop it.

    The exit code is 1 after a failure, 2 for an error in the command or the files, 3 after a rollback, and 4
    when a canary is waiting to be promoted.
    """
    session.project.deploying = True
    choices = Choices(
        allow_empty_volumes=session.allow_empty_volumes, has_timeout=is_given("timeout"), **chosen
    )
    result, show = Result(), eprint if as_json else print_advice
    warned: set[str] = set()
    run: Releasing | None = None

    def warn(message: str) -> None:
        warned.add(message)
        eprint(f"warning: {message}")

    try:
        with exit_on_signals():
            session.engine.get("/nodes")  # a wrong address, or an engine without a cluster, is not retried
            if choices.take_over:
                renamed.take_former_name(session, show, dry_run=choices.dry_run)
            project = _loaded(session, choices)
            choices = replace(choices, name_source=name_source(session))
            result.stack = project.name
            releases = again(lambda: deployments.releases(session.engine, project.name))
            if is_safe(project, releases, whole=not choices.services):
                project = load(session, safe=True)
            check = partial(changed_files, session, replace_files=replace_files)
            run = Releasing(session.engine, project, choices, result, show, warn, releases, check)
            run.deploy()
        code = result.status.exit_code
    except (KeyboardInterrupt, click.Abort, SystemExit):
        result.status = Status.INTERRUPTED
        result.error = _INTERRUPTED[run.stage if run else "building"].format(stack=result.stack)
        code = result.status.exit_code
    except ShoalError as error:
        result.status, result.error = Status.FAILED, addressed(with_command(error))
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


def _loaded(session: Session, choices: Choices) -> Project:
    """Load the project. If values are missing because the stack is the wrong one, say that instead."""

    def completed(checkout: Checkout) -> Checkout:
        return msgspec.structs.replace(renamed.completed(session, checkout), take_over=choices.take_over)

    try:
        return load(session)
    except InvalidArgument:
        with suppress(InvalidArgument):  # the files may not even give a name
            check_owner(session, own_name(session), Purpose.DEPLOY, completed)
        raise


def _report(result: Result, show: Callable[[str], None], warned: set[str]) -> None:
    if result.status in (Status.DEPLOYED, Status.UNCHANGED):
        show(f"Stack {result.stack} is {'deployed' if result.status is Status.DEPLOYED else 'up to date'}.")
    if result.status is Status.STARTED:
        show(
            f"Stack {result.stack} is being deployed. To follow its progress, run the same command without "
            "--detach."
        )
    for line in address_lines(result.addresses):
        show(line)
    if result.unchecked and result.status is Status.DEPLOYED:
        names = ", ".join(result.unchecked)
        show(
            f"  Responses not checked: {names}. To have them checked, add an HTTP route, a health check or "
            "a readiness check."
        )
    if result.release and result.status in (Status.DEPLOYED, Status.UNCHANGED, Status.STARTED):
        show(f"Release {result.release}.")
    for warning in result.warnings:
        if warning not in warned:
            eprint(f"warning: {warning}")
    print_failure(result)
