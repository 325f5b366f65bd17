"""The manager's application adds to each route a version prefix, Docker's errors, and forwarding."""

import logging
from collections.abc import Awaitable, Callable
from pkgutil import resolve_name

from aiohttp import web

from cluster.api.request import check_api_version, flag, refusal, refusal_code
from cluster.errors import ERROR_CODE, OVERRIDES, ErrorCode, ShoalError, Unavailable
from cluster.seams import MILLISECOND
from manager.api import reads
from manager.api.access import ACCESS, OVERVIEWS, Access, SelfLeads
from manager.api.answer import answer
from manager.api.caller import QUOTA_TURN
from manager.api.encoded import ENCODED, Encoded
from manager.api.membership import swarm
from manager.api.monitoring import events
from manager.api.routes import FORWARDED, NOT_DONE, ROUTES, Where
from manager.api.security import audit, users
from manager.api.storage import scheduled_backups
from manager.overview import Overviews
from manager.problems.monitor import Monitor
from manager.raft.errors import NotLeader
from manager.rbac import Visible
from manager.serving.routing import ignore_versions

log = logging.getLogger("shoal.api")

Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]
MAX_BODY = 4 << 20  # a config's 1000 KiB in base64 fits
_ATTEMPTS = 40
_CATCH_UP = 25 * MILLISECOND


def engine_app(access: Access, *extra: web.RouteDef, monitor: Monitor | None = None) -> web.Application:
    """Return the application that serves `ROUTES`, and `extra` routes without a version prefix.

    A manager's applications share one `monitor`.
    """
    app = web.Application(middlewares=[errors], client_max_size=MAX_BODY)
    app[ACCESS] = access
    app[QUOTA_TURN] = access.store.claims
    app[ENCODED] = Encoded(access.store.turns)
    app[reads.VISIBLE] = Visible()
    app[OVERVIEWS] = Overviews(monitor)
    app.cleanup_ctx.append(events.event_log)
    app.on_response_prepare.append(reads.label)
    for route in ROUTES:
        handler = _ANSWERED[route.where](_HANDLERS[route.handler])
        app.add_routes([web.route(route.method, route.path, handler)])  # a GET brings its HEAD
    app.router.add_get("/internal/info", swarm.swarm_info)
    app.router.add_get("/internal/users", users.known_users)
    app.router.add_get("/internal/audit", audit.later_records)
    app.router.add_get("/internal/backup", scheduled_backups.own_record)
    app.router.add_get("/internal/backup/due", scheduled_backups.has_work)
    app.add_routes(extra)
    ignore_versions(app)
    return app


def on_the_leader(handler: Handler) -> Handler:
    """Wrap a handler so that it runs on the leader; a follower forwards the request unchanged.

    A manager that turns out not to lead any more has certainly not written, so the request is passed on; one
    that was forwarded already is refused instead, and the manager that forwarded it looks for the new leader.
    """

    async def handle(request: web.Request) -> web.StreamResponse:
        access = request.app[ACCESS]
        await request.read()
        forwarded = FORWARDED in request.headers
        for _ in range(_ATTEMPTS):
            try:
                if access.leading():
                    return await _decide(request, handler)
                if forwarded:
                    raise NotLeader(access.known_leader() or None)
                return await access.forward(request)
            except NotLeader:
                if forwarded:
                    raise
            except SelfLeads:
                await access.clock.sleep(_CATCH_UP)  # elected, but still applying what its predecessors wrote
        raise Unavailable(access.no_leader())

    return handle


def local_unless_lagging(handler: Handler) -> Handler:
    """Wrap a read so that it runs here, or on the leader if this manager lags (its disk is full).

    A client that wants this manager's own state has it all the same.
    """
    by_leader = on_the_leader(handler)

    async def handle(request: web.Request) -> web.StreamResponse:
        access = request.app[ACCESS]
        lags = bool(access.error()) and not access.leading()
        return await (by_leader if lags and reads.wants_confirmed(request) else handler)(request)

    return handle


