"""Checks the network policy of a trace's target task, and names the rule that decides."""

from cluster.extensions.network_policy import EVERYBODY, LABEL, OF_STACK, called, rules
from cluster.protocol.dataplane import EndpointRecord, ServiceRecord
from netplane.model import SandboxRecord, Segment, is_internal
from netplane.policy.filters import kin_of
from netplane.rules.walls import has_walls
from netplane.trace.progress import Walk
from netplane.trace.source import Source

AROUND_INGRESS = (
    "connect to a published port of a node, or use the service's name in a network that both are in"
)


def lets_in(walk: Walk, source: Source, endpoint: EndpointRecord, port: int) -> bool:
    """Record the policy that decides on a connection to a task, if any; return whether it is allowed."""
    records = walk.scene.records
    sandbox, ingress = source.sandbox, records.networks[endpoint.network_id].ingress
    if ingress and sandbox is not None and endpoint.service_id not in kin_of(records, sandbox):
        walk.bad(
            "policy",
            f"{source.title} does not reach {endpoint.task_name} through the ingress network, which only "
            "carries published ports and HTTP routes",
            AROUND_INGRESS,
        )
        return False
    service = records.service((endpoint.network_id, endpoint.service_id))
    if service is None or not rules(service.allow):
        return True
    caller = records.service((endpoint.network_id, source.service_id))
    title = f"the network policy of service {service.name} (label {LABEL})"
    if source.is_host or source.outside:
        walk.good("policy", f"{title} does not hold for nodes, published ports and HTTP routes")
    elif caller is service:
        walk.good("policy", f"{title} does not hold for its own tasks")
    elif not port:
        walk.unchecked("policy", f"whether {title} lets {source.title} in: give a port to see that")
    else:
        return _by_rules(walk, source, service, caller, port, title)
    return True


def _by_rules(
    walk: Walk, source: Source, service: ServiceRecord, caller: ServiceRecord | None, port: int, title: str
) -> bool:
    names = called(caller.name, caller.stack, service.stack) if caller is not None else (EVERYBODY,)
    covering = [rule for rule in rules(service.allow) if rule.covers(walk.protocol, port)]
    for rule in covering:
        if not set(names).isdisjoint(rule.callers):
            walk.good("policy", f"{title} lets {source.title} in by the rule {rule}")
            return True
    why = (
        f"{source.title} is not in the rule {','.join(map(str, covering))}" if covering else "no rule has it"
    )
    ports = str(port) if walk.protocol == "tcp" else f"{port}/{walk.protocol}"
    walk.bad(
        "policy",
        f"{title} drops connections to port {port}/{walk.protocol}: {why}",
        f"add {ports}={names[-1]} to the label, which takes services' names, {OF_STACK}NAME and {EVERYBODY}",
    )
    return False


def meets_wall(walk: Walk, source: Source, other: SandboxRecord, segment: Segment) -> bool:
    """Record and return whether a team's task is kept from a neighbour on the default bridge."""
    records = walk.scene.records
    team = records.team_of(source.sandbox) if source.sandbox is not None else ""
    if not team or not has_walls(segment) or records.team_of(other) == team:
        return False
    walk.bad(
        "policy",
        f"{source.title} is of the team's stack {team}: on the default bridge it opens connections only "
        f"within that stack, and {walk.scene.title(other)} is not of it",
        "connect to a published port of a node, or put both into one network",
    )
    return True


def stays_inside(walk: Walk, source: Source, goal: str) -> bool:
    """Record and return whether the source is internal. `goal` says what it asks for beyond its networks."""
    if source.sandbox is None or not is_internal(source.sandbox.interfaces):
        return False
    walk.bad(
        "way",
        f"{goal}, and there is no route out of {walk.scene.names(source.resolvable)}",
        "they are internal: add a network that is not",
    )
    return True


def keeps_from_metrics(walk: Walk, source: Source, address: str) -> bool:
    """Record and return whether a team's task is refused at a node's metrics port."""
    scene = walk.scene
    if source.sandbox is None or walk.protocol != "tcp" or walk.target.port not in scene.metrics_ports:
        return False
    if not scene.records.team_of(source.sandbox):
        return False
    walk.bad(
        "policy",
        f"{source.title} is a task of a team's stack: it is refused at the metrics port of node {address}",
        "read metrics from a service that is in no team's stack",
    )
    return True
