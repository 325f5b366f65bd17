"""Generates HAProxy's lines for a route's response headers and compression. It does no I/O."""

from collections.abc import Iterator

from cluster.extensions.http import HttpRoute
from netplane.relays.http_edge import SCHEME
from netplane.relays.http_site import quoted

_HSTS = "strict-transport-security"
_ADDED = ("set-cookie", "vary")
"""The application's own headers of these names stay: it would break without them."""
_CONDITIONS = {_HSTS: " if { var(txn.https) -m found }", "cache-control": " if { status lt 400 }"}
_BYTES_A_HEADER = 8  # HAProxy's note on each

_TYPES = (
    "text/html text/css text/plain text/xml text/csv text/javascript application/javascript application/json "
    "application/xml application/xhtml+xml application/rss+xml application/atom+xml application/ld+json "
    "application/manifest+json application/wasm image/svg+xml font/ttf font/otf"
)
# Before HAProxy 2.9, the compressor may hold a chunk's last bytes back until the next, which stalls a stream.
# There a response of unknown length is marked as encoded. Only a `tcp-response` rule runs before the
# compressor decides, and only Lua can add a header then. A request can't be sent again after such a rule, so
# each gets a new connection, as a POST does.
_COMPRESSION = f"""\
  compression algo gzip
  compression type {_TYPES}
  http-after-response del-header Accept-Ranges if {{ res.comp }}
.if version_before(2.9)
  retry-on conn-failure
  option http-server-close
  tcp-response inspect-delay 10m
  tcp-response content lua.mark_stream if {{ res.hdr_cnt(content-length) eq 0 }} \
{{ res.hdr_cnt(content-encoding) eq 0 }} {{ status 200:203 }}
  http-response del-header Content-Encoding if {{ res.hdr(content-encoding) -m str identity }}
.endif
"""
_MARK_STREAM = """\
core.register_action("mark_stream", {"tcp-res"}, function(txn)
  txn.http:res_add_header("content-encoding", "identity")
end)
"""


def response_rules(route: HttpRoute) -> str:
    """Return the first lines of a route's backend. They also hold for HAProxy's own redirects and errors."""
    return _COMPRESSION * route.compress + "".join(_headers(route))


def compression_script(rules: str) -> str:
    """Return the Lua program that these rules need, or ""."""
    return _MARK_STREAM if _COMPRESSION in rules else ""


def header_bytes(route: HttpRoute) -> int:
    """Return the room that a route's headers take in a buffer."""
    return sum(len(name) + len(value) + _BYTES_A_HEADER for name, value in route.headers)


def _headers(route: HttpRoute) -> Iterator[str]:
    headers = [(name.lower(), value) for name, value in route.headers]
    if route.hsts and _HSTS not in dict(headers):
        headers.append((_HSTS, "max-age=31536000"))
    if _HSTS in dict(headers):
        yield f"  http-request set-var(txn.https) bool(true) if {{ {SCHEME} -m str https }}\n"
    present = set(_ADDED)
    for name, value in headers:
        if value:
            verb, text = "add" if name in present else "set", _literal(value)
            yield f"  http-after-response {verb}-header {name} {text}{_CONDITIONS.get(name, '')}\n"
        else:
            yield f"  http-after-response del-header {name}\n"
        present.add(name)


def _literal(value: str) -> str:
    """Return a value as one word of a log format. The quotes after `<` keep it from spelling OWN_NAME."""
    return quoted(value.replace("%", "%%")).replace("<", "<''")
