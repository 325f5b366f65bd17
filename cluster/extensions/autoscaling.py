"""Autoscaling sets a service's number of replicas from its load. Of several metrics, the one that asks for
the most tasks counts."""

from contextlib import suppress
from typing import NamedTuple

from msgspec.structs import replace

from cluster.errors import InvalidArgument
from cluster.extensions.http import HOST, is_routed
from cluster.extensions.options import Extension, Modes, Option, Who
from cluster.extensions.parsers import number, time
from cluster.seams import SECOND
from cluster.spec import ReplicatedMode, ServiceMode, ServiceSpec
from cluster.values.quantities import whole

PREFIX = "shoal.scale."
MAX, MIN = PREFIX + "max", PREFIX + "min"
CPU, MEMORY, CONNECTIONS = PREFIX + "cpu", PREFIX + "memory", PREFIX + "connections"
REQUESTS = PREFIX + "requests"
PROMETHEUS, TARGET = PREFIX + "prometheus", PREFIX + "target"
UP_AFTER, DOWN_AFTER = PREFIX + "up-after", PREFIX + "down-after"

DEFAULT_DOWN_AFTER = 300 * SECOND
"""As Kubernetes' HorizontalPodAutoscaler has it."""
MAX_AFTER = 3600 * SECOND
MAX_REPLICAS = 100_000
"""Bounds what one request can make the managers hold."""


class Scaling(NamedTuple):
    """A service is autoscaled by these settings. A metric that is 0 or empty does not count."""

    most: int
    least: int = 1
    cpu: float = 0.0
    """The share of the CPUs that each task reserves, else may use, else of one."""
    memory: float = 0.0
    """The share of the memory that each task reserves, else may use."""
    connections: int = 0
    """Open ones to each task."""
    requests: int = 0
    """HTTP requests a second to each task, by the service's host names."""
    query: str = ""
    """PromQL; its value is shared among the tasks."""
    target: float = 0.0
    """How much of it is for each."""
    up_after: int = 0
    """How long the load must have asked for more tasks, in ns."""
    down_after: int = DEFAULT_DOWN_AFTER

    def bounded(self, tasks: int) -> int:
        """Return the number of replicas within the bounds that is nearest to `tasks`."""
        return max(self.least, min(self.most, tasks))


def scaling(spec: ServiceSpec) -> Scaling | None:
    """Return a service's autoscaling settings; None if it has none, or they can't work."""
    if MAX in (spec.labels or ()) and Modes.REPLICATED.include(spec):
        with suppress(InvalidArgument):
            return _build(spec)
    return None


def with_scaled_replicas(spec: ServiceSpec, before: ServiceSpec | None = None) -> ServiceSpec:
    """Return a new spec with the replicas that the service gets. An autoscaled one keeps the number that it
    had `before`, whatever the spec says. So a stack file that names one does not undo what the load did.

    0 switches the service off, unless its load may bring it there, too; any other number switches it on.
    """
    settings = scaling(spec)
    if settings is None:
        return spec
    named = replicas(spec)
    scaled = before is not None and scaling(before) is not None
    present = replicas(before) if before is not None and scaled else named
    if settings.least and 0 in (named, present):
        present = named
    return with_replicas(spec, settings.bounded(present) if present or not settings.least else 0)


def replicas(spec: ServiceSpec) -> int:
    """Return a replicated service's number of replicas; the default is 1."""
    mode = spec.mode.replicated
    return 1 if mode is None or mode.replicas is None else mode.replicas


def with_replicas(spec: ServiceSpec, tasks: int) -> ServiceSpec:
    """Return the spec with another number of replicas."""
    if replicas(spec) == tasks:
        return spec
    mode = replace(spec.mode.replicated or ReplicatedMode(), replicas=tasks)
    return replace(spec, mode=ServiceMode(replicated=mode))


