"""A new task is told what its predecessors served, and how clients reach it. Its node decides by that when
the task is ready (worker.agent.execution.port_rules). Pure."""

from msgspec.structs import replace

from cluster.extensions.depends_on import COMPLETED, depends_on, whole_name
from cluster.extensions.http import HttpRoute, http_routes
from cluster.extensions.readiness import published_targets, readiness
from cluster.objects import DataClaim, Service, Task
from cluster.objects.deployment import DeploymentStatus, RouteState
from cluster.objects.service import Served
from cluster.objects.task import Expectation
from cluster.spec import ContainerSpec, ServiceSpec
from cluster.values.stack_label import DEFAULTS, STACK
from manager.data.upgrades import written_data
from manager.store import View
from manager.task_versions import dirty, image_id


def expectation(view: View, service: Service) -> Expectation | None:
    """Return what is expected of the service's next task; None if only its own spec counts."""
    labels = service.spec.labels or {}
    expected = _from_predecessors(view, service) if DEFAULTS in labels else None
    check = readiness(labels)
    if check is None or not check.port:
        return expected
    own = [route for route in _routes(service.spec) if route.port == check.port]
    if not (routes := own or _routes(service.spec) or _routes_in_front(view, service)):
        return expected
    names = ((host, route) for route in routes for host in route.hosts)
    host, route = min(names, key=lambda each: "*" in each[0])
    return replace(
        expected or Expectation(),
        host=host.replace("*", "www"),
        https=bool(route.tls),
        is_host_guessed=not own or "*" in host,
    )


def last_served(view: View, service: Service) -> Served | None:
    """Return where the service's tasks listen, or last did; None if that was never seen."""
    tasks = _replicas(view, service)
    observed = [(task, served) for task in tasks if (served := _served_by(service, task))]
    if not observed:  # a crash loop pushes the last task that ran out of the history
        handed_down = (task.expectation.served for task in tasks if task.expectation)
        return next(filter(None, handed_down), service.served)
    # After a rollback, the earlier tasks of this version know best.
    alike = [(task, served) for task, served in observed if not dirty(service, task, None)] or observed
    # A task that has only just started may have opened nothing yet.
    running = [served for task, served in alike if task.running and served.ports]
    newest, *others = running or [alike[0][1]]
    # A port that only one replica has is a leader's, or a random one.
    common = set(newest.ports).intersection(*(each.ports for each in others))
    return replace(newest, ports=tuple(sorted(common))) if common else newest


def _from_predecessors(view: View, service: Service) -> Expectation:
    served = last_served(view, service)
    if served is None:
        return _from_data(view, service)
    last = next((task for task in _replicas(view, service) if task.running_at), None)
    # A stopped service has no task left to compare with, and may have got another image meanwhile.
    is_release = service.updating or last is None or dirty(service, last, None)
    has_same_image = last is not None and last.spec.image == service.spec.task_template.image
    return Expectation(
        served=served,
        is_release=is_release,
        changes_only_settings=is_release and has_same_image,
        has_unchanged_proxy=is_release and bool(served.ports) and _has_unchanged_proxy(view, service),
        is_called=not served.ports and bool(_callers(view, service)),
    )


def _from_data(view: View, service: Service) -> Expectation:
    """Return what is expected of a service that has never run. Its data may have been served before."""
    spec, is_called = service.spec, bool(_callers(view, service))
    if not (data := written_data(view, service.id, spec)):
        return Expectation(is_called=is_called)
    others = [other for other in _stack_specs(view, service) if other.name != spec.name]
    shared = [(other, data & written_data(view, "", other)) for other in others]
    claim = _last_claim(view, spec.name, data, data.difference(*(sources for _, sources in shared)))
    if claim and claim.served and image_id(claim.served_by) != image_id(spec.task_template.image):
        return Expectation(served=claim.served, is_release=True)
    # Where only a variable tells a server from its worker, either may be the one that never listens.
    has_twin = any(sources and _program(other) == _program(spec) for other, sources in shared)
    return Expectation(is_called=is_called, sets_up_data=not has_twin)


