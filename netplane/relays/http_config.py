"""Generates the configuration with which HAProxy starts. It does no I/O.

The frame has the settings and the frontend, which finds a request's backend in a map. Host names and paths
stand only in that map, and their alphabet has no blank, quote or line end (cluster.extensions.http). Maps,
servers and certificates change while the process runs (`http_layout`, `http_process`); another frame or other
options of a backend (`http_backends`) need a new process.

An ACME server requests a challenge page at each host name (RFC 8555, 8.3). The answer follows from the page's
name and the cluster's account, so every node can give it.
"""

import re
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from cluster.objects.ingress import Edge
from netplane.relays.http_backends import Backend, Options, sections
from netplane.relays.http_edge import HOST, connection_lines, request_lines
from netplane.relays.http_layout import (
    AUTHORITY,
    CLOSED,
    KEPT,
    UNAVAILABLE,
    Layout,
    map_text,
    place,
    with_spares,
)
from netplane.relays.http_pages import file_name, page_script
from netplane.relays.http_unanswered import ANSWER_SECONDS, BROKEN_OFF, COUNTING

KNOWN, STEERED, RETIRING, ACCOUNT = "known", "steered", "retiring", "account"
"""The map STATE has these keys: the node has the managers' routes; the process has had the changes that came
while it started; a newer process takes the connections; the cluster's ACME account."""
KEEP_ALIVE_SECONDS = 60
PAUSE_SECONDS = 3600
"""A client may pause a download for so long. TCP keepalive finds a client that has vanished much sooner."""

# A buffer holds a request's or an answer's head: 32 KiB, HAProxy's notes on each header, and those it adds.
# The end of a head counts as a header.
_BUFFER_BYTES, _RESERVED_BYTES, _ROUTE_HEADER_BYTES = 36864, 2048, 1536
_SCRIPT = '.if feature(LUA)\n  lua-load-per-thread "${SCRIPT}"\n.endif\n'
_GLOBAL = f"""\
global
  hard-stop-after 1h
  stats socket "fd@${{STATS}}" level admin
  tune.http.maxhdr 501

defaults
  mode http
  timeout connect 2s
  timeout http-request 10s
  timeout http-keep-alive {KEEP_ALIVE_SECONDS}s
  timeout client {PAUSE_SECONDS}s
  timeout server {ANSWER_SECONDS}s
  timeout tunnel 24h
  balance roundrobin
  http-reuse always
  option clitcpka
  clitcpka-idle 60s
  clitcpka-intvl 15s
  clitcpka-cnt 6
  option srvtcpka
  srvtcpka-idle 5s
  srvtcpka-intvl 2s
  srvtcpka-cnt 7
  option redispatch 1
  retries 3
  retry-on conn-failure
  http-error status 502 content-type text/plain string "{BROKEN_OFF}"
  http-error status 503 content-type text/plain string "No task of this service can answer now.\\n"
  http-error status 504 content-type text/plain string "The service did not answer in time.\\n"

frontend http
"""
_HANDOVER = """\
  tcp-request inspect-delay 500ms
  tcp-request content accept if { str(steered),map_str("${STATE}") -m found } || WAIT_END
  http-after-response set-header Connection close \
if { str(retiring),map_str("${STATE}") -m found } !{ status 101 }
"""
_CHALLENGE = "{ path_reg ^/[.]well-known/acme-challenge/[A-Za-z0-9_-]+$ }"
_ANSWER = f"""\
  http-request return status 200 content-type text/plain \
lf-string "%[path,field(-1,/)].%[str(account),map_str(${{STATE}})]" \
if {_CHALLENGE} {{ str(account),map_str("${{STATE}}") -m found }}
"""
_INVALID_TOKEN = f"""\
  http-request return status 404 content-type text/plain string "This is no ACME challenge.\\n" \
if !{_CHALLENGE}
"""
_IN_MAINTENANCE = """\
  http-request return status 503 content-type text/plain string "Down for maintenance.\\n" hdr Retry-After 60
"""
# A request without a route names no backend, and so gets the default one.
# The first section is the faster one, but can't answer for a task that ends during an upload, or after an
# interim answer (`http_unanswered`). A backend whose name is in STATE has been found unfit for it.
# The last rule never runs: HAProxy loads only the maps that a rule names.
_ROUTING = f"""\
  http-request set-var(txn.path) path
  http-request set-var(txn.service) {HOST},concat(,txn.path,/),map_beg("${{ROUTES}}")
  http-request set-var(txn.service) {HOST},regsub(^[^.]+,*),concat(,txn.path,/),map_beg("${{ROUTES}}") \
unless {{ var(txn.service) -m found }}
  acl unfit var(txn.service),map_str("${{STATE}}") -m found
  acl kept var(txn.service),concat({KEPT}),map_str("${{STATE}}") -m found
  use_backend %[var(txn.service)] if METH_GET !unfit !{{ req.hdr_val(content-length) gt 0 }}
  use_backend %[var(txn.service)] if kept !unfit !{{ req.hdr(expect) -m found }} \
{{ req.body_len,set-var(txn.arrived) -m found }} \
{{ req.hdr_val(content-length),sub(txn.arrived) -m int le 0 }}
  use_backend %[var(txn.service)].once
  default_backend nowhere

backend nowhere
{_ANSWER}\
  http-request return status 404 content-type text/plain string "No service has this host name and path.\\n" \
if {{ str(known),map_str("${{STATE}}") -m found }}
  http-request return status 503 content-type text/plain string "This node does not know its routes yet.\\n" \
hdr Retry-After 1
  http-request set-var(txn.owner) var(txn.service),map_str("${{OWNERS}}")
"""
_DIRECT = Edge()
_BY_TLS = ' ssl strict-sni alpn h2,http/1.1 crt-list "${CERTIFICATES}"'
_HOSTS_A_LINE = 100  # a command holds no more
_PATH = re.compile(r"/proc/self/fd/[0-9]+")
_LINE = re.compile(r"'crt-list' : error processing line ([0-9]+)")
_BACKEND = re.compile(r"\bb[0-9]+-[0-9a-f]{16}\b")


