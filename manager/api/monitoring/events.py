"""/events streams the changes of services, nodes, secrets, configs, networks and volumes as JSON lines.

Any manager serves it from what it applies itself. The stream misses nothing of what the filters let pass, or
ends with an event that says so, and then breaks off, so that the docker command fails too.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator

from aiohttp import web

from cluster.api.event_ring import EventsLost, LoggedEvent
from cluster.api.events import FILTERS, INDEX_HEADER, lost_line
from cluster.api.filters import Filters
from cluster.api.request import moment, parse_filters
from cluster.errors import InvalidArgument, Unavailable
from cluster.objects import Node
from cluster.seams import SECOND
from cluster.values.stack_label import STACK
from manager.api.access import ACCESS, Access
from manager.api.caller import caller
from manager.api.monitoring.event_log import EventLog
from manager.api.pacing import pace

EVENT_LOG: web.AppKey[EventLog] = web.AppKey("event_log", EventLog)
_NAMED = FILTERS - {"event", "label", "scope", "type"}
_SCOPE = "swarm"


async def event_log(app: web.Application) -> AsyncIterator[None]:
    """Run the event log while the API is served. For `cleanup_ctx`."""
    access = app[ACCESS]
    log = EventLog(access.store, access.clock)
    app[EVENT_LOG] = log
    following = asyncio.create_task(log.run(), name="event log")
    try:
        yield
    finally:
        following.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await following


async def events(request: web.Request) -> web.StreamResponse:
    """GET /events."""
    access, log = request.app[ACCESS], request.app[EVENT_LOG]
    filters = parse_filters(request, FILTERS)
    since, until = moment(request, "since"), moment(request, "until")
    if since and until and since > until:
        raise InvalidArgument("`since` time cannot be after `until` time")
    ended = 0 < until <= access.clock.now()
    if ended:
        await _known(access, log)
    stacks = caller(request).stacks
    position = log.position_at(since) if since or until else log.end
    headers = {"Content-Type": "application/json", INDEX_HEADER: str(log.index_before(position))}
    response = web.StreamResponse(headers=headers)
    response.enable_chunked_encoding()
    await response.prepare(request)
    if since and since < log.complete_from:
        why = f"events before {log.complete_from / SECOND:.3f} are not all kept by this manager"
        await response.write(lost_line(access.node_id, why, _SCOPE, log.complete_from))
    left = max(until - access.clock.now(), 0) / SECOND if until else None

    async def tell(follow: bool) -> None:
        nonlocal position
        steps = pace(request)
        async for event in log.read(position, follow):
            position += 1
            if (not until or event.at <= until) and _passes(filters, event) and _seen(event, stacks):
                await response.write(event.line)
            await steps.rest()

    try:
        if not ended:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(left):
                    await tell(follow=True)
            await _known(access, log)
        await tell(follow=False)
    except (EventsLost, Unavailable) as error:
        await response.write(lost_line(access.node_id, str(error), _SCOPE, access.clock.now()))
        if request.transport is not None:
            request.transport.close()  # without the end mark: no client takes it for a whole stream
    return response


async def _known(access: Access, log: EventLog) -> None:
    """Wait until the log has every event up to now. Raises Unavailable, EventsLost."""
    await access.confirmed()
    log.catch_up()


def _seen(event: LoggedEvent, stacks: tuple[str, ...]) -> bool:
    """Return whether a user of these stacks may see the event."""
    return not stacks or event.kind == Node.kind or event.labels.get(STACK) in stacks


def _passes(filters: Filters, event: LoggedEvent) -> bool:
    """Docker's filters. One that names an object of another kind lets nothing of this kind pass."""
    return (
        filters.exact("type", event.kind)
        and filters.exact("event", event.action)
        and filters.exact("scope", _SCOPE)
        and filters.labels(event.labels)
        and all(
            kind == event.kind and filters.prefix(kind, event.id, event.name)
            for kind in _NAMED
            if filters.get(kind)
        )
    )