def _last_claim(view: View, name: str, data: set[str], unshared: set[str]) -> DataClaim | None:
    """Return the claim of a service's predecessor: one of its name, or a removed one whose data it takes."""
    claims = [claim for source in sorted(data) for claim in view.claims_on(source) if claim.used]
    own = [claim for claim in claims if claim.service_name == name]
    taken = [claim for claim in claims if claim.source in unshared]
    is_renamed = all(_is_of_removed_server(view, claim) for claim in taken)
    return max([*own, *taken] if is_renamed else own, key=lambda claim: claim.version, default=None)


def _is_of_removed_server(view: View, claim: DataClaim) -> bool:
    """Only declared ports count, as a different program on the same data drops those by itself."""
    has_declared_ports = claim.served is not None and set(claim.served.ports) & set(claim.served.declared)
    return bool(has_declared_ports) and view.by_name(Service, claim.service_name) is None


def _program(spec: ServiceSpec) -> tuple[str, ...]:
    container = spec.task_template.container_spec or ContainerSpec()
    return (image_id(spec.task_template.image), *(container.command or ()), *(container.args or ()))


def _has_unchanged_proxy(view: View, service: Service) -> bool:
    """Return whether the running deployment leaves the service's proxies alone, and one works.

    Its proxies are its dependents with a route, or else those with a published port.
    Only a service that starts first counts: there the old task serves on while the new one is held back.
    """
    config, stack = service.spec.update_config, (service.spec.labels or {}).get(STACK, "")
    running = (each for each in view.deployments_of(stack) if each.status is DeploymentStatus.RUNNING)
    deployment = next(running, None)
    if deployment is None or deployment.policy.is_rollback or config is None or config.order != "start-first":
        return False
    callers = _callers(view, service)
    routed = {spec.name for spec in callers if _routes(spec)}
    names = routed or {spec.name for spec in callers if published_targets(spec)}
    proxies = [step for step in view.steps_of(deployment.id) if step.service and step.name in names]
    works = any(
        deployment.routes.get(step.object_id) is RouteState.WORKING if routed else step.was_ready
        for step in proxies
    )
    return works and not any(step.changed for step in proxies)


def _replicas(view: View, service: Service) -> list[Task]:
    """Return the service's tasks, the newest first."""
    tasks = (task for task in view.tasks_of_service(service.id) if task.one_off is None)
    return sorted(tasks, key=lambda task: (task.created_version, task.id), reverse=True)


def _served_by(service: Service, task: Task) -> Served | None:
    status = task.status
    if not task.running_at or status.confined:
        return None
    if status.served is None:  # plain stacks, and the nodes of 0.3.0, report only the outer ports
        return Served(ports=status.listening, declared=status.listening) if status.listening else None
    inherited = task.expectation.served if task.expectation and not task.expectation.is_release else None
    if not status.served.ports and inherited and inherited.ports:
        return inherited  # a restart that gave up waiting does not turn a server into a worker
    if not status.served.ports and dirty(service, task, None):
        # A server that has put itself in the background late looks like an exec. A release must keep its
        # published ports, but a crashed task must come back without them.
        return replace(status.served, ports=status.listening)
    return status.served


def _stack_specs(view: View, service: Service) -> list[ServiceSpec]:
    """Return the specs of the stack's services, with those that a deployment has yet to write."""
    if not (stack := (service.spec.labels or {}).get(STACK)):
        return []
    specs = {each.spec.name: each.spec for each in view.of_stack(Service, stack)}
    for deployment in view.deployments_of(stack):
        steps = view.steps_of(deployment.id) if deployment.status.active else ()
        specs |= {step.name: step.service for step in steps if step.service and not step.follows}
    return [specs[name] for name in sorted(specs)]


def _callers(view: View, service: Service) -> list[ServiceSpec]:
    return [
        spec
        for spec in _stack_specs(view, service)
        for each in depends_on(spec.labels)
        if each.condition != COMPLETED and whole_name(spec, each.name) == service.spec.name
    ]


def _routes(spec: ServiceSpec) -> list[HttpRoute]:
    return [route for route in http_routes(spec) if route.redirect is None and route.hosts]


def _routes_in_front(view: View, service: Service) -> list[HttpRoute]:
    """Return the routes of what may be the service's proxy: a dependent, or else any service of its stack."""
    return next(filter(None, map(_routes, (*_callers(view, service), *_stack_specs(view, service)))), [])