def _build(spec: ServiceSpec) -> Scaling:
    given = AUTOSCALING.parse(spec.labels, strict=True)
    settings = Scaling(**given)
    if settings.least > settings.most:
        raise InvalidArgument(f"label {MIN}: {settings.least} is more than {MAX}, which is {settings.most}")
    if ("query" in given) != ("target" in given):
        raise InvalidArgument(
            f"labels {PROMETHEUS} and {TARGET} go together: a query, and each task's share of its value"
        )
    if not (settings.cpu or settings.memory or settings.connections or settings.requests or settings.query):
        measures = ", ".join((CPU, MEMORY, CONNECTIONS, REQUESTS))
        raise InvalidArgument(f"label {MAX} needs a measure of the load: {measures} or {PROMETHEUS}")
    if not settings.least and not settings.query and not _can_be_asked(spec):
        raise InvalidArgument(
            f"label {MIN}: 0 needs clients that can ask for the first task: publish a port, give the "
            f"service a host name or a network with a virtual address, or use {PROMETHEUS}"
        )
    if settings.requests and not is_routed(spec.labels):
        raise InvalidArgument(f"label {REQUESTS} goes with {HOST} only, by which requests are counted")
    if settings.memory and not memory_of_task(spec):
        raise InvalidArgument(
            f"label {MEMORY} is a share of the memory that tasks reserve or may use, and they have no such "
            "limit: set one"
        )
    return settings


def _can_be_asked(spec: ServiceSpec) -> bool:
    """Whether there is an address at which clients can wait for a task."""
    endpoint = spec.endpoint_spec
    if endpoint is not None and endpoint.mode == "dnsrr":
        return False
    networks = spec.task_template.networks or spec.networks
    published = any(port.publish_mode != "host" for port in spec.ports)
    return published or bool(networks) or is_routed(spec.labels)


def cpus_of_task(spec: ServiceSpec) -> float:
    """Return the CPUs of which `shoal.scale.cpu` is a share."""
    resources = spec.task_template.resources
    reserved = resources.reservations.nano_cpus if resources and resources.reservations else 0
    limit = resources.limits.nano_cpus if resources and resources.limits else 0
    return (reserved or limit or SECOND) / SECOND


def memory_of_task(spec: ServiceSpec) -> int:
    """Return the bytes of which `shoal.scale.memory` is a share; 0 without a reservation or limit."""
    resources = spec.task_template.resources
    reserved = resources.reservations.memory_bytes if resources and resources.reservations else 0
    limit = resources.limits.memory_bytes if resources and resources.limits else 0
    return reserved or limit


def _percent(text: str) -> float:
    if not (percent := whole(text.strip().removesuffix("%").rstrip(), 10_000)):
        raise InvalidArgument(f"write a share such as 70%, not {text!r}")
    return percent / 100


def _positive(text: str) -> float:
    with suppress(ValueError):
        if 0 < (number := float(text.strip())) < float("inf"):
            return number
    raise InvalidArgument(f"write a number above 0, not {text!r}")


_COUNT, _WINDOW = number(1, 1_000_000), time(limit=MAX_AFTER)
AUTOSCALING = Extension(
    "Autoscaling",
    "how-to/autoscaling.md",
    [
        Option(MAX, number(1, MAX_REPLICAS), "Maximum of replicas", "10", field="most"),
        Option(MIN, number(0, MAX_REPLICAS), "Minimum (default 1); 0 scales to zero", "2", field="least"),
        Option(CPU, _percent, "Target use of a task's CPU reservation, else limit, else of one CPU", "70%"),
        Option(MEMORY, _percent, "Target use of a task's memory reservation, else limit", "80%"),
        Option(CONNECTIONS, _COUNT, "Target of open TCP connections from outside for each task", "100"),
        Option(REQUESTS, _COUNT, "Target of HTTP requests a second for each task; needs a host name", "50"),
        # A query may ask about any stack.
        Option(
            PROMETHEUS, str.strip, "PromQL query as a metric", "sum(jobs)", field="query", who=Who.DEPLOYER
        ),
        Option(TARGET, _positive, "Target share of the query's value for each task", "30"),
        Option(UP_AFTER, _WINDOW, "Stabilization window for scaling up (default 0s, at most 1h)", "30s"),
        Option(DOWN_AFTER, _WINDOW, "Stabilization window for scaling down (default 5m, at most 1h)", "10m"),
    ],
    who=Who.TEAM,
    modes=Modes.REPLICATED,
    switch=MAX,
    build=_build,
    flag="--scale",
)
