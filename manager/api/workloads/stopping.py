"""POST /shoal/services/{id}/stop, /start and /restart are the verbs of `shoal compose`."""

from collections.abc import Callable

from aiohttp import web
from msgspec.structs import replace

from cluster.api.documented import Query, documented
from cluster.api.readiness import ServiceChange
from cluster.api.request import strict_flag
from cluster.errors import Conflict
from cluster.objects import Service
from manager.admission.lookup import find_service
from manager.api.access import ACCESS
from manager.api.answer import answer
from manager.api.caller import writes
from manager.api.workloads.services import admitted
from manager.deployments.releases import newest
from manager.deployments.restarts import has_finished, lacks_tasks, restarted
from manager.orchestrator.jobs.job import is_job
from manager.orchestrator.jobs.job_outcome import with_problems
from manager.orchestrator.stopping import started
from manager.store import Transaction
from manager.store.tables import stack_of

_Verb = Callable[[Transaction, Service, int], Service | None]
"""A verb takes a service and the time in ns, and returns what to write; None if there is nothing to do."""


@documented(returns=ServiceChange)
async def stop(request: web.Request) -> web.Response:
    """Stop a service, which then has `Stopped`.

    It keeps its specification, and neither its schedule nor its load starts a task. Any update starts it.
    """

    def verb(tx: Transaction, old: Service, now: int) -> Service | None:
        if old.stopped or (is_job(old) and has_finished(tx, old)):
            return None
        return with_problems(tx, old, replace(old, stopped=True), now)

    return await _write(request, verb)


@documented(returns=ServiceChange)
async def start(request: web.Request) -> web.Response:
    """Start a service that is stopped, or whose tasks have failed for good. No job runs again."""

    def verb(tx: Transaction, old: Service, now: int) -> Service | None:
        if not (old.stopped or lacks_tasks(tx, old, now)):
            return None
        return started(old, tx.index)

    return await _write(request, verb)


@documented(Query("again", "Run a job, or a service that has finished, again", bool), returns=ServiceChange)
async def restart(request: web.Request) -> web.Response:
    """Replace a service's tasks by a rolling update, or start it if it is stopped."""
    again = strict_flag(request, "again")

    def verb(tx: Transaction, old: Service, now: int) -> Service | None:
        is_work = is_job(old) or has_finished(tx, old)
        if old.stopped and not (again and is_work):
            return started(old, tx.index)
        if is_work and not again:
            return None
        new = admitted(request, tx, restarted(old.spec), old).service
        return replace(new, allows_empty_volumes=old.allows_empty_volumes)

    return await _write(request, verb)


async def _write(request: web.Request, verb: _Verb) -> web.Response:
    def write(tx: Transaction) -> ServiceChange:
        old = find_service(tx, request.match_info["id"])
        if (release := newest(tx, stack_of(old))) and release.status.active:
            raise Conflict(
                f"release {release.number} of stack {release.stack} is being deployed: wait for it, or end "
                f"it with `shoal cancel --stack {release.stack}`"
            )
        if (new := verb(tx, old, request.app[ACCESS].clock.now())) is not None:
            tx.update(new)
        return ServiceChange(changed=new is not None)

    return answer(await writes(request).update_retrying(write))
