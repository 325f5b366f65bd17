"""/services creates, lists, inspects, updates, rolls back and deletes services."""

import base64
import binascii
import logging
from collections.abc import Callable, Collection, Iterable, Sequence
from contextlib import suppress
from functools import partial
from operator import itemgetter

import msgspec
from aiohttp import web
from msgspec.structs import replace

from cluster.api.filters import Filters
from cluster.api.request import api_version, body, object_version, parse_filters, strict_flag
from cluster.api.stack_lease import HEADER as LEASE
from cluster.engine_json import service_json
from cluster.errors import InvalidArgument, NotFound
from cluster.ids import new_id
from cluster.objects import Network, Node, Service, Task
from cluster.protocol.diagnosis import DataPath
from cluster.spec import ServiceSpec
from cluster.spec.sent_objects import sent_objects
from cluster.states import TaskState
from cluster.validation.specs import mode_word
from cluster.values.stack_label import IMAGE, STACK
from cluster.volumes.empty_volumes import ALLOW, HEADER, REFUSE
from manager.admission.consent import add_docker_advice, consent_to, split_consent
from manager.admission.data_loss import DataLoss
from manager.admission.lookup import find_service
from manager.admission.predecessors import remember_specs
from manager.admission.references import named
from manager.admission.revisions import login_warnings, with_credential
from manager.admission.services import Admitted, Origin, admit
from manager.api.access import ACCESS
from manager.api.answer import answer, encoded_answer
from manager.api.caller import caller, writes
from manager.api.encoded import ENCODED, OF_SERVICES
from manager.api.reads import confirm, state
from manager.api.registries.logins import Offer, settle
from manager.api.versions import STATUS, understood
from manager.deployments.images.logins import has_logins, remember_images
from manager.deployments.images.unresolved import with_kept_digest
from manager.failover.awaited import on_down_node
from manager.orchestrator.jobs.job import is_job, of_iteration
from manager.orchestrator.jobs.replicated_job import is_replicated_job, max_concurrent
from manager.rbac import check_changes
from manager.rbac.scoped import scoped, unscoped
from manager.store import Transaction, View
from manager.task_versions import dirty
from manager.versions.payloads import outdated_warnings, route_warnings

log = logging.getLogger("shoal.api")

_FILTERS = frozenset({"id", "label", "mode", "name", "runtime"})


async def list_services(request: web.Request) -> web.Response:
    """GET /services."""
    filters = parse_filters(request, _FILTERS)
    with_status = api_version(request) >= STATUS and strict_flag(request, "status")
    view = await state(request)
    encoded = request.app[ENCODED]

    def made() -> bytes:
        stack = filters.label_value(STACK)
        candidates = view.of_stack(Service, stack) if stack else view.all(Service)
        services = [service for service in candidates if not filters or _listed(service, filters)]
        return encoded.services(view, services, partial(_status, view) if with_status else None)

    what = ("services", request.query.get("filters", ""), with_status)
    return encoded_answer(await encoded.answer(what, view, OF_SERVICES, made))


def _listed(service: Service, filters: Filters) -> bool:
    return (
        filters.prefix("id", service.id)
        and filters.prefix("name", service.spec.name)
        and filters.swarm_labels(service.spec.labels)
        and filters.exact("runtime", service.spec.task_template.runtime or "container")
        and filters.exact("mode", mode_word(service.spec))
    )


async def inspect_service(request: web.Request) -> web.Response:
    """GET /services/{id}."""
    view = await state(request)
    service = find_service(view, request.match_info["id"])
    defaults = strict_flag(request, "insertDefaults")
    return answer(service_json(service, partial(view.get, Network), insert_defaults=defaults))


def _status(view: View, service: Service) -> tuple[int, int, int]:
    """Count a service's running, desired and completed tasks."""
    tasks = view.tasks_of_service(service.id)
    if is_job(service):
        return _job_status(view, service, tasks)
    wanted = [task for task in tasks if not task.desired_state.stops and not on_down_node(view, task)]
    running = sum(task.status.state is TaskState.RUNNING for task in wanted)
    mode = service.spec.mode
    desired = len(wanted) if mode.replicated is None else mode.replicated.replicas or 0
    return running, 0 if service.stopped else desired, 0


