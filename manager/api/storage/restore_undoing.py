"""The shoald of a manager asks here how a restore is aborted or undone."""

import msgspec
from aiohttp import web
from msgspec.structs import replace

from cluster.api.request import body
from cluster.api.spec_json import spec_json
from cluster.errors import FailedPrecondition, NotFound
from cluster.ids import new_id
from cluster.objects.restore import NO_RESTORE, Restore, StepKind
from cluster.rbac import UserRole
from manager.api.access import ACCESS, cluster_of
from manager.api.answer import answer
from manager.api.caller import caller, writes
from manager.deployments import submission
from manager.restores import undo_plan, way_back
from manager.store import Transaction, View


class Reversal(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The manager with the node id `runner` takes the steps back."""

    runner: str = ""


async def reverse(request: web.Request) -> web.Response:
    """Replace the unfinished restore by its undoing, and answer with the plan.

    One write does that, so the former runner gets no further step that the undoing would not know of.
    """
    caller(request).require(UserRole.ADMIN)
    asked, access = await body(request, Reversal), request.app[ACCESS]

    def write(tx: Transaction) -> undo_plan.Plan:
        plan = undo_plan.abort_plan(tx, _unfinished(cluster_of(tx).restore), access.clock.now())
        if plan.restore is None:
            return plan
        restore = replace(plan.restore, run=new_id(access.rng), runner=asked.runner, waits="")
        tx.update(replace(cluster_of(tx), restore=restore))
        return replace(plan, restore=restore)

    return answer(await writes(request).update_retrying(write))


async def plan_undo(request: web.Request) -> web.Response:
    """Answer with the plan that undoes a finished restore. The query's `name` is an ID or a stack."""
    caller(request).require(UserRole.ADMIN)
    access = request.app[ACCESS]
    view = await access.confirmed()
    plan = undo_plan.undo_plan(view, request.query.get("name", ""), access.clock.now())
    if plan.restore is not None and (refusals := await _refusals(request, view, plan.restore)):
        raise FailedPrecondition(
            f"the services can't get their earlier definitions back: {'; '.join(refusals)}"
        )
    return answer(plan)


async def _refusals(request: web.Request, view: View, undoing: Restore) -> list[str]:
    """Plan an undoing's releases, which would otherwise fail only after the volumes were put back."""
    access = request.app[ACCESS]
    found: list[str] = []
    for stack in (step.name for step in undoing.steps if step.kind is StepKind.SPECS and step.name):
        if wanted := way_back.wanted_stack(view, stack, undoing):
            planned = await submission.plan(
                access.store, access.clock, access.rng, view, stack, caller(request), wanted
            )
            found += (
                f"{each.kind} {each.name}: {each.message}" for each in (*planned.obstacles, *planned.refusals)
            )
    return found


async def earlier_specs(request: web.Request) -> web.Response:
    """Answer with the deployment that gives a stack its specs back in the present undoing, or null."""
    caller(request).require(UserRole.ADMIN)
    view = await request.app[ACCESS].confirmed()
    wanted = way_back.wanted_stack(view, request.match_info["stack"], _unfinished(cluster_of(view).restore))
    return answer(spec_json(wanted) if wanted else None)


def _unfinished(restore: Restore | None) -> Restore:
    if restore is None:
        raise NotFound(NO_RESTORE)
    return restore
