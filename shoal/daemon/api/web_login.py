"""Serves /shoal/web: the switch of the web port, links that log in, and their sessions."""

import logging
from collections.abc import Callable

import msgspec
from aiohttp import web

from cluster.api.documented import documented
from cluster.api.request import body
from cluster.api.rules import ADMIN, VIEWER
from cluster.engine_json import Json
from cluster.errors import InvalidArgument, NotFound
from cluster.protocol.membership import Membership
from cluster.values.timestamps import rfc3339
from shoal.daemon.api.page import OFF
from shoal.daemon.api.web_port import WEB_PORT, WebPort
from shoal.daemon.auth.callers import CREDENTIAL
from shoal.daemon.auth.logins import LINK_LIFETIME, LINK_ROUTE, SESSION_LIFETIME, Logins
from worker.api.caller import ASKS
from worker.api.http import add_route, answer

log = logging.getLogger("shoal.daemon.web")


class Switch(msgspec.Struct, frozen=True, rename="pascal", forbid_unknown_fields=True):
    """A request has the port (by default the one so far, or 2376), and the names that clients dial."""

    port: int = 0
    names: tuple[str, ...] = ()


def routes(
    app: web.Application,
    port: WebPort,
    logins: Logins,
    membership: Callable[[], Membership | None],
    *,
    web_page: bool,
) -> None:
    """Register the routes. `web_page` is the setting of that name."""

    def address() -> str:
        node = membership()
        return node.address if node is not None else "localhost"

    @documented(returns=Json)
    async def inspect(_: web.Request) -> web.Response:
        """Show this node's web port.

        `Port` is 0 while it is off. `Certificate` is what a client has to trust, and `Names` are in it if the
        node has signed it. `BySetting` says that `web-page` is set. `Issued` has the `Host` below the base
        domain, and its `Certificate` by ACME or the `Reason` for none.
        """
        await port.refresh()
        return answer(
            {
                "Port": port.port,
                "Address": address(),
                "Names": port.names,
                "Certificate": port.certificate(),
                "BySetting": web_page,
                "Issued": port.issued.shown,
            }
        )

    @documented(body=Switch, returns=Json)
    async def switch_on(request: web.Request) -> web.Response:
        """Open this node's web port, which serves the page and the API by TLS to holders of a token.

        It stays on after a restart. A name that the certificate lacks brings a new certificate.
        """
        wanted = await body(request, Switch)
        if not 0 <= wanted.port <= 0xFFFF:
            raise InvalidArgument(f"invalid port {wanted.port}: give a number from 1 to 65535")
        await port.open(wanted.port, wanted.names, (address(), "localhost", "127.0.0.1"))
        log.info("the web port is on", extra={"port": port.port, "user": ASKS.get().name})
        return await inspect(request)

    @documented(returns=Json)
    async def switch_off(request: web.Request) -> web.Response:
        """Close this node's web port, delete its certificate, and end all logins."""
        await port.switch_off()
        await logins.end_all()
        log.info("the web port is off", extra={"user": ASKS.get().name})
        return await inspect(request)

    @documented(returns=Json, status=201)
    async def create_link(request: web.Request) -> web.Response:
        """Create a `Secret` that logs a browser in as the caller, once: `/ui/#/login/SECRET`.

        `Lifetime` and `SessionLifetime` are in ns. A session can't create one.
        """
        if not (web_page or port.port):
            raise NotFound(OFF)
        caller = ASKS.get()
        secret, _ = await logins.new_link(caller, request.get(CREDENTIAL))
        times = {"Lifetime": LINK_LIFETIME, "SessionLifetime": SESSION_LIFETIME}
        return answer({"Secret": secret, "Name": caller.name, **times}, status=201)

    @documented(returns=Json, status=201)
    async def log_in(request: web.Request) -> web.Response:
        """Exchange a link's secret, given as the request's token, for a session's `Token`."""
        credential, caller = request.get(CREDENTIAL), ASKS.get()
        token, expires_at = await logins.new_session(credential.token if credential else "")
        log.info("a browser has logged in", extra={"user": caller.name, "address": caller.address})
        return answer({"Token": token, "ExpiresAt": rfc3339(expires_at)}, status=201)

    @documented(status=204)
    async def log_out(request: web.Request) -> web.Response:
        """End the session whose token the request has."""
        if credential := request.get(CREDENTIAL):
            await logins.end(credential.token)
        return web.Response(status=204)

    app[WEB_PORT] = port
    add_route(app, "GET", "/shoal/web", inspect, VIEWER)
    add_route(app, "POST", "/shoal/web", switch_on, ADMIN)
    add_route(app, "DELETE", "/shoal/web", switch_off, ADMIN)
    add_route(app, "POST", "/shoal/web/links", create_link, VIEWER)
    add_route(app, "POST", LINK_ROUTE, log_in, VIEWER)
    add_route(app, "DELETE", LINK_ROUTE, log_out, VIEWER)
