"""A readiness check decides whether a task gets connections. Unlike a health check, it replaces no task."""

import re
from collections.abc import Collection, Iterable
from contextlib import suppress
from typing import NamedTuple

from cluster.errors import InvalidArgument
from cluster.extensions.http import http_routes
from cluster.extensions.options import Extension, Form, Labels, Option, Who
from cluster.extensions.parsers import boolean, number, time
from cluster.seams import SECOND
from cluster.spec import EndpointSpec, ServiceSpec
from cluster.values.ports import port as port_number
from cluster.values.stack_label import EXPOSE

PREFIX = "shoal.ready."
NAMES = ("cmd", "http", "interval", "timeout", "retries")
CMD, HTTP, INTERVAL, TIMEOUT, RETRIES = (PREFIX + name for name in NAMES)
PORTS, STANDBYS = PREFIX + "ports", PREFIX + "standbys"
MAX_PORTS = 32
"""So many of a task's exposed ports count, and so many of those that it serves."""
SETUP_TIMEOUT = 300 * SECOND
"""A server gets this long to set up its data and open its first port."""
_FIRST_RANDOM_PORT = 32768
"""The kernel picks ports from here on for programs that ask for any, as JMX and Erlang do."""
_EXPOSED = re.compile(r"([1-9][0-9]{0,4})(/tcp)?")
_PAGE = re.compile(r":?([0-9]{1,5})(/[!-~]*)?")


class Readiness(NamedTuple):
    """A readiness check runs a shell's `command`, or requests `path` at `port`. Durations are in ns."""

    command: str = ""
    port: int = 0
    path: str = "/"
    interval: int = 5 * SECOND
    timeout: int = 5 * SECOND
    retries: int = 3
    """So many failures in a row take a task out; one success brings it back."""


def readiness(labels: Labels) -> Readiness | None:
    """Return a service's readiness check; None if it has none, or a bad one."""
    if labels and (CMD in labels or HTTP in labels):
        with suppress(InvalidArgument):
            return _build(labels)
    return None


def has_standbys(labels: Labels) -> bool:
    """Return whether a service's readiness check tells its primary from its standbys."""
    return READINESS.by_label[STANDBYS].get(labels) is True


def ready_ports(labels: Labels) -> tuple[int, ...]:
    """Return the TCP ports on which a new task must listen before it counts as running, in rising order."""
    return READINESS.by_label[PORTS].get(labels) or ()


def tcp_ports(exposed: Iterable[str]) -> list[int]:
    """Return the single TCP ports among entries such as `80` and `53/udp`. No program opens a whole range."""
    return sorted({int(match[1]) for match in map(_EXPOSED.fullmatch, exposed) if match})[:MAX_PORTS]


def exposed_ports(labels: Labels) -> list[int]:
    """Return the TCP ports that a service's file exposes."""
    return tcp_ports((labels or {}).get(EXPOSE, "").split(","))


def fixed_ports(ports: Iterable[int], declared: Collection[int]) -> set[int]:
    """Return the ports without those that the kernel may have picked."""
    return {port for port in ports if port < _FIRST_RANDOM_PORT or port in declared}


def routed_ports(spec: ServiceSpec) -> set[int]:
    """Return the container's ports to which HTTP routes lead."""
    return {route.port for route in http_routes(spec) if route.port and route.redirect is None}


def published_targets(spec: ServiceSpec) -> set[int]:
    """Return the container's TCP ports that are published, in the routing mesh or in host mode."""
    return {port.target_port for port in spec.ports if port.protocol in ("", "tcp")}


def outer_ports(labels: Labels, endpoint: EndpointSpec | None) -> set[int]:
    """Return the container's TCP ports that are published or routed."""
    spec = ServiceSpec(labels=dict(labels or {}), endpoint_spec=endpoint)
    return published_targets(spec) | routed_ports(spec)


def _build(labels: Labels) -> Readiness | None:
    given = READINESS.parse(labels, strict=True)
    if given.pop("ports", None) is not None and not given:
        return None
    given.pop("standbys", None)
    if ("command" in given) == ("http" in given):
        raise InvalidArgument(f"a readiness check needs exactly one of the labels {CMD} and {HTTP}")
    port, path = given.pop("http", (0, "/"))
    return Readiness(port=port, path=path, **given)


def _command(text: str) -> str:
    if not text.strip():
        raise InvalidArgument("the command is empty")
    return text.strip()


def _ports(text: str) -> tuple[int, ...]:
    if text.strip() == "none":
        return ()
    return tuple(sorted({port_number(each.strip()) for each in text.split(",")}))


def _page(text: str) -> tuple[int, str]:
    parts = _PAGE.fullmatch(text.strip())
    if parts is None or not 0 < int(parts[1]) < 1 << 16:
        raise InvalidArgument(f"{text!r} is no page: write 8080 or 8080/ready")
    return int(parts[1]), parts[2] or "/"


READINESS = Extension(
    "Readiness check",
    "reference/services.md#readiness-checks",
    [
        Option(
            HTTP,
            _page,
            "Readiness check: a port and path that must answer with 200 to 399",
            "8080/ready",
            on_nodes=True,
        ),
        Option(
            CMD,
            _command,
            "Readiness check: a shell command that must succeed",
            "test -f /ready",
            field="command",
            sensitive=True,
            on_nodes=True,
        ),
        Option(INTERVAL, time(zero=False), "Time between readiness checks (default 5s)", "2s"),
        Option(TIMEOUT, time(zero=False), "Timeout of a readiness check (default 5s)", "1s"),
        Option(RETRIES, number(1, 1000), "Failures in a row that make a task unready (default 3)", "5"),
        Option(
            PORTS,
            _ports,
            "TCP ports of the container that must accept connections before a new task runs, or none",
            "8000,9000",
            form=Form.LIST,
            on_nodes=True,
        ),
        Option(
            STANDBYS,
            boolean,
            "The readiness check finds the primary: a task that fails it runs as a standby",
            "true",
            form=Form.SWITCH,
            on_nodes=True,
        ),
    ],
    who=Who.TEAM,
    build=lambda spec: _build(spec.labels),
    replaces_tasks=True,
)
