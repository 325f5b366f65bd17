"""/shoal/history serves the revision history: its versions, the state at each, and their differences."""

from collections.abc import Callable

import msgspec
from aiohttp import web
from msgspec.structs import replace

from cluster.api.documented import LIMIT, SINCE, UNTIL, Query, documented
from cluster.api.request import flag, moment
from cluster.api.spec_json import spec_json
from cluster.engine_json import Json
from cluster.errors import InvalidArgument, NotFound
from cluster.objects import AuditRecord, Node, Secret, Service, StoreObject
from cluster.rbac import Caller, UserRole
from cluster.values.quantities import whole
from cluster.values.stack_label import REVISION, SEEN
from cluster.values.timestamps import parse_timestamp, rfc3339
from manager.admission.lookup import find_service
from manager.api.answer import answer
from manager.api.caller import caller
from manager.api.pacing import computed, list_answer, pace
from manager.api.reads import read, seen
from manager.audit.previous_specs import VERSIONED
from manager.audit.records import describe_change, is_maintenance
from manager.history.past import changes, past, time_of, version_at
from manager.rbac.visible import may_see
from manager.store import View
from manager.store.tables import name_of, stack_of

_SERVICE = Query("service", "Only this service")
_STACK = Query("stack", "Only what belongs to this stack")
_MAINTENANCE = Query("maintenance", "Also list when stacks' maintenance was switched", bool)


@documented(_SERVICE, _STACK, _MAINTENANCE, SINCE, UNTIL, LIMIT, returns=list[Json])
async def list_versions(request: web.Request) -> web.Response:
    """List the revision history, the oldest change first."""
    view, who = (await read(request)).view, caller(request)
    service, stack = service_name(request, view), request.query.get("stack", "")
    since, until = moment(request, "since"), moment(request, "until")
    limit = whole(request.query.get("limit", "0"))
    if limit is None:
        raise InvalidArgument("invalid limit: give a number of revisions")
    switches = flag(request, "maintenance")
    records = [
        record
        for record in view.all(AuditRecord)
        if (record.object_kind in VERSIONED or (switches and is_maintenance(record)))
        and since <= record.created_at
        and (not until or record.created_at <= until)
        and (not who.stacks or record.stack in who.stacks)
        and (not stack or record.stack == stack)
        and (not service or (record.object_kind == Service.kind and service == record.name))
    ]
    return await list_answer(request, map(_version, records[-limit:]))


def _version(record: AuditRecord) -> Json:
    return {
        "Version": record.created_version,
        "Time": rfc3339(record.created_at),
        "User": record.user,
        "Action": record.action,
        "Kind": record.object_kind,
        "ID": record.object_id,
        "Name": record.name,
        "Differences": list(record.differences),
    }


@documented(Query("at", "A revision or a time", required=True), _SERVICE, _STACK, returns=Json)
async def inspect_state(request: web.Request) -> web.Response:
    """Show the specifications as they were at a revision or time."""
    view = (await read(request)).view
    then = await state_at(request, view, request.query.get("at", ""))
    covers = covering(service_name(request, view), request.query.get("stack", ""), who := caller(request))
    steps = pace(request)
    objects = {
        f"{kind.capitalize()}s": [
            msgspec.Raw(msgspec.json.encode(_described(each, who)))
            async for each in steps.each(then.all(cls))
            if covers(each)
        ]
        for kind, cls in VERSIONED.items()
    }
    if request.query.get("service") and not objects["Services"]:
        raise NotFound(f"there was no service {request.query['service']} at version {then.index}")
    return answer({"Version": then.index, "Time": rfc3339(time_of(view, then.index)), **objects})


def _described(obj: StoreObject, who: Caller) -> Json:
    spec = spec_json(getattr(obj, "spec"))  # noqa: B009
    if isinstance(obj, Secret) or not who.may(UserRole.DEPLOYER):
        spec.pop("Data", None)
    hostname = {"Hostname": obj.description.hostname} if isinstance(obj, Node) else {}
    return {"ID": obj.id, **hostname, "Spec": spec}


@documented(
    Query("from", "The earlier revision or time", required=True),
    Query("to", "The later revision or time (default: now)"),
    _SERVICE,
    _STACK,
    returns=Json,
)
async def compare(request: web.Request) -> web.Response:
    """Compare two revisions or times."""
    view = (await read(request)).view
    begin, end = (request.query.get(name, "") for name in ("from", "to"))
    old, new = await state_at(request, view, begin), await state_at(request, view, end or str(view.index))
    covers = covering(service_name(request, view), request.query.get("stack", ""), caller(request))
    differences = await computed(request, view, lambda: differing(old, new, covers))
    return answer({"From": old.index, "To": new.index, "Changes": differences})


async def state_at(request: web.Request, view: View, text: str) -> View:
    """Return the state at the version that a number or a time names. Raises as `version_of`."""
    return await computed(request, view, lambda: past(view, version_of(view, text)))


def differing(
    old: View, new: View, covers: Callable[[StoreObject], bool], *, notable: bool = False
) -> list[Json]:
    """Return the differences of two states, object by object. `notable` adds those that are more than
    records of restarts."""
    return [
        {
            "Action": change.action,
            "Kind": change.object.kind,
            "Name": _name(change.object),
            "Differences": list(describe_change(*change)),
            **({"Notable": list(describe_change(*map(_without_restarts, change)))} if notable else {}),
        }
        for change in changes(old, new)
        if covers(change.object)
    ]


def _without_restarts(obj: StoreObject | None) -> StoreObject | None:
    if not isinstance(obj, Service):
        return obj
    labels = {k: v for k, v in (obj.spec.labels or {}).items() if k != REVISION and not k.startswith(SEEN)}
    return replace(obj, spec=replace(obj.spec, labels=labels))


def _name(obj: StoreObject) -> str:
    return (obj.description.hostname if isinstance(obj, Node) else name_of(obj)) or obj.id


def version_of(view: View, text: str) -> int:
    """Return the version that a number or a time names. Raises InvalidArgument, NotFound,
    FailedPrecondition."""
    if not text:
        raise InvalidArgument("say which moment: a revision, as `shoal history` shows them, or a time")
    return int(text) if text.isascii() and text.isdigit() else version_at(view, parse_timestamp(text))


def service_name(request: web.Request, view: View, what: str | None = None) -> str:
    """Return the name of the service that `service` means; a removed one is found by its name only."""
    what = request.query.get("service", "") if what is None else what
    try:
        return find_service(seen(request, view), what).spec.name if what else ""
    except NotFound:
        return what


def covering(service: str, stack: str, who: Caller) -> Callable[[StoreObject], bool]:
    """Return a filter for the objects asked for: one service, a stack, or all that the caller sees."""

    def covers(obj: StoreObject) -> bool:
        if who.stacks and not may_see(obj, who.stacks):
            return False
        if service:
            return isinstance(obj, Service) and obj.spec.name == service
        return not stack or stack_of(obj) == stack

    return covers
