"""A manager's shoald asks here whether a restore can succeed."""

from functools import partial

from aiohttp import web

from cluster.api.request import body
from cluster.errors import Conflict, InvalidArgument
from cluster.objects import ClusterImage, Node, Service
from cluster.objects.cluster_image import images_of
from cluster.objects.deployment import StepAction
from cluster.rbac import UserRole
from cluster.values.cluster_images import is_cluster_image, short
from cluster.values.logins import unchained
from manager.api.access import ACCESS
from manager.api.answer import answer
from manager.api.caller import caller
from manager.api.pacing import computed, pace
from manager.api.registries.asking import look_up
from manager.api.workloads.plan import MAX_TASKS, simulated_outcome, simulation_of
from manager.backup import rehearsal
from manager.backup.rehearsal import Definitions, Findings, Rehearsal
from manager.deployments import submission
from manager.deployments.plan_text import plan_lines
from manager.deployments.restored import application
from manager.images.holders import up
from manager.planning.comparison import printable
from manager.planning.proposal import Applied
from manager.store import View


async def members(request: web.Request) -> web.Response:
    """Answer with the servers around restored data."""
    caller(request).require(UserRole.ADMIN)
    asked, view = await body(request, application.Question), await request.app[ACCESS].confirmed()
    servers = await computed(request, view, lambda: list(application.servers_of(view, asked.services)))
    return answer([application.member_of(view, each, asked) async for each in pace(request).each(servers)])


async def rehearse(request: web.Request) -> web.Response:
    """Try a restore with the real admission and scheduler, and answer with the findings. Nothing changes."""
    caller(request).require(UserRole.ADMIN)
    asked, access = await body(request, Rehearsal), request.app[ACCESS]
    view, now = await access.confirmed(), access.clock.now()
    compare = partial(rehearsal.changed_settings, view, asked.settings)
    findings = Findings(
        changed_settings=await computed(request, view, compare),
        copies=rehearsal.copies_of(view, asked.restore, now),
    )
    if asked.definitions is not None:
        findings.without_image = await _without_image(request, view, asked.definitions)
        view = await _admit(request, view, asked.definitions, findings)
    view = await computed(request, view, partial(rehearsal.after_stop, view, asked.restore, now))
    findings.without_node = await _without_node(request, view, asked.restore.held)
    return answer(findings)


async def _admit(request: web.Request, view: View, definitions: Definitions, findings: Findings) -> View:
    """Plan the stack's release, note what it finds, and return the state after its writes."""
    access, stack, wanted = request.app[ACCESS], definitions.stack, definitions.wanted
    create = partial(rehearsal.with_objects, view, definitions, access.clock.now())
    view, findings.refusals = await computed(request, view, create)
    try:
        submission.check_free(view, stack, wanted)
        planned = await submission.plan(
            access.store, access.clock, access.rng, view, stack, caller(request), wanted
        )
    except (Conflict, InvalidArgument) as error:
        findings.refusals.append(str(error))
        return view
    findings.refusals += rehearsal.with_advice(view, definitions, [*planned.obstacles, *planned.refusals])
    changing = [step for step in planned.steps if step.changed]
    findings.rewritten = [step.name for step in changing] + [each.name for each in planned.refusals]
    if changing and not findings.refusals:  # a refused plan is incomplete
        findings.lines = await computed(request, planned.after, partial(plan_lines, changing))
    return planned.after


async def _without_node(request: web.Request, view: View, names: frozenset[str]) -> dict[str, str]:
    """Return why a task would find no node, for each of these services that has such a task."""
    applied, simulation = Applied(), await simulation_of(request, view)
    for service in filter(None, (view.by_name(Service, name) for name in names)):
        applied.services[service.id] = StepAction.KEEP
    if not 0 < simulation.size(applied.services) <= MAX_TASKS:
        return {}
    outcome = await simulated_outcome(request.app[ACCESS], view, simulation, applied)
    return {
        service.name: misfit.reason
        for service in outcome.services
        for misfit in service.unplaced
        if outcome.complete and service.name in names and not misfit.waits
    }


async def _without_image(request: web.Request, view: View, definitions: Definitions) -> dict[str, str]:
    """Return why a service could not get its image, for each such service."""
    reasons, returning = {}, {image.id for image in definitions.images}
    services = definitions.wanted.services
    for service in services:
        for reference in sorted(images_of(service.spec.task_template) - returning):
            record = view.get(ClusterImage, reference)  # without one, admission refuses the service
            if record is not None and not up(record.copies, view.by_id(Node)):
                reasons[service.spec.name] = (
                    f"its image {short(reference)} is neither in the backup nor on an available node. Start "
                    "a node that has the image"
                )
    images = {each.spec.task_template.image for each in services}
    pulled = sorted(name for name in images if name and not is_cluster_image(name))
    absent = await request.app[ACCESS].agents.absent_images(pulled)
    needy = [each for each in services if each.spec.task_template.image in absent]
    logins: dict[str, list[str]] = {name: [] for name in absent}
    for service in needy:
        image, present = service.spec.task_template.image, view.by_name(Service, service.spec.name)
        for login in (service.registry_auth, present.login if present else ""):
            logins[image] += unchained(login, image)
    answers = await look_up(request, definitions.stack, logins)
    for service in needy:
        image = service.spec.task_template.image
        if not answers[image].digest:
            reasons[service.spec.name] = (
                f"no node has its image {image}, and it can't be pulled ({printable(answers[image].error)}). "
                "Push the image, or load it on the nodes"
            )
    return reasons
