"""These routes create and remove one-offs, the tasks of `shoal run`."""

from aiohttp import web
from msgspec.structs import replace

from cluster.api.documented import documented
from cluster.api.request import body
from cluster.engine_json import Json
from cluster.errors import Forbidden, NotFound
from cluster.ids import new_id
from cluster.objects import Service, Task
from cluster.protocol.one_offs import RunRequest
from cluster.rbac import Caller, UserRole
from cluster.states import TaskState
from cluster.validation.tunnel import check_run
from manager.admission.lookup import find_service
from manager.admission.services import admit
from manager.api.access import ACCESS
from manager.api.answer import answer
from manager.api.caller import caller, writes
from manager.audit.uses import record_refused_run
from manager.deployments.images.in_force import with_stack_digest
from manager.deployments.images.running import with_image
from manager.one_offs.task import one_off_task
from manager.orchestrator.snapshot import TaskFactory
from manager.rbac import check_changes
from manager.rbac.scoped import scoped, unscoped
from manager.store import Transaction, View

_RECORD = web.RequestKey("refusal_record", str)
"""The leader decides a refused request twice, and this id makes one audit record of both."""


@documented(body=RunRequest, returns=Json, status=201)
async def create_one_off(request: web.Request) -> web.Response:
    """Create a one-off of a service. It takes the right `run`, and starts when a tunnel attaches to it.

    The response has the task's `ID`, and `Warnings` about its volumes.
    """
    wanted, access, who = await body(request, RunRequest), request.app[ACCESS], caller(request)
    what = request.match_info["id"]
    check_run(wanted)

    def create(tx: Transaction) -> Json:
        who.require_right("run")
        if wanted.for_restore:
            who.require(UserRole.ADMIN)
        service, view = find_service(tx, what), unscoped(tx)
        if wanted.user and not who.may(UserRole.ADMIN):  # only a node knows whom an image's user may become
            raise Forbidden(f"only an admin may choose the user of a one-off: leave out -u {wanted.user}")
        factory = TaskFactory(access.rng).at(view)
        service = with_stack_digest(view, service)
        if wanted.image:
            service = _with_other_image(view, who, service, wanted.image, access.clock.now())
        task, notes = one_off_task(view, factory, service, wanted, who.name, access.clock.now())
        view.create(task)
        return {"ID": task.id, "Warnings": notes}

    try:
        return answer(await writes(request).update_retrying(create), status=201)
    except Forbidden as error:
        id, why = request.setdefault(_RECORD, new_id(access.rng)), str(error)
        await access.store.update_retrying(lambda tx: record_refused_run(tx, id, who, what, wanted, why))
        raise


def _with_other_image(view: View, who: Caller, service: Service, image: str, now: int) -> Service:
    """Return the service as an update to this image would leave it. Raises what that update would raise."""
    trial = Transaction(view)
    seen, spec = scoped(trial, who), service.last_good.spec if service.last_good else service.spec
    spec = replace(spec, task_template=with_image(spec.task_template, image))
    who.require(UserRole.DEPLOYER)
    updated = admit(seen, spec, service, now, with_stack=True).service
    seen.update(updated)
    check_changes(trial, who)
    return replace(service, spec=updated.spec, registry_auth=updated.registry_auth, rollout=None)


@documented(returns=Json)
async def remove_one_off(request: web.Request) -> web.Response:
    """Stop and remove a one-off. `Reason` says why the managers had stopped it before, if they had."""
    id = request.match_info["id"]

    def remove(tx: Transaction) -> str:
        task = tx.get(Task, id)
        if task is None or task.one_off is None:
            raise NotFound(f"one-off {id} not found")
        tx.update(replace(task, desired_state=TaskState.REMOVE))
        return task.stopped_because

    return answer({"Reason": await writes(request).update_retrying(remove)})
