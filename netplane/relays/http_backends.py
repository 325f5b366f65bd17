"""Describes each HTTP route as a backend of HAProxy, with a server for each task. It does no I/O.

A request that has reached a task is never sent again: it may be what ended the task. So no request may meet a
connection that the task is just closing. A backend has two sections with the same options. GET and HEAD go to
the first, on connections that are idle for about a second at most. Other requests go to the section
`NAME.once`, and each gets a new connection, unless no close comes unannounced: by HTTP/2, or on a route with
`keep-alive`. Then the first section takes them too, if they have arrived whole (`http_config`).
"""

from collections.abc import Iterable, Iterator, Mapping
from functools import lru_cache, partial
from hashlib import sha256
from typing import NamedTuple

from cluster.extensions.http import ACME, H2C, HTTP1, HttpRoute
from cluster.protocol.dataplane import GAP_HELD_FOR
from cluster.seams import SECOND
from netplane.model import Routed
from netplane.relays import http_site
from netplane.relays.http_edge import HOST, SCHEME
from netplane.relays.http_pages import error_rules, maintenance_rules
from netplane.relays.http_redirects import LOOK_UP, UNLESS_PLAIN
from netplane.relays.http_responses import header_bytes, response_rules
from netplane.relays.http_site import Passwords
from netplane.relays.http_unanswered import ACTION, FILTER, TRIAL_SERVER

ONCE = ".once"
WAITING_SERVER = "wake"
"""This begins the name of the server at which requests wait: the virtual IP, which answers no connection."""
OWN_NAME = "<backend>"
"""In options, this stands for the name of the backend's first section, which has its stick table."""
MAINTENANCE = "MAINTENANCE:"
"""This begins the names and the owner of the backend that answers for a route in maintenance. So its 503s
count for no service. No request has such a name, as host names are looked up in lower case."""
CHALLENGES = "/.well-known/acme-challenge/"

# Behind a trusted proxy, the client does not come to this node's port.
_SECURE = """\
  acl secure {scheme} -m str https
{look_up}\
  http-request redirect prefix https://%[{host}] code 308 if !secure {{ var(txn.proxied) -m found }}{unless}
  http-request redirect prefix https://%[{host}]{port} code 308 if !secure{unless}
"""
# A request waits a minute for the first task to start and to listen. HAProxy pauses for a second only before
# a retry at the same server, and with round-robin it always takes another. A hash without its header balances
# in turn, too, and leaves the choice to `redispatch`.
_PATIENT = """\
  timeout connect 1s
  retries 60
  option redispatch 2
  balance hdr(Shoal-Balance)
  hash-type consistent
  http-request del-header Shoal-Balance
"""
# Three attempts to connect outlast a gap. The daemon ends an attempt as soon as its server is withdrawn
# (`http_process`).
_HOLDING = f"  timeout connect {GAP_HELD_FOR // 3 // SECOND}s\n"
_STICKY = "\n  dynamic-cookie-key"
_KEPT = "kept"
"""In a server's name, this protocol is HTTP/1.1 on connections that are kept for every method."""
# HAProxy has no limit for a connection's idle time. At each of these intervals it halves its estimate of the
# need, and closes half of the connections beyond that: 100 are gone after 0.9 s, and 10,000 after 1.7 s.
# gunicorn closes them after 2 s. All servers have the same interval: one timer serves them, and a shorter
# interval would wait for a longer one.
_POOL = "pool-max-conn -1 pool-purge-delay 100ms"
# uWSGI closes the connection after each answer, and does not say so. It can be told by the missing `Date`,
# which RFC 9110 (6.6.1) demands of these answers. With its name in STATE, a backend uses only `NAME.once`.
_LEARNING = """\
  http-response set-map("${STATE}") %[be_name] 1 if !{ res.fhdr(date) -m found } { status 200:399 }
"""


class Options(NamedTuple):
    """These lines of configuration set a backend apart. No command changes them in a running process.

    `rules` stand in both sections, a `stick-table` line only in the first. `sections` follow the backend, as
    a `userlist` does; equal ones stand there once. For sticky sessions the rules have `cookie NAME insert
    dynamic` and a `dynamic-cookie-key`: the cookie then stands for a task's address, on every node alike.
    """

    rules: str = ""
    sections: str = ""
    pages: tuple[str, ...] = ()  # the rules name these by their digests
    header_bytes: int = 0  # the rules add so much to a response

    @property
    def sticky(self) -> bool:
        """Return whether a cookie picks the task."""
        return _STICKY in self.rules

    @property
    def holding(self) -> bool:
        """Return whether an attempt to connect lasts long, so that requests can wait out a gap."""
        return _HOLDING in self.rules


class Backend(NamedTuple):
    """The requests for `names`, each a host name with a path, go to `servers`, by their names.

    `challenged` are the names at which the node answers an ACME server. `refused`: HAProxy does not take the
    options, so the names get 503.
    """

    service_id: str
    names: tuple[str, ...]
    options: Options
    servers: frozenset[str]
    challenged: tuple[str, ...] = ()
    refused: bool = False