def _job_status(view: View, service: Service, tasks: Iterable[Task]) -> tuple[int, int, int]:
    """Count the tasks of a job's present iteration. As in SwarmKit, a replicated job desires as many as may
    run at once, a global one those that have not completed yet."""
    present = [task for task in tasks if of_iteration(service, task)]
    done = {(task.slot or task.node_id) for task in present if task.status.state is TaskState.COMPLETE}
    wanted = [
        task
        for task in present
        if task.status.state is not TaskState.COMPLETE and not task.desired_state.stops
    ]
    running = sum(task.status.state is TaskState.RUNNING and not on_down_node(view, task) for task in wanted)
    desired = max_concurrent(service) if is_replicated_job(service) else len(wanted)
    return running, 0 if service.stopped else desired, len(done)


async def create_service(request: web.Request) -> web.Response:
    """POST /services/create."""
    access = request.app[ACCESS]
    spec = understood(await body(request, ServiceSpec), api_version(request))
    ((auth, told),) = await settled_logins(request, [("", spec, registry_auth(request))])
    id = new_id(access.rng)
    warnings = await _write(request, lambda tx, vacant: created(request, tx, spec, id, auth, vacant))
    return answer({"ID": id, "Warnings": warnings + told or None}, status=201)


def created(
    request: web.Request,
    tx: Transaction,
    spec: ServiceSpec,
    id: str,
    auth: str,
    vacant: Collection[DataPath] = (),
) -> list[str]:
    """Write a new service, and return the warnings. Raises ShoalError."""
    service, warnings, _ = admitted(
        request, tx, named(tx, spec, request.app[ACCESS].rng), None, new_id=id, vacant=vacant
    )
    if auth:
        service = with_credential(service, service, auth)
        warnings = warnings + login_warnings(service, None)
    tx.create(replace(service, sent_objects=sent_objects(spec.task_template)))
    return warnings


def admitted(
    request: web.Request,
    tx: Transaction,
    spec: ServiceSpec,
    old: Service | None,
    origin: Origin = Origin.USER,
    new_id: str = "",
    vacant: Collection[DataPath] = (),
) -> Admitted:
    """Admit a request's write, with what its header or label says about empty volumes. Raises ShoalError."""
    now, asked = request.app[ACCESS].clock.now(), request.headers.get(HEADER)
    from_shoal = asked is not None or LEASE in request.headers
    spec, consent = split_consent(spec)
    kept: list[str] = []
    if origin is Origin.USER and not from_shoal and spec.labels and IMAGE in spec.labels:
        spec, kept = with_kept_digest(unscoped(tx), spec, old)
    attempt = partial(
        admit, tx, spec, old, now, origin=origin, new_id=new_id, from_shoal=from_shoal, vacant=vacant
    )
    try:
        result = attempt(allow_empty_volumes=asked == ALLOW, refuse_empty_volumes=asked == REFUSE)
    except DataLoss as refusal:
        if consent != consent_to(refusal):
            # A caller who may not make the change learns nothing of the volumes.
            (tx.create if old is None else tx.update)(refusal.service)
            check_changes(tx, caller(request))
            if not from_shoal and "/shoal/" not in request.path:
                add_docker_advice(refusal, is_new=old is None, is_rollback=origin is Origin.ROLLBACK)
            raise
        result = attempt(allow_empty_volumes=True)
    return result._replace(warnings=[*kept, *result.warnings]) if kept else result


async def update_service(request: web.Request) -> web.Response:
    """POST /services/{id}/update, also `rollback=previous`."""
    index = object_version(request, "service")
    rollback = request.query.get("rollback", "")
    if rollback not in ("", "none", "previous"):
        raise InvalidArgument(f"unrecognized rollback option {rollback}")
    auth_from = request.query.get("registryAuthFrom", "")
    if auth_from not in ("", "spec", "previous-spec"):
        raise InvalidArgument(f"unsupported registryAuthFrom {auth_from!r}: spec or previous-spec")
    spec = understood(await body(request, ServiceSpec), api_version(request))
    origin = Origin.ROLLBACK if rollback == "previous" else Origin.USER
    write = request.match_info["id"], spec, registry_auth(request)
    ((auth, told),) = await settled_logins(request, [write], origin)

    def update(tx: Transaction, vacant: Collection[DataPath] = ()) -> list[str]:
        old = find_service(tx, request.match_info["id"])
        return updated(request, tx, spec, old, index, auth, origin, vacant) + told

    return answer({"Warnings": await _write(request, update) or None})


