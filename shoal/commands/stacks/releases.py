"""`shoal releases` lists a stack's deployments, `shoal cancel` ends one, and a rollback returns to one."""

import sys
from typing import cast

import click
import msgspec

from cluster.api.deployments import Preview, Progress, Release, Releases, WantedRelease
from cluster.errors import Conflict, InvalidArgument, NotFound
from cluster.values.records import Record
from shoal.cli.formats import Columns, format_option, json_option, show_list
from shoal.cli.forms import Count, flag, one, options
from shoal.cli.obstacles import Obstacles, no_terminal
from shoal.cli.output import eprint, print_json, print_line, print_warnings, table
from shoal.cli.session import Session, environment_option, pass_session
from shoal.cli.typed_command import shoal_line
from shoal.client.answers import PlanJson
from shoal.client.engine.errors import EngineError
from shoal.client.engine.requests import Engine
from shoal.client.stacks import deployments
from shoal.client.stacks.namespace import Namespace
from shoal.client.stacks.problems import node_warnings
from shoal.commands import here
from shoal.deploy.following import follow, print_failure
from shoal.deploy.refusals import note_preview, note_stops, unplaced_warnings
from shoal.deploy.result import Result, Status

_COLUMNS = Columns.of("Release Time User Commit Subject Result", Message="MESSAGE")
_COMMIT_WIDTH, _SUBJECT_WIDTH = 7, 36

stack_option = options(
    one("-p --stack --project-name stack", "The stack (default: that of the project in this folder)"),
    environment_option,
)


@click.command()
@click.argument("number", type=Count(1), required=False)
@stack_option
@format_option
@json_option
@pass_session
def releases(session: Session, number: int | None, stack: str | None, form: str, as_json: bool) -> None:
    """List the releases of a stack, the newest first, or show the steps of release NUMBER.

    Each deployment is a release. `shoal rollback` returns to the last good one.
    """
    name, form = _stack(session, stack), "json" if as_json else form
    listed = deployments.releases(session.engine, name)
    if number is None:
        if not listed.releases:
            if not listed.exists:
                raise NotFound(_without_releases(name, listed))
            eprint(_without_releases(name, listed))
        show_list(form, _COLUMNS, list(map(_row, listed.releases)), msgspec.to_builtins(listed.releases))
        return
    release = deployments.inspect(session.engine, name, number)
    if form == "json":
        print_json(msgspec.to_builtins(release))
        return
    show_list(form, _COLUMNS, [_row(release)], None)
    if form == "table":
        _print_details(release)


def _row(release: Release) -> Record:
    subject = release.subject
    commit, dash, mark = release.commit.partition("-")
    result = release.status + (f", rollback to {release.restores}" if release.restores else "")
    result += ", image gone" if release.without_image else ""
    return Record(
        {
            "Release": str(release.number),
            "Time": f"{release.created_at[:19]}Z",
            "User": release.user,
            "Commit": commit[:_COMMIT_WIDTH] + dash + mark,
            "Subject": f"{subject[: _SUBJECT_WIDTH - 1]}…" if len(subject) > _SUBJECT_WIDTH else subject,
            "Result": result + (f", kept {' '.join(release.kept)}" if release.kept else ""),
            "Message": release.message,
        }
    )


def _print_details(release: Release) -> None:
    failures = (
        f"A task of {each.name} failed: {each.task_error}" for each in release.steps if each.task_error
    )
    warnings = (f"warning: {each}" for each in release.warnings)
    if lines := "\n".join([release.message, *failures, *release.way_out, *warnings]).strip().splitlines():
        print_line("", *lines)
    if release.steps:
        print_line("")
        table(
            ["STEP", "ACTION", "PROGRESS", "MESSAGE"],
            [[f"{s.kind} {s.name}", s.action, s.progress, s.error or s.message] for s in release.steps],
        )


