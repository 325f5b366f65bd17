"""This middleware protects an API that listens on TCP from cross-site requests (CSRF).

A browser sends a page's requests to this machine, too, and to loopback: whoever can have a page opened would
be root. Browsers say whose page it is (MDN, "Sec-Fetch-Site" and "Origin"), and send JSON to other sites only
after these have agreed (MDN, "Simple requests"), so both are looked at.
"""

from collections.abc import Mapping
from urllib.parse import urlsplit

from aiohttp import web

from cluster.errors import Forbidden, InvalidArgument
from cluster.values.addresses import ip_or_none
from worker.api.http import Handler

_FOREIGN = frozenset(("cross-site", "same-site"))
_PAGE = frozenset(("/ui", "/ui/"))


@web.middleware
async def own_pages_only(request: web.Request, handler: Handler) -> web.StreamResponse:
    """Refuse cross-site browser requests over TCP; no browser uses a unix socket."""
    transport = request.transport
    if transport is not None and isinstance(transport.get_extra_info("sockname"), tuple):
        tls = transport.get_extra_info("sslcontext") is not None
        link = request.method == "GET" and request.path in _PAGE and _is_navigation(request.headers)
        if is_foreign(request.headers, tls=tls, link=link):
            raise Forbidden("this API refuses cross-site requests from web pages")
    return await handler(request)


def _is_navigation(headers: Mapping[str, str]) -> bool:
    """Tell whether the browser is to show the answer in a window of its own, which no other site can read."""
    return (headers.get("Sec-Fetch-Mode"), headers.get("Sec-Fetch-Dest")) == ("navigate", "document")


def is_foreign(headers: Mapping[str, str], *, tls: bool, link: bool = False) -> bool:
    """Return whether a request comes from another site's page. `link`: the request follows a link to this
    server's web page, which any site may have."""
    host, origin = headers.get("Host", ""), headers.get("Origin")
    site = headers.get("Sec-Fetch-Site", "")
    if site in _FOREIGN and not link:
        return True
    if origin is not None and urlsplit(origin).netloc.lower() != host.lower():
        return True
    # Any name can be made to lead here (DNS rebinding). By TLS the certificate would tell.
    return is_browser(headers) and not tls and not _is_this_machine(host)


def is_browser(headers: Mapping[str, str]) -> bool:
    """Return whether a request has one of the headers that browsers send and no page can remove."""
    agent = headers.get("User-Agent", "")
    return bool(headers.get("Sec-Fetch-Site")) or "Origin" in headers or agent.startswith("Mozilla/")


def _is_this_machine(host: str) -> bool:
    name = urlsplit(f"//{host}").hostname or ""
    return ip_or_none(name) is not None or name == "localhost" or name.endswith(".localhost")


def check_json(headers: Mapping[str, str], body: bytes) -> None:
    """Require the JSON content type for a body, as dockerd does. Raises InvalidArgument."""
    kind = headers.get("Content-Type", "")
    if body and kind.partition(";")[0].strip().lower() != "application/json":
        raise InvalidArgument(f"unsupported Content-Type header ({kind[:80]}): must be 'application/json'")
