"""Deployments are posted, followed, listed and cancelled at /shoal/stacks/{stack}/deployments."""

import dataclasses
from functools import partial

import msgspec
from aiohttp import web
from msgspec.structs import replace

from cluster.api.deployments import Preview, ProfileReport, Release, Releases, WantedRelease, WantedStack
from cluster.api.documented import Query, documented
from cluster.api.request import body, strict_flag
from cluster.errors import InvalidArgument, NotFound
from cluster.objects import Config, Deployment, DeploymentStep, Secret, Service
from cluster.objects.deployment import StepAction, StepKind, StepState
from cluster.rbac import UserRole
from cluster.values.quantities import whole
from manager.acme.early_retries import retry_for_stack
from manager.api.access import ACCESS
from manager.api.answer import answer
from manager.api.caller import caller, check_lease
from manager.api.pacing import computed, pace
from manager.api.reads import confirm, read
from manager.api.registries.deployments import settle_images
from manager.api.workloads.deployments import stack_in
from manager.api.workloads.plan import check_tasks, simulated_outcome, simulation_of
from manager.api.workloads.services import checked_credential
from manager.deployments import expiry, submission
from manager.deployments.images.digests import waiting_pulls
from manager.deployments.inputs import DeploymentInputs
from manager.deployments.judging.commits import running_commit
from manager.deployments.judging.corrections import corrects_checks
from manager.deployments.judging.notes import told_notes
from manager.deployments.judging.survey import final_standing
from manager.deployments.plan_text import plan_lines
from manager.deployments.releases import history, is_unfinished, last_good, newest, revision, services_of
from manager.deployments.report import listed, report, step_report, within
from manager.deployments.rollback import Rollback, rollback
from manager.deployments.steps import kind_of
from manager.planning.comparison import printable
from manager.planning.proposal import Applied
from manager.profile.report import profile_report
from manager.stacks.records import is_safe, read_expiry
from manager.store import Transaction, View
from manager.versions.payloads import number as version_number

_DRY_RUN = Query("dry-run", "Only plan, and return a Preview", bool)
_SIMULATE = Query("simulate", "Give a Preview its Outcome: where the tasks would run", bool)
_GATHER = Query("gather", "Give a Preview its Obstacles, in place of an error", bool)


@documented(_DRY_RUN, _SIMULATE, _GATHER, body=WantedStack, returns=Release | Preview, status=201)
async def deploy(request: web.Request) -> web.Response:
    """Deploy a stack.

    The response comes as soon as the deployment is stored, and the leader carries it out. A repeated request
    gets the deployment that it has started.
    """
    stack, wanted = stack_in(request, UserRole.DEPLOYER), await body(request, WantedStack)
    services = [
        replace(each, registry_auth=checked_credential(each.registry_auth))
        async for each in pace(request).each(wanted.services)
    ]
    return await _deploy(request, (await confirm(request)).view, stack, replace(wanted, services=services))


@documented(_DRY_RUN, _SIMULATE, _GATHER, body=WantedRelease, returns=Release | Preview, status=201)
async def roll_back(request: web.Request) -> web.Response:
    """Deploy an earlier release of a stack again, without its jobs."""
    stack, asked = stack_in(request, UserRole.DEPLOYER), await body(request, WantedRelease)
    view = (await confirm(request)).view
    if asked.id and (started := submission.known(view, stack, WantedStack(id=asked.id))):
        return await _reported(request, started)
    back = await computed(request, view, partial(rollback, view, stack, asked))
    return await _deploy(request, view, stack, back.wanted, back)