@click.command()
@stack_option
@flag("-d --detach", "Don't wait for the deployment to stop")
@flag("-y --yes", "No effect: this command never asks for confirmation")
@pass_session
def cancel(session: Session, stack: str | None, detach: bool, yes: bool) -> int:
    """Cancel the deployment of a stack, and wait until it has ended.

    A stack with automatic rollback (the default for stacks created by `shoal deploy`) is rolled back. Any
    other stack keeps the changes made so far. A running migration is allowed to finish.

    If a service that stores data, such as a database, is already healthy on a new image, it keeps that image.
    The previous image may be unable to read the upgraded data.

    The exit code is 1 if no deployment is in progress, or if the rollback fails.
    """
    engine, name = session.engine, _stack(session, stack)
    listed = deployments.releases(engine, name).releases
    running = next((each for each in listed if each.active), None)
    if running is None:
        advice = f"`{shoal_line('rollback', '--stack', name)}` returns to an earlier release"
        if listed and listed[0].status == "canary":
            steps = deployments.inspect(engine, name, listed[0].number).steps
            if canary := next((step.name for step in steps if step.progress is Progress.CANARY), ""):
                advice = (
                    "A canary is waiting to be promoted. To abort it, run "
                    f"`{shoal_line('canary', 'abort', canary)}`"
                )
        raise Conflict(f"stack {name} is not being deployed. {advice}")
    release = deployments.cancel(engine, name, running.number)
    if detach:
        return 0
    result = Result()
    ended = follow(engine, release, result)
    if ended.status not in ("cancelled", "rolled-back"):
        result.error = result.error or f"release {ended.number} was deployed before it could be cancelled"
        print_failure(result)
        return 1
    print_line(*result.error.splitlines())
    return 0


def roll_back(
    session: Session, stack: str | None, number: int, *, yes: bool, dry_run: bool, timeout: float
) -> int:
    """Return a stack to a release, by default the last good one. Returns `shoal deploy`'s exit code."""
    engine, name = session.engine, _stack(session, stack)
    listed = deployments.releases(engine, name)
    if not listed.releases:
        raise NotFound(_without_releases(name, listed))
    last = listed.releases[0]
    _check_free(last)
    if not (number := number or listed.rollback_to):
        again = shoal_line("rollback", "--stack", name, "--release", str(last.number))
        undo = (
            f"To undo manual changes made since that release, run `{again}`. "
            if last.status == "deployed"
            else ""
        )
        raise Conflict(
            (
                f"stack {name} is at release {last.number} ({_row(last)['Result']}), and has no earlier "
                "good release to roll back to. Releases from before a removal of the stack are not chosen "
                f"automatically. List all releases with `{shoal_line('releases', '--stack', name)}`, and "
                "choose any that was fully deployed with --release N. "
            )
            + undo
            + _by_version(name)
        )
    wanted = WantedRelease(
        release=number,
        timeout=timeout,
        supersede=last.active,
        allow_empty_volumes=session.allow_empty_volumes,
    )
    plan = _simulated(engine, name, wanted)
    same = all(step.action in ("keep", "pull") for step in plan.steps) and not (plan.refusals or last.active)
    # Where the site is down, it may help to write a service again as it is: its paused update goes on.
    if same and all(
        e.running or not e.wanted for e in deployments.inspect(engine, name, last.number).serving
    ):
        _print_runs_already(listed, number)
        for each in plan.irreversible:  # a job is the one thing that may differ from that release
            print_line(f"Not undone: {each}.")
        return 0
    target = next((_row(each) for each in listed.releases if each.number == number), None)
    about = " ".join(filter(None, (str(target[key]) for key in ("Time", "Commit", "Subject") if target)))
    print_line(
        f"Stack {name} will be rolled back to release {number} ({about}):",
        *(f"  {each}" for each in plan.lines),
    )
    if last.active:
        print_line(f"Release {last.number} is still being deployed. The rollback would stop that deployment.")
    print_line(*(f"Not undone: {each}." for each in plan.irreversible))
    for warning in plan.warnings:
        eprint(f"warning: {warning}")
    obstacles = Obstacles()
    obstacles.add_reported(plan.refusals)
    note_preview(obstacles, plan, allow_empty=wanted.allow_empty_volumes)
    if outcome := cast("PlanJson | None", plan.outcome):
        print_line(*unplaced_warnings(outcome))
        note_stops(obstacles, outcome)
    if obstacles.has_overrides and not (yes or dry_run or sys.stdin.isatty()):
        obstacles.add(no_terminal())
    obstacles.check()
    if dry_run:
        return 0
    confirm(yes)
    return _followed(engine, name, msgspec.structs.replace(wanted, revision=plan.revision))