def prefer_leader(handler: Handler) -> Handler:
    """Wrap a read so that it runs on the leader, unless the client asks for a stale read."""
    by_leader = on_the_leader(handler)

    async def handle(request: web.Request) -> web.StreamResponse:
        return await (by_leader if reads.wants_confirmed(request) else handler)(request)

    return handle


def local_when_following(handler: Handler) -> Handler:
    """Wrap a log handler so that it runs on the leader, or here if the client follows the logs."""
    by_leader = on_the_leader(handler)

    async def handle(request: web.Request) -> web.StreamResponse:
        if FORWARDED in request.headers or not flag(request, "follow"):
            return await by_leader(request)
        await reads.confirm(request)
        return await handler(request)

    return handle


_ANSWERED: dict[Where, Callable[[Handler], Handler]] = {
    Where.LEADER: on_the_leader,
    Where.PREFER_LEADER: prefer_leader,
    Where.LOGS: local_when_following,
    Where.LOCAL: local_unless_lagging,
    Where.ALWAYS_LOCAL: lambda handler: handler,
}


async def _decide(request: web.Request, handler: Handler) -> web.StreamResponse:
    """Run a handler on the leader.

    A refusal says how the state is, so it is decided again on a confirmed one: this manager may have lost its
    leadership without knowing it yet.
    """
    if request.method == "GET":
        return await handler(request)
    try:
        response = await handler(request)
    except Unavailable:
        raise
    except ShoalError:
        await reads.confirm(request)
        response = await handler(request)
    reads.written(request)
    return response


def not_done(message: str) -> web.Response:
    """Return an error that says that the request has had no effect, so the client may try elsewhere."""
    response = problem(Unavailable.status, message)
    response.headers[NOT_DONE] = "1"
    return response


@web.middleware
async def errors(request: web.Request, handler: Handler) -> web.StreamResponse:
    """Turn every exception into an error response of Docker's shape."""
    try:
        check_api_version(request)
        return await handler(request)
    except ShoalError as error:
        return not_done(str(error)) if isinstance(error, NotLeader) else _refusal(request, error)
    except web.HTTPException as error:
        return problem(error.status, refusal(error.status, error.reason), refusal_code(error.status))
    except web.RequestPayloadError as error:
        return problem(400, f"the request body can't be read: {error}")
    except (ConnectionResetError, ConnectionAbortedError):
        raise  # the client went away; nobody is left to answer
    except Exception:
        log.exception("a request failed", extra={"method": request.method, "path": request.path})
        return problem(
            500,
            "internal error of the manager: its log has the details, and `shoal support-bundle` there "
            "collects them for a bug report",
        )


def _refusal(request: web.Request, error: ShoalError) -> web.Response:
    """Return the error with dockerd's `rpc error` prefix: programs compare the whole message."""
    of_docker = request.method != "GET" and "/shoal/" not in request.path
    message = f"rpc error: code = {error.code} desc = {error}" if of_docker and error.code else str(error)
    response = problem(error.status, message, error.error_code)
    if error.overrides:
        response.headers[OVERRIDES] = " ".join(error.overrides)
    return response


def problem(status: int, message: str, error_code: str = ErrorCode.OTHER) -> web.Response:
    """Return an error response, `{"message": …}`."""
    response = answer({"message": message}, status)
    response.headers[ERROR_CODE] = error_code
    return response


async def ping(request: web.Request) -> web.Response:
    """GET /_ping: this manager serves; says nothing of a quorum."""
    return web.Response(text="OK", headers={"Swarm": "active/manager"})


# The table names its handlers by text, as shoald reads it too and needs none of their code.
_HANDLERS: dict[str, Handler] = {
    route.handler: resolve_name(f"manager.api.{route.handler}") for route in ROUTES
}
