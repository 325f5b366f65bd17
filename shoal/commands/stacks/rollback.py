"""`shoal rollback` returns a stack to an earlier release, or services to an earlier revision."""

import math
from typing import TypedDict

import click

from cluster.errors import InvalidArgument, ShoalError
from cluster.volumes.empty_volumes import ALLOW, HEADER
from shoal.cli.forms import Count, flag, one
from shoal.cli.output import eprint, print_line
from shoal.cli.progress import wait_for_services
from shoal.cli.seconds import SECONDS
from shoal.cli.session import Session, empty_volumes_option, pass_session
from shoal.commands import here
from shoal.commands.service_names import only_as_typed
from shoal.commands.stacks.history import Revision, clock_time, differences, point
from shoal.commands.stacks.releases import confirm, roll_back, stack_option

_MIN_SECONDS, _MAX_SECONDS = 0.001, 366 * 86400
"""The API takes these timeouts; its 0 means the default."""


class _Plan(Revision, total=False):
    Sentences: list[str]
    Lost: list[str]
    Steps: list[str]
    FailedSteps: list[str]


class _Done(TypedDict):
    Undo: int
    Services: dict[str, str]


@click.command()
@click.argument("service", required=False)
@one("--to", "A version that `shoal history` shows, or a time", point)
@stack_option
@flag("--all everything", "Roll back everything that you have permission to change; needs --to")
@flag("-y --yes", "Don't ask for confirmation")
@flag("--dry-run", "Only show what would happen")
@flag("--wait", "With --to, wait until all services have converged (other rollbacks always wait)")
@one(
    "--timeout",
    "How long to wait for each dependency and for the rollout (default: 10m). With --to, the time limit "
    "for --wait (default: none)",
    SECONDS,
)
@one("--release", "A number that `shoal releases` shows (default: the last good one)", Count(1))
@empty_volumes_option
@pass_session
def rollback(
    session: Session,
    to: str | None,
    service: str | None,
    stack: str | None,
    everything: bool,
    yes: bool,
    dry_run: bool,
    wait: bool,
    timeout: float | None,
    release: int | None,
) -> int:
    """Roll the stack of this folder's project back to its last good release.

    The command shows the plan and asks for confirmation. Use --release to choose another release from `shoal
    releases`. A rollback runs no migrations and does not change the data in volumes. The exit codes are those
    of `shoal deploy`.

    To undo changes made outside a deployment, for example with `shoal service update`, use --to with a time
    or a version from `shoal history`. Name a SERVICE, or use --stack or --all. Existing services receive a
    normal update, and removed services are recreated.

    If --to changes the image or settings of a database migration service, that migration runs again. Services
    that are already running do not wait for it to finish.
    """
    if to is None:
        if service is not None or everything:
            raise InvalidArgument(
                "SERVICE and --all need --to, with a version or time that `shoal history` shows. To roll "
                "back a stack, run `shoal rollback [--stack NAME] [--release N]`"
            )
        seconds = 0 if timeout is None else min(max(timeout, _MIN_SECONDS), _MAX_SECONDS)
        return roll_back(session, stack, release or 0, yes=yes, dry_run=dry_run, timeout=seconds)
    if release:
        raise InvalidArgument("--release cannot be used with --to")
    if session.project.environment and not (service or everything):
        session.project.name = stack
        stack = here.stack_name(session)
    if sum(map(bool, (service, stack, everything))) != 1:
        raise InvalidArgument(
            "say what to roll back: SERVICE, --stack NAME or --all. "
            "For a release of this project, use --release in place of --to"
        )
    if timeout is not None and not wait:
        raise InvalidArgument("with --to, --timeout requires --wait")
    wanted = {"To": to, "Service": service or "", "Stack": stack or "", "All": everything}
    planned: _Plan = only_as_typed(
        session,
        service or "",
        "rollback {} --to …",
        lambda _: session.engine.post("/shoal/rollback/plan", wanted),
    )
    print_line(f"Back to version {planned['Version']}, of {clock_time(planned)}:")
    shown = differences([{**each, "Differences": each["Notable"]} for each in planned["Changes"]])
    lines = [*shown, *planned["Sentences"], *planned["Lost"]]
    nothing = "Only the records of restarts would change." if planned["Changes"] else "Nothing would change."
    print_line(*(f"  {line}" for line in lines or [nothing]))
    failed = planned["FailedSteps"]
    for line in (*planned["Steps"], *failed):
        print_line(f"  {line}")
    if dry_run:
        return 0
    services = (
        _confirmed(session, {**wanted, "To": str(planned["Version"])}, yes) if planned["Changes"] else {}
    )
    if wait and failed:
        raise ShoalError("\n".join(failed))
    if wait and services:
        wait_for_services(
            session.engine, services, quiet=False, timeout=math.inf if timeout is None else timeout
        )
    return 0


def _confirmed(session: Session, wanted: dict[str, object], yes: bool) -> dict[str, str]:
    """Ask unless `yes`, roll back, and return the ids of the changed services by name."""
    confirm(yes)
    headers = {HEADER: ALLOW} if session.allow_empty_volumes else None
    done: _Done = session.engine.request("POST", "/shoal/rollback", body=wanted, headers=headers)
    eprint(f"Rollback applied. To undo it, run the same command with `--to {done['Undo']}`")
    return done["Services"]
