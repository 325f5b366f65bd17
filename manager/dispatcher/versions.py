"""While a service's tasks are of several versions, each gets the traffic that its version asks for. Pure."""

from collections.abc import Iterable
from typing import NamedTuple

from msgspec.structs import replace

from cluster.extensions.canary import ALL
from cluster.extensions.http import HttpRoute, http_routes, routed_names
from cluster.objects import Node, Service, Task
from cluster.protocol.dataplane import port_name
from cluster.spec import PortConfig, ServiceSpec
from cluster.states import UpdateState
from manager.store import View
from manager.task_versions import dirty

_ENDED = (UpdateState.COMPLETED, UpdateState.ROLLBACK_COMPLETED)
_RETURNING = (UpdateState.ROLLBACK_STARTED, UpdateState.ROLLBACK_PAUSED)


class Traffic(NamedTuple):
    """A task's traffic differs from its service's by these fields of its endpoint record."""

    without: tuple[str, ...] = ()
    http_port: int = 0
    http_ports: tuple[tuple[str, int], ...] = ()


def _routes(service: Service, spec: ServiceSpec) -> tuple[HttpRoute, ...]:
    """Return a version's routes. `keep-alive` is about its server, so it rests while others may serve."""
    routes = http_routes(spec)
    if any(route.keep_alive for route in routes) and _is_updating(service):
        return tuple(replace(route, keep_alive=False) for route in routes)
    return routes


def _is_updating(service: Service) -> bool:
    status, before = service.update_status, service.previous_spec
    if service.last_good is not None:
        return True
    if status is not None:
        return status.state not in _ENDED
    return before is not None and before.task_template != service.spec.task_template


def _good_routes(service: Service) -> tuple[HttpRoute, ...]:
    """Return the last good version's routes, if it has any; else the service's."""
    new = _routes(service, service.spec)
    old = _routes(service, service.last_good.spec) if service.last_good else ()
    if service.rollout is None or service.rollout.share != ALL:
        return old or new
    ports = {route.name: route.port for route in new}
    return tuple(replace(route, port=ports.get(route.name, route.port)) for route in old) or new


def served_routes(service: Service) -> tuple[HttpRoute, ...]:
    """Return the routes of both versions, of the last good one alone, and of the one on trial alone.

    A name of both keeps the last good version's options, but a new password or list of addresses counts at
    once: the version on trial gets requests, too.
    """
    old, new = _good_routes(service), _routes(service, service.spec)
    if old == new:
        return new
    both = [
        replace(
            was,
            hosts=tuple(host for host in was.hosts if host in now.hosts),
            password=now.password or was.password,
            strip_authorization=(now if now.password else was).strip_authorization,
            allow=now.allow or was.allow,
        )
        for was in old
        for now in new
        if was.path == now.path
    ]
    shared = {name for route in both for name in route.names}
    own = (
        replace(route, hosts=tuple(host for host in route.hosts if host + route.path not in shared))
        for route in (*old, *new)
    )
    return tuple(route for route in (*both, *own) if route.hosts)


def untried_names(service: Service) -> tuple[str, ...]:
    """Return the host names, each with its path, that only the version on trial asks for."""
    if service.last_good is None:
        return ()
    good = {name for route in _good_routes(service) for name in route.names}
    return tuple(name for name in routed_names(service.spec) if name not in good)


def asks_for(spec: ServiceSpec, port: PortConfig) -> bool:
    """Return whether a spec asks for an allocated port of the routing mesh."""
    return any(
        each.target_port == port.target_port
        and each.published_port in (0, port.published_port)
        and (each.protocol or "tcp") == (port.protocol or "tcp")
        and each.publish_mode != "host"
        for each in spec.ports
    )


def may_hold_targets(service: Service) -> bool:
    """Return whether the service may have tasks for which a published port has another target."""
    status, before = service.update_status, service.previous_spec
    if before is None or (status is not None and status.state in _ENDED):
        return _returns(service)
    return bool(_differing(_targets(before.ports), _targets(service.spec.ports)))


