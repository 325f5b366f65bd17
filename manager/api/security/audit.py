"""/shoal/audit serves the audit log: who changed what."""

from aiohttp import web

from cluster.api.documented import LIMIT, SINCE, UNTIL, Query, documented
from cluster.api.request import moment, parse_filters
from cluster.engine_json import Json
from cluster.errors import InvalidArgument
from cluster.objects import AuditRecord
from cluster.values.quantities import whole
from cluster.values.timestamps import rfc3339
from manager.api.access import ACCESS
from manager.api.pacing import list_answer, pace
from manager.api.reads import paced_seen, read

_FILTERS = frozenset({"action", "kind", "name", "user"})


@documented(
    SINCE,
    UNTIL,
    LIMIT,
    Query("filters", "Filters as JSON, as in Docker's API: action, kind, name, user"),
    returns=list[Json],
)
async def list_records(request: web.Request) -> web.Response:
    """List the audit log's records, the oldest first."""
    filters = parse_filters(request, _FILTERS)
    since, until = moment(request, "since"), moment(request, "until")
    limit = whole(request.query.get("limit", "0"))
    if limit is None:
        raise InvalidArgument("invalid limit: give a number of records")
    view = (await read(request)).view
    records = [
        record
        async for record in pace(request).each((await paced_seen(request, view)).all(AuditRecord))
        if since <= record.created_at
        and (not until or record.created_at <= until)
        and filters.exact("action", record.action)
        and filters.exact("kind", record.object_kind)
        and filters.exact("user", record.user)
        and filters.prefix("name", record.name, record.object_id)
    ]
    return await list_answer(request, map(shown, records[-limit:]))


async def later_records(request: web.Request) -> web.Response:
    """GET /internal/audit?after=INDEX gives shoald this manager's records after that index."""
    after = whole(request.query.get("after", "")) or 0
    records = request.app[ACCESS].store.view().all(AuditRecord)
    return await list_answer(request, (shown(each) for each in records if each.created_version > after))


def shown(record: AuditRecord) -> Json:
    """Return an audit record's JSON."""
    return {
        "Index": record.created_version,
        "Time": rfc3339(record.created_at),
        "User": record.user,
        "Address": record.address,
        "Action": record.action,
        "Kind": record.object_kind,
        "ID": record.object_id,
        "Name": record.name,
        "Differences": list(record.differences),
    }
