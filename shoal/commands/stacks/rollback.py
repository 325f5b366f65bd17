"""`shoal rollback` returns services to an earlier revision."""

import math
import sys
from typing import TypedDict

import click

from cluster.earlier_messages import notable
from cluster.errors import InvalidArgument, ShoalError
from shoal.cli.forms import flag, one
from shoal.cli.output import eprint, print_line
from shoal.cli.progress import wait_for_services
from shoal.cli.seconds import SECONDS
from shoal.cli.session import Session, pass_session
from shoal.commands.stacks.history import Revision, clock_time, differences, point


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
@one("--to", "A version that `shoal history` shows, or a time", point, required=True)
@one("--stack", "Roll back a stack, with its former and current services")
@flag("--all everything", "Roll back everything that you may change")
@flag("-y --yes", "Don't ask for confirmation")
@flag("--dry-run", "Only show what would happen")
@flag("--wait", "Wait until all services have converged")
@one("--timeout", "How long --wait may take; no limit by default", SECONDS)
@pass_session
def rollback(
    session: Session,
    to: str,
    service: str | None,
    stack: str | None,
    everything: bool,
    yes: bool,
    dry_run: bool,
    wait: bool,
    timeout: float | None,
) -> None:
    """Roll back SERVICE, a stack, or everything to an earlier version or time.

    Shows what that would do, and asks. Services are updated as at any other time, and removed ones come back.
    Running services do not wait for steps, and a step runs only if it changes.
    Volumes keep their data. For times, see `shoal history --help`.
    """
    if sum(map(bool, (service, stack, everything))) != 1:
        raise InvalidArgument("say what to roll back: SERVICE, --stack NAME or --all")
    if timeout is not None and not wait:
        raise InvalidArgument("--timeout limits --wait: give both")
    wanted = {"To": to, "Service": service or "", "Stack": stack or "", "All": everything}
    planned: _Plan = session.engine.post("/shoal/rollback/plan", wanted)
    print_line(f"Back to version {planned['Version']}, of {clock_time(planned)}:")
    # An older manager does not say which differences are more than records of restarts.
    shown = differences(
        [
            {**each, "Differences": each.get("Notable", notable(each["Differences"]))}
            for each in planned["Changes"]
        ]
    )
    lines = [*shown, *planned["Sentences"], *planned["Lost"]]
    nothing = "Only the records of restarts would change." if planned["Changes"] else "Nothing would change."
    print_line(*(f"  {line}" for line in lines or [nothing]))
    failed = planned.get("FailedSteps", ())  # an older manager says nothing of steps
    for line in (*planned.get("Steps", ()), *failed):
        print_line(f"  {line}")
    if dry_run:
        return
    services = (
        _confirmed(session, {**wanted, "To": str(planned["Version"])}, yes) if planned["Changes"] else {}
    )
    if wait and failed:
        raise ShoalError("\n".join(failed))
    if wait and services:
        wait_for_services(
            session.engine, services, quiet=False, timeout=math.inf if timeout is None else timeout
        )


def _confirmed(session: Session, wanted: dict[str, object], yes: bool) -> dict[str, str]:
    """Ask unless `yes`, roll back, and return the ids of the changed services by name."""
    if not yes:
        if not sys.stdin.isatty():
            raise InvalidArgument("nothing was changed: nobody can be asked here, so say --yes")
        click.confirm("Do it?", abort=True)
    done: _Done = session.engine.post("/shoal/rollback", wanted)
    eprint(f"done; `--to {done['Undo']}` undoes it")
    return done["Services"]
