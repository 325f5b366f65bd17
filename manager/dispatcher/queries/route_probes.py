"""Chooses the task and the route that a service's probe goes to. Pure."""

from cluster.extensions.http import HTTP1, http_routes
from cluster.objects import Service, Task
from cluster.protocol.usage import Probe
from manager.failover.awaited import on_down_node
from manager.store import View


def probe_of(view: View, service_id: str) -> Probe | None:
    """Return a probe of a service's first route that takes plain HTTP requests, if a task serves."""
    service, task = view.get(Service, service_id), newest_serving(view, service_id)
    routes = http_routes(service.spec) if service else ()
    route = next((e for e in routes if e.hosts and e.protocol == HTTP1 and not e.redirect), None)
    if route is None or task is None:
        return None
    return Probe(
        node_id=task.node_id,
        task_id=task.id,
        port=route.port,
        host=route.hosts[0].replace("*", "www"),
        path="/" if route.strip_prefix else route.path,
        scheme="https" if route.tls else "http",
    )


def newest_serving(view: View, service_id: str) -> Task | None:
    """Return a service's newest task that takes traffic."""
    tasks = view.tasks_of_service(service_id)
    serving = (task for task in tasks if task.running and task.status.fit and not on_down_node(view, task))
    return max(serving, key=lambda task: task.created_version, default=None)