class Listed(NamedTuple):
    """A line of HAProxy's crt-list serves a certificate, with its key, for these host names; none: for all
    that it lists."""

    text: str
    hosts: tuple[str, ...]


class Configuration(NamedTuple):
    """The proxy starts with this configuration text, the map of host names and paths that it refers to, and
    the certificates, each with its key. `hosts` lists the host names for which each is served. `options` has
    those of each backend in `layout`."""

    text: str
    routes: str
    certificates: tuple[str, ...] = ()
    hosts: tuple[tuple[str, ...], ...] = ()
    layout: Layout = Layout({}, {}, {})
    options: Mapping[str, Options] = {}
    state: Mapping[str, str] = {}
    files: Mapping[str, str] = {}  # further ones that the text names: pages and their script


def frame(edge: Edge = _DIRECT) -> str:
    """Return the part of the configuration that no route changes."""
    binds = "".join(map(_bind, ("HTTP", "HTTP6"))) + "".join(
        _bind(name, _BY_TLS) for name in ("HTTPS", "HTTPS6")
    )
    own = sections(AUTHORITY, Options(_ANSWER + _INVALID_TOKEN)) + sections(UNAVAILABLE, Options())
    own += sections(CLOSED, Options(_IN_MAINTENANCE))
    rules = (connection_lines(edge), _HANDOVER, request_lines(edge), COUNTING, _ROUTING)
    return "".join((_GLOBAL, binds, *rules, own))


def assembled(
    head: str, wanted: Sequence[Backend], usual: Sequence[Options], state: Mapping[str, str]
) -> Configuration:
    """Return the configuration, without certificates, of a frame with these backends and with spare ones."""
    options = with_spares(wanted, usual)
    layout = place(Layout(dict.fromkeys(options, ""), {}, {}), wanted, challenges=ACCOUNT in state).layout
    first = {each.sections: name for name, each in reversed(options.items())}  # backends share a userlist
    text = "".join(
        sections(
            name, each if first[each.sections] == name else Options(each.rules), layout.servers.get(name, ())
        )
        for name, each in options.items()
    )
    pages = sorted({page for each in options.values() for page in each.pages})
    files = {file_name(page): page for page in pages} | {"SCRIPT": page_script(pages)}
    more = max([0, *(each.header_bytes - _ROUTE_HEADER_BYTES for each in options.values())])
    tuning = f"global\n  tune.bufsize {_BUFFER_BYTES + more}\n  tune.maxrewrite {_RESERVED_BYTES + more}\n"
    routes = map_text(layout.routes)
    return Configuration(
        tuning + _SCRIPT + head + text, routes, layout=layout, options=options, state=state, files=files
    )


def flags(*, known: bool, acme_account: str) -> dict[str, str]:
    """Return the entries of the map STATE that all processes share."""
    return {key: value for key, value in ((KNOWN, "1" if known else ""), (ACCOUNT, acme_account)) if value}


def certificate_list(certificates: Sequence[str], hosts: Sequence[tuple[str, ...]]) -> list[Listed]:
    """Return the lines of HAProxy's crt-list. The arguments are the fields of a Configuration."""
    if not hosts:
        return [Listed(text, ()) for text in certificates]
    return [
        Listed(text, names[at : at + _HOSTS_A_LINE])
        for text, names in zip(certificates, hosts, strict=True)
        for at in range(0, len(names), _HOSTS_A_LINE)
    ]


def blamed(complaint: str, paths: Sequence[str]) -> int | None:
    """Return which line of the crt-list, whose files are `paths`, HAProxy complains of; None: none."""
    suspects = [paths.index(path) for path in _PATH.findall(complaint) if path in paths]
    suspects += [int(number) - 1 for number in _LINE.findall(complaint) if 0 < int(number) <= len(paths)]
    return suspects[0] if suspects else None


def blamed_options(complaint: str, started: Configuration, path: str) -> Options | None:
    """Return the options that HAProxy complains of, by a backend's name or by a line of the configuration,
    whose file is `path`; None: none."""
    names = _BACKEND.findall(complaint)
    for number in re.findall(rf"\[{re.escape(path)}:([0-9]+)\]", complaint):
        above = started.text.split("\n")[: int(number)]
        names += [line.split()[1].partition(".")[0] for line in above if line.startswith("backend ")][-1:]
    return next((started.options[name] for name in names if name in started.options), None)


def _bind(name: str, how: str = "") -> str:
    return f'.if defined({name})\n  bind "fd@${{{name}}}"{how}\n.endif\n'