def _simulated(engine: Engine, stack: str, wanted: WantedRelease) -> Preview:
    """Return a rollback's plan. It has no outcome if the stack has too many tasks to simulate."""
    try:
        return deployments.preview(engine, stack, wanted, simulate=True, gather=True)
    except EngineError as error:
        if error.status != 400:
            raise
        plan = deployments.preview(engine, stack, wanted, gather=True)  # any other refusal comes again
        eprint(f"warning: Shoal could not check whether the tasks would fit on the nodes: {error}")
        return plan


def _check_free(last: Release) -> None:
    """Raise Conflict during a deployment, unless that deployment has no automatic rollback."""
    if last.active and (last.rolls_back or last.restores or last.status != "running"):
        cancellation = shoal_line("cancel", "--stack", last.stack)
        back = last.restores or last.status == "rolling-back"
        raise Conflict(
            f"stack {last.stack} is being {'rolled back' if back else 'deployed'}, as release {last.number}. "
            + (
                "Wait for the rollback to finish"
                if back
                else f"To cancel the deployment and roll it back, run `{cancellation}`"
            )
        )


def _print_runs_already(listed: Releases, number: int) -> None:
    last = listed.releases[0]
    since = f" (release {last.number}: {_row(last)['Result']})" if last.number != number else ""
    print_line(f"Stack {last.stack} runs release {number} already{since}. Nothing was changed.")
    target = next(each.restores or each.number for each in listed.releases if each.number == number)
    older = [each.number for each in listed.releases if each.number < target and each.status == "deployed"]
    later = (each for each in listed.releases if each.number > number)
    failed = {each.restores for each in later if each.status in ("failed", "rolled-back")}
    if older and older[0] in failed:
        print_line(f"The rollback to release {older[0]} failed.")
    elif older:
        further = shoal_line("rollback", "--stack", last.stack, "--release", str(older[0]))
        print_line(f"To roll back further, run `{further}`.")


def _followed(engine: Engine, stack: str, wanted: WantedRelease) -> int:
    result = Result()
    try:
        ended = follow(engine, deployments.post(engine, stack, wanted, eprint), result)
    except KeyboardInterrupt:
        eprint(
            "interrupted: if the rollback has started, it continues in the cluster. Check with `shoal "
            f"releases --stack {stack}`"
        )
        return Status.INTERRUPTED.exit_code
    if result.status in (Status.DEPLOYED, Status.UNCHANGED):
        print_line(
            f"Stack {stack} was rolled back to release {wanted.release}. The rollback is recorded as "
            f"release {ended.number}."
        )
    print_warnings(*node_warnings(engine, stack).values())
    print_failure(result)
    return result.status.exit_code


def confirm(yes: bool) -> None:
    """Ask unless `yes`. Raises Abort, or InvalidArgument without a terminal."""
    if not yes:
        if not sys.stdin.isatty():
            raise no_terminal()
        click.confirm("Do it?", abort=True)


def _stack(session: Session, given: str | None) -> str:
    if given is not None:
        session.project.name = Namespace(given).name
    try:
        return here.stack_name(session)
    except InvalidArgument as error:
        if given is not None or session.project.environment:
            raise
        raise InvalidArgument(
            f"specify a stack with --stack NAME. The stack could not be determined from this folder:\n{error}"
        ) from None


def _without_releases(stack: str, listed: Releases) -> str:
    if not listed.exists:
        return f"there is no stack {stack}, and no release of it. `shoal stack ls` lists the stacks"
    return f"stack {stack} has no releases yet: its next deployment is the first. {_by_version(stack)}"


def _by_version(stack: str) -> str:
    return (
        f"`{shoal_line('history', '--stack', stack)}` lists its versions, and "
        f"`{shoal_line('rollback', '--stack', stack, '--to', 'VERSION')}` returns to one"
    )