async def _deploy(
    request: web.Request, view: View, stack: str, wanted: WantedStack, back: Rollback | None = None
) -> web.Response:
    access, dry_run = request.app[ACCESS], strict_flag(request, "dry-run")
    if wanted.inputs and wanted.inputs.inherits_from:  # the plan tells which of its values are secret
        caller(request).require_stack(wanted.inputs.inherits_from)
    stored = view
    view, wanted, image_lines, image_warnings = await settle_images(
        request, view, stack, wanted, dry_run=dry_run
    )
    size = wanted.objects + (wanted.inputs.size if wanted.inputs else 0)
    complete = partial(DeploymentInputs, view, stack, wanted, from_files=not (back or wanted.backup))
    inputs = await pace(request).compute(complete, size)
    wanted = inputs.wanted
    started = await pace(request).compute(partial(submission.known, view, stack, wanted), wanted.objects)
    if not dry_run:
        if started:
            return await _reported(request, started)
        submission.check_free(view, stack, wanted)
    earlier = (back.release.restores or back.release.number, back.steps) if back else (0, ())
    planned = await submission.plan(
        access.store,
        access.clock,
        access.rng,
        view,
        stack,
        caller(request),
        wanted,
        *earlier,
        find_vacant=access.agents.vacant,
        find_host_paths=access.agents.host_paths,
        find_postgres=access.agents.postgres_data,
    )
    warnings = (*planned.deployment.warnings, *image_warnings, *(back.warnings if back else ()))
    planned = dataclasses.replace(planned, deployment=replace(planned.deployment, warnings=warnings))
    planned = await pace(request).compute(partial(inputs.judge, planned), size)
    if dry_run:
        if planned.obstacles and not strict_flag(request, "gather"):
            submission.check(planned)
        preview = await _preview(request, planned, back.irreversible if back else [])
        preview = replace(preview, lines=[*image_lines, *preview.lines], image_lines=image_lines)
        if view is not stored:  # the plan was made on a copy with pins
            preview = replace(preview, revision=revision(stored, stack))
        line = expiry.plan_line(view, stack, wanted.expires)
        preview = replace(
            preview, inputs=inputs.verdict, corrects=corrects_checks(view, newest(view, stack), wanted)
        )
        return answer(replace(preview, running=started.number if started else 0, expiry=line))
    submission.check(planned)
    await retry_for_stack(access.store, stack)
    now = access.clock.now()
    if same := await computed(request, view, partial(_unchanged, planned, now)):
        await submission.renew(access.store, planned, wanted, now)
        return answer(replace(same, warnings=[*same.warnings, *image_warnings, *inputs.warnings]))
    check_lease(request)
    return await _reported(request, await submission.submit(access.store, planned, wanted, now), 201)


def _unchanged(planned: submission.Planned, now: int) -> Release | None:
    if (running := submission.unchanged(planned, now)) is None:
        return None
    view, done = planned.before, not is_unfinished(running)
    steps = [step_report(step, kind_of(step).standing(view, step, now)) for step in planned.steps]
    # `stack deploy` shows no plan, and its user must learn what a safe stack has kept in spite of the file.
    deployment = planned.deployment
    warnings = list(deployment.warnings) if deployment.policy.keeps_project_settings else []
    return replace(report(view, running, now), unchanged=done, steps=steps, warnings=warnings)


async def _preview(request: web.Request, planned: submission.Planned, irreversible: list[str]) -> Preview:
    deployment = planned.deployment
    simulates = strict_flag(request, "simulate") and not planned.refusals
    lines = await computed(request, planned.after, partial(plan_lines, planned.steps, planned.after))
    running = running_commit(planned.before, deployment.stack)
    if deployment.policy.is_rollback and running and deployment.commit not in ("", running.name):
        lines = [printable(f"Commit: {running.name} → {deployment.commit}"), *lines]
    return Preview(
        revision=revision(planned.before, deployment.stack),
        safe=deployment.safe,
        steps=[step_report(step, final_standing(step)) async for step in pace(request).each(planned.steps)],
        lines=[*lines, *map(printable, planned.restore_point_lines)],
        refusals=planned.refusals,
        obstacles=planned.obstacles,
        empty_volumes=planned.empty_volumes,
        warnings=list(deployment.warnings),
        restores=deployment.restores,
        running_commit=running,
        told_notes=told_notes(planned.before, deployment.stack),
        profiles=await computed(request, planned.after, partial(_profiles, planned)),
        irreversible=irreversible,
        outcome=await _outcome(request, planned) if simulates else None,
    )