async def _write(
    request: web.Request, write: Callable[[Transaction, Collection[DataPath]], list[str]]
) -> list[str]:
    """Write a service, and return the warnings. Before a loss of data is refused, the nodes are asked."""
    try:
        return await writes(request).update_retrying(lambda tx: write(tx, ()))
    except DataLoss as refusal:
        if not (vacant := await request.app[ACCESS].agents.vacant(refusal.at_stake)):
            raise
        return await writes(request).update_retrying(lambda tx: write(tx, vacant))


def updated(
    request: web.Request,
    tx: Transaction,
    spec: ServiceSpec,
    old: Service,
    version: int,
    auth: str,
    origin: Origin = Origin.USER,
    vacant: Collection[DataPath] = (),
) -> list[str]:
    """Write a service that was read at `version`, and return the warnings. Raises ShoalError."""
    request.app[ACCESS].store.check_version(old, version)
    service, warnings, _ = admitted(request, tx, spec, old, origin, vacant=vacant)
    if origin is Origin.USER:
        service = replace(service, sent_objects=sent_objects(spec.task_template))
    else:
        warnings += outdated_warnings(tx, service.spec) + route_warnings(tx, service)
    service = with_credential(service, old, auth)
    tx.update(service)  # unchanged, too: a new version
    return warnings + login_warnings(service, old)


async def delete_service(request: web.Request) -> web.Response:
    """DELETE /services/{id}."""
    what = request.match_info["id"]

    def delete(tx: Transaction) -> None:
        remove(tx, find_service(tx, what), request.app[ACCESS].clock.now())

    await writes(request).update_retrying(delete)
    return web.Response()


def remove(tx: Transaction, service: Service, now: int) -> None:
    """Delete a service. Its stack remembers what a service that returns under its name needs."""
    if service.spec.labels and STACK in service.spec.labels:
        remember_images(unscoped(tx), service.spec.labels[STACK], [service])
        remember_specs(unscoped(tx), service.spec.labels[STACK], [service], now)
    tx.delete(Service, service.id)


async def settled_logins(
    request: web.Request, wanted: Sequence[tuple[str, ServiceSpec, str]], origin: Origin = Origin.USER
) -> list[tuple[str, list[str]]]:
    """Return the login to store ("" for no change) and the warnings, for each write of a service.

    A write has the service's name or id ("" if it is new), the spec and the client's login.
    """
    if any(map(itemgetter(2), wanted)):  # a client has sent a login
        view = (await confirm(request)).view
    else:  # a service may still get a login from another of its stack
        view = request.app[ACCESS].store.view()
        stacks = {spec.labels[STACK] for _, spec, _ in wanted if spec.labels and STACK in spec.labels}
        if not any(map(partial(has_logins, view), stacks)):
            return [("", [])] * len(wanted)
    visible, offers = scoped(Transaction(view), caller(request)), []
    for name, spec, login in wanted:
        old = None
        with suppress(NotFound, InvalidArgument):  # the write itself reports that
            old = find_service(visible, name) if name else None
        coming = (old.previous_spec if old and origin is Origin.ROLLBACK else None) or spec
        stack = (coming.labels or {}).get(STACK, "")
        offers.append(Offer(stack, coming.task_template.image, old, login, coming.name or name))
    return [
        (outcome.login if offer.login or outcome.change else "", [outcome.warning] if outcome.warning else [])
        for offer, outcome in zip(offers, await settle(request, view, offers), strict=True)
    ]


def registry_auth(request: web.Request) -> str:
    """Return the X-Registry-Auth header, as `checked_credential` does."""
    header = request.headers.get("X-Registry-Auth", "")
    return checked_credential(header) if header else ""


def checked_credential(text: str) -> str:
    """Return a credential (base64url JSON) as given; "" if it is empty or can't be read, as with dockerd."""
    given = text.strip()
    if not given:
        return ""
    try:
        decoded = msgspec.json.decode(base64.urlsafe_b64decode(given + "=" * (-len(given) % 4)))
    except (msgspec.MsgspecError, binascii.Error, ValueError) as error:
        log.info("a request's credentials are ignored: they can't be read", extra={"reason": str(error)})
        return ""
    return given if decoded and isinstance(decoded, dict) else ""


def up_to_date(view: View, task: Task) -> bool:
    """Return whether the task runs its service's present spec; false when the service is gone."""
    service = view.get(Service, task.service_id)
    if service is None or not of_iteration(service, task):
        return False
    return not dirty(service, task, view.get(Node, task.node_id))