def _targets(ports: Iterable[PortConfig]) -> dict[str, int]:
    """Return the targets of the routing mesh's ports, by their names."""
    meshed = (each for each in ports if each.published_port and each.publish_mode != "host")
    return {port_name(each.protocol or "tcp", each.published_port): each.target_port for each in meshed}


def _differing(one: dict[str, int], other: dict[str, int]) -> dict[str, int]:
    return {name: target for name, target in one.items() if other.get(name, target) != target}


def held_targets(view: View, service: Service) -> dict[str, int]:
    """Return the published ports that keep an old target, as no task runs yet that has the new one."""
    if service.endpoint is None or not may_hold_targets(service):
        return {}
    wanted, held = _targets(service.endpoint.ports), dict[str, int]()
    for task in view.tasks_of_service(service.id):
        if task.running and task.status.fit:
            own = _targets(_version(service, task, view.get(Node, task.node_id)).ports)
            if not (held := _differing(own, wanted)):
                break
    return held


def misdirected(view: View, service: Service | None, task: Task, node: Node | None) -> set[str]:
    """Return the published ports that lead to another target than the task's version has for them."""
    if service is None or service.endpoint is None or not may_hold_targets(service):
        return set()
    served = _targets(service.endpoint.ports) | held_targets(view, service)
    return set(_differing(_targets(_version(service, task, node).ports), served))


def is_mixed(service: Service) -> bool:
    """Return whether the service may have tasks of versions that ask for different traffic."""
    if service.last_good is not None or may_hold_targets(service):
        return True
    status, before = service.update_status, service.previous_spec
    if before is None or (status is not None and status.state in _ENDED):
        return False
    old = {route.name: route.port for route in http_routes(before)}
    return any(old.get(route.name, route.port) != route.port for route in http_routes(service.spec))


def traffic(service: Service | None, task: Task, node: Node | None) -> Traffic:
    """Return the names and ports of its service that a task does not get, and its own HTTP port.

    In an update without a canary, names and published ports change at once, so only the HTTP port differs.
    A published port's target is up to `held_targets` and `misdirected`.
    """
    if service is None or task.one_off is not None or not is_mixed(service):
        return Traffic()
    spec = _version(service, task, node)
    ports = _own_ports(served_routes(service), http_routes(spec))
    http_port, http_ports = ports.pop("", 0), tuple(sorted(ports.items()))
    if service.last_good is None and not _returns(service):
        return Traffic((), http_port, http_ports)
    names = {name for each in service.served_specs for name in routed_names(each)} - set(routed_names(spec))
    own = _targets(spec.ports)
    names.update(
        name
        for port in (service.endpoint.ports if service.endpoint else ())
        if (name := port_name(port.protocol or "tcp", port.published_port)) not in own
        and port.publish_mode != "host"
        and not asks_for(spec, port)
    )
    return Traffic(tuple(sorted(names)), http_port, http_ports)


def _own_ports(served: tuple[HttpRoute, ...], own: tuple[HttpRoute, ...]) -> dict[str, int]:
    """Return a version's port by the name of each served route that has another. A route of the version
    stands for a served one if it has one of its names, or else if it is called the same."""
    by_name = {route.name: route.port for route in own}
    by_host = {name: route.port for route in own for name in route.names}
    ports = ((route, by_host.get(route.names[0], by_name.get(route.name, route.port))) for route in served)
    return {route.name: port for route, port in ports if port != route.port}


def _returns(service: Service) -> bool:
    """Return whether the service is leaving a version that was aborted or has failed."""
    status = service.update_status
    return status is not None and status.state in _RETURNING and service.previous_spec is None


def _version(service: Service, task: Task, node: Node | None) -> ServiceSpec:
    """Return the spec that says what traffic a task asks for. Labels and ports may have changed since the
    task was made, so its own copy of them counts only if the service no longer has its version."""
    if not dirty(service, task, node):
        return service.spec
    if (good := service.last_good) is not None:
        if not dirty(replace(service, spec=good.spec, spec_version=good.spec_version), task, node):
            return good.spec
    elif (before := service.previous_spec) is not None:
        return before
    return ServiceSpec(
        labels=task.service_labels, endpoint_spec=task.endpoint.spec if task.endpoint else None
    )