def backends(
    services: Mapping[str, Routed], https_port: int = 443, passwords: Passwords | None = None
) -> list[Backend]:
    """Return a backend for each route of `services`, which are keyed by their ingress virtual IPs."""
    wanted = []
    for address, service in sorted(services.items(), key=lambda each: each[1].service_id):
        for port, part in ((service.route.port, service), *service.more_by_port.items()):
            route, servers = part.route, frozenset(_servers(part, address, port))
            site = partial(_with_site, route=route, service=service, passwords=passwords or {})
            options = _with_responses(site(_options(route, https_port, _patience(service))), route)
            challenged = tuple(host + CHALLENGES for host in route.hosts) if route.tls == ACME else ()
            wanted.append(Backend(service.service_id, route.names, options, servers, challenged))
            if service.maintenance is not None and route.redirect is None:
                options = _with_responses(site(_options(route, https_port, "")), route, service.maintenance)
                names = tuple(MAINTENANCE + name for name in route.names)
                wanted.append(Backend(MAINTENANCE + service.service_id, names, options, frozenset()))
    return wanted


def usual_options(https_port: int = 443) -> list[Options]:
    """Return the options of the routes that set none but TLS and how requests wait."""
    return [
        _options(HttpRoute(hosts=(), tls=tls), https_port, patience)
        for patience in ("", _PATIENT, _HOLDING)
        for tls in ("", ACME)
    ]


def _patience(service: Routed) -> str:
    """Return the lines that let requests wait. Among replicas, a request must soon try another instead."""
    if service.sleeps:
        return _PATIENT
    return _HOLDING if service.single or service.waits else ""


def _options(route: HttpRoute, https_port: int, patience: str) -> Options:
    port = "" if https_port in (0, 443) else f":{https_port}"
    look_up, unless = ("", "") if route.password else (LOOK_UP, UNLESS_PLAIN)  # no password in the clear
    secure = (
        _SECURE.format(scheme=SCHEME, host=HOST, port=port, look_up=look_up, unless=unless)
        if route.tls
        else ""
    )
    return Options(secure + patience)


def _with_site(options: Options, route: HttpRoute, service: Routed, passwords: Passwords) -> Options:
    """Add the route's own options. They follow the redirect to HTTPS: no password goes in the clear."""
    own = http_site.rules(route, (part.route for part in service.parts), passwords, OWN_NAME)
    rules = options.rules + own + http_site.cookie(route, service.service_id)
    return Options(rules, options.sections + http_site.user_list(route, passwords))


def _with_responses(options: Options, route: HttpRoute, maintenance: str | None = None) -> Options:
    """Add headers, compression and pages. Pages come last, so that a guarded route's are guarded, too."""
    if maintenance is not None:
        last, pages = maintenance_rules(route, maintenance)
    else:
        last, pages = error_rules(route) if route.pages and not route.redirect else ("", ())
    return Options(response_rules(route) + options.rules + last, options.sections, pages, header_bytes(route))


def _servers(part: Routed, virtual_ip: str, virtual_port: int) -> Iterator[str]:
    if part.is_held:  # see netplane.rules.routes
        yield f"{WAITING_SERVER}_{virtual_ip}_{virtual_port}_{part.route.protocol}"
    ports, on_trial = dict(part.ports), set(part.on_trial)
    protocol = _KEPT if part.route.keep_alive and part.route.protocol == HTTP1 else part.route.protocol
    for address in part.backends:
        kind = TRIAL_SERVER if part.untried or address in on_trial else "task"
        yield f"{kind}_{address}_{ports.get(address, part.route.port)}_{protocol}"


def digest(options: Options) -> str:
    """Return the end of the name of every backend that has these options."""
    return _digest(options.rules, options.sections)


@lru_cache(maxsize=4096)
def _digest(*texts: str) -> str:
    return sha256("\0".join(texts).encode()).hexdigest()[:16]


def server_arguments(server: str, section: str) -> str:
    """Return what follows a server's name in the configuration, and in the command `add server`."""
    kind, address, port, protocol = server.split("_")
    kept = kind != WAITING_SERVER and not (protocol == HTTP1 and section.endswith(ONCE))
    pool = _POOL if kept else "pool-max-conn 0"
    return f"{address}:{port} weight 1 {pool}{' proto h2' if protocol == H2C else ''}"


def keeps_connections(server: str) -> bool:
    """Return whether requests of every method reuse connections to this server."""
    kind, _, _, protocol = server.split("_")
    return kind != WAITING_SERVER and protocol != HTTP1


def server_address(server: str) -> tuple[str, int]:
    """Return the address and the port that a server's name stands for."""
    _, address, port, _ = server.split("_")
    return address, int(port)


def sections(name: str, options: Options, servers: Iterable[str] = ()) -> str:
    """Return the configuration of the backend with this name."""
    rules = options.rules.replace(OWN_NAME, name).splitlines(keepends=True)
    shared = [line for line in rules if not line.lstrip().startswith("stick-table ")]
    text = []
    for section, lines in ((name, [ACTION, _LEARNING, *rules]), (name + ONCE, [FILTER, ACTION, *shared])):
        text += [f"\nbackend {section}\n", *lines]
        text += [f"  server {each} {server_arguments(each, section)}\n" for each in sorted(servers)]
    return "".join(text) + options.sections