def _profiles(planned: submission.Planned) -> list[ProfileReport]:
    steps = planned.steps if planned.deployment.safe else ()
    wanted = (step for step in steps if step.service and not (step.follows or step.recorded))
    services = filter(None, (planned.after.get(Service, step.object_id) for step in wanted))
    return [profile_report(planned.after, service) for service in services]


async def _outcome(request: web.Request, planned: submission.Planned) -> dict[str, object]:
    """Return where the controllers would take the state after the plan's writes. Raises InvalidArgument."""
    access, applied = request.app[ACCESS], Applied(warnings=list(planned.deployment.warnings))
    applied.left_out, applied.vacant = planned.left_out, planned.vacant
    applied.checked_paths, applied.with_moves = planned.checked_paths, planned.with_moves
    for step in planned.steps:
        if step.object_kind is StepKind.SERVICE:
            resumes = step.action is StepAction.KEEP and step.state is StepState.PENDING
            applied.services[step.object_id] = StepAction.UPDATE if resumes else step.action
        elif step.changed and step.object_kind is not StepKind.IMAGE:
            applied.objects.append((step.object_kind, step.name, _object_action(planned.after, step)))
    check_tasks(simulation := await simulation_of(request, planned.after), applied)
    outcome = await simulated_outcome(access, planned.before, simulation, applied, caller(request).stacks)
    result: dict[str, object] = msgspec.to_builtins(outcome)
    return result


def _object_action(after: View, step: DeploymentStep) -> str:
    payload = after.get(Secret, step.object_id) or after.get(Config, step.object_id)
    return (
        f"version {version_number(payload)}" if payload and step.action is StepAction.UPDATE else step.action
    )


async def _reported(
    request: web.Request, deployment: Deployment, status: int = 200, view: View | None = None
) -> web.Response:
    access, stacks = request.app[ACCESS], caller(request).stacks
    state, now = view or access.store.view(), access.clock.now()
    size = len(state.steps_of(deployment.id)) + len(services_of(state, deployment.stack))
    reported = await pace(request).compute(
        lambda: within(state, report(state, deployment, now), deployment, stacks), size
    )
    return answer(reported, status)


@documented(returns=Releases)
async def list_releases(request: web.Request) -> web.Response:
    """List the releases of a stack."""
    stack, view = stack_in(request, UserRole.VIEWER), (await read(request)).view
    releases, services = history(view, stack), services_of(view, stack)
    good = last_good(releases)
    rows = [
        within(view, listed(view, each), each, caller(request).stacks)
        async for each in pace(request).each(releases)
    ]
    return answer(
        Releases(
            exists=bool(services),
            safe=is_safe(view, stack),
            releases=rows,
            pulled_images=waiting_pulls(view, stack),
            knows_stacks=True,
            knows_host_paths=True,
            takes_no_start=True,
            rollback_to=good.number if good else 0,
            expiry=expiry.report(stack, stored) if (stored := read_expiry(view, stack)) else None,
        )
    )


@documented(returns=Release)
async def inspect_release(request: web.Request) -> web.Response:
    """Inspect a release, with the progress of its steps."""
    stack, number = stack_in(request, UserRole.VIEWER), _number(request)
    view = (await read(request)).view
    release = next((each for each in view.deployments_of(stack) if each.number == number), None)
    if release is None:
        raise NotFound(f"stack {stack} has no release {number}")
    return await _reported(request, release, view=view)


@documented(returns=Release)
async def cancel(request: web.Request) -> web.Response:
    """Cancel a deployment. That of a safe stack is rolled back. A job that runs is left to end."""
    stack, number = stack_in(request, UserRole.DEPLOYER), _number(request)

    def write(tx: Transaction) -> Deployment:
        return submission.cancel(tx, stack, number, caller(request).name)

    await confirm(request)
    return await _reported(request, await request.app[ACCESS].store.update_retrying(write))


def _number(request: web.Request) -> int:
    if (number := whole(request.match_info["number"])) is None:
        raise InvalidArgument(f"{request.match_info['number']!r} is not the number of a release")
    return number
