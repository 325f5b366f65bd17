"""Chooses the task and the route that a service's probe goes to, and follows the probe's redirects. Pure.

A node sends each request to one of its own tasks, and never follows a redirect itself. It reports the
Location, and the leader turns that into the next probe, perhaps for another node. So a probe only ever
reaches a task of the stack in which it began, at a port that one of the stack's routes names.

A chain ends at a redirect that leaves the stack's routes, repeats a URL, or exceeds MAX_REDIRECTS. The
redirect's own status is then the result, which fails nothing: a browser with cookies may get further.
"""

import re
from collections.abc import Mapping
from urllib.parse import SplitResult, urljoin, urlsplit

from cluster.extensions.http import HTTP1, HttpRoute, Redirect, http_routes
from cluster.objects import Node, Service, Task
from cluster.protocol.usage import MAX_REDIRECTS, Probe, ProbeResult
from cluster.spec import ServiceSpec
from manager.dispatcher.queries.answers import REDIRECTED
from manager.failover.awaited import on_down_node
from manager.store import View
from manager.store.tables import stack_of

_HOST = re.compile(r"[a-z0-9_.-]+")
_DEFAULT_PORTS = {"http": 80, "https": 443}


def has_watched_route(spec: ServiceSpec) -> bool:
    """Return whether a service has a route, and has not opted out of being judged."""
    if not http_routes(spec):
        return False
    return spec.update_config is None or spec.update_config.failure_action != "continue"


def probe_of(view: View, service_id: str) -> Probe | None:
    """Return a probe of a service's first route that takes plain HTTP requests, if a task serves."""
    service, task = view.get(Service, service_id), newest_serving(view, service_id)
    routes = http_routes(service.spec) if service else ()
    route = next((e for e in routes if e.hosts and e.protocol == HTTP1 and not e.redirect), None)
    if route is None or task is None:
        return None
    return _probe(task, route, SplitResult("http", route.hosts[0].replace("*", "www"), route.path, "", ""))


def newest_serving(view: View, service_id: str) -> Task | None:
    """Return a service's newest task that takes traffic."""
    tasks = view.tasks_of_service(service_id)
    serving = (task for task in tasks if task.running and task.status.fit and not on_down_node(view, task))
    return max(serving, key=lambda task: task.created_version, default=None)


def follow_redirects(
    view: View, results: Mapping[str, ProbeResult]
) -> tuple[dict[str, ProbeResult], dict[str, Probe]]:
    """Split a node's results into the final ones, and the probes that follow the others' redirects."""
    final, following = {}, {}
    for key, result in results.items():
        if result.request and (probe := _next_probe(view, result.request, result.location)):
            # A key for each position in the chain keeps a quick redirect from displacing a slow page.
            following[f"{key.partition(REDIRECTED)[0]}{REDIRECTED}{len(probe.visited)}"] = probe
        else:
            final[key] = result
    return final, following


def _next_probe(view: View, probe: Probe, location: str) -> Probe | None:
    """Return the request that a visitor would make after this redirect, if a task of the stack gets it."""
    task = view.get(Task, probe.task_id)
    origin = view.get(Service, task.service_id) if task else None
    visited = (*probe.visited, _url_of(probe))
    while origin and len(visited) <= MAX_REDIRECTS and (url := _resolved(view, visited[-1], location)):
        service, route = _route_at(view, url)
        if service is None or route is None or not _may_follow(origin, service):
            return None
        if route.redirect is None:
            target = newest_serving(view, service.id) if route.protocol == HTTP1 else None
            following = _probe(target, route, url, visited) if target else None
            return following if following and _url_of(following) not in visited else None
        visited, location = (*visited, url.geturl()), _location_from_ingress(route, route.redirect, url)
    return None


def _probe(task: Task, route: HttpRoute, url: SplitResult, visited: tuple[str, ...] = ()) -> Probe:
    """Return the request that the ingress would send to a task for a visitor of this URL."""
    prefix = route.path.removesuffix("/") if route.strip_prefix else ""
    return Probe(
        node_id=task.node_id,
        task_id=task.id,
        port=route.port,
        host=url.netloc,
        path=url.path.removeprefix(prefix) or "/",
        scheme="https" if route.tls else url.scheme,
        query=url.query,
        prefix=prefix,
        visited=visited,
    )


def _url_of(probe: Probe) -> str:
    return SplitResult(probe.scheme, probe.host, probe.prefix + probe.path, probe.query, "").geturl()


def _resolved(view: View, base: str, location: str) -> SplitResult | None:
    """Return a Location as an absolute URL without a port, or None if no ingress could receive it."""
    try:
        url = urlsplit(urljoin(base, location))
        host, port = url.hostname or "", url.port
    except ValueError:
        return None
    if url.scheme not in _DEFAULT_PORTS or not _HOST.fullmatch(host):
        return None
    nodes = (node.description for node in view.all(Node))
    ports = (each.https_port if url.scheme == "https" else each.http_port for each in nodes)
    if port not in (None, _DEFAULT_PORTS[url.scheme]) and port not in filter(None, ports):
        return None
    return SplitResult(url.scheme, host, url.path or "/", url.query, "")


def _route_at(view: View, url: SplitResult) -> tuple[Service, HttpRoute] | tuple[None, None]:
    """Choose a route as the ingress does: an exact host name before a wildcard, then the longest path.

    All stacks count, because another stack may own a path below one of this stack's routes.
    """
    routes = [(service, route) for service in view.all(Service) for route in http_routes(service.spec)]
    below = [(service, route) for service, route in routes if f"{url.path}/".startswith(route.path)]
    for host in (url.netloc, f"*.{url.netloc.partition('.')[2]}"):
        if matching := [(service, route) for service, route in below if host in route.hosts]:
            return max(matching, key=lambda each: len(each[1].path))
    return None, None


def _may_follow(origin: Service, target: Service) -> bool:
    is_same_stack = stack_of(origin) != "" and stack_of(origin) == stack_of(target)
    return target.id == origin.id or (is_same_stack and has_watched_route(target.spec))


def _location_from_ingress(route: HttpRoute, to: Redirect, url: SplitResult) -> str:
    """Return where a route's `redirect` option sends a visitor, as in `netplane.relays.http_site`."""
    path = url.path
    if to.path:
        rest = path.removeprefix(route.path.removesuffix("/"))
        if to.path.endswith("/") or rest == route.path == "/":
            rest = rest.lstrip("/\\") if to.path == "/" else rest.removeprefix("/")
        path = to.path + rest
    host = f"{to.host}:{to.port}" if to.port else to.host or url.netloc
    return SplitResult(
        to.scheme or ("https" if route.tls else url.scheme), host, path, url.query, ""
    ).geturl()
