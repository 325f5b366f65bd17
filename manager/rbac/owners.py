"""Each object, name, volume and host name belongs to at most one stack. Pure.

A service holds the names and the quota of its previous spec until its update has ended.
"""

from collections.abc import Collection, Container, Iterable, Iterator
from itertools import islice, product
from typing import NamedTuple

from msgspec.structs import replace

from cluster.extensions.http import http_routes
from cluster.objects import Node, ReplicatedVolume, Service, Volume
from cluster.objects.user import team_stacks
from cluster.rbac import SHARED, matches, patterns_of, stack_by_pattern
from cluster.spec import Mount, ServiceSpec
from cluster.states import UpdateState
from cluster.values.booleans import yes_or_no
from cluster.values.stack_label import STACK
from cluster.volumes.holdings import holdings
from cluster.volumes.task_data import mount_key
from manager.allocator.ports import ports_of
from manager.orchestrator.rollout import as_good
from manager.rbac.volume_names import mounts_of
from manager.store import View
from manager.store.service_keys import below_key, host_key, in_stack, parents, port_key
from manager.store.tables import stack_of
from manager.task_versions import dirty


class Route(NamedTuple):
    """A route is a service's claim to a host name and path. A shared one leaves the name's other paths
    free."""

    host: str
    path: str
    stack: str = ""
    shared: bool = False

    @property
    def domain(self) -> str:
        """Return the domain that the route claims: its host name, or the parent of a wildcard."""
        return self.host.removeprefix("*.")


def routes_of(spec: ServiceSpec) -> list[Route]:
    """Return the host names and paths that a service claims."""
    labels = spec.labels or {}
    shared = bool(yes_or_no(labels.get(SHARED, "")))
    stack = labels.get(STACK, "")
    return [Route(host, route.path, stack, shared) for route in http_routes(spec) for host in route.hosts]


class Owners:
    """Owners finds the stack that a name belongs to in one state; "" stands for none."""

    def __init__(self, view: View, more_stacks: Iterable[str] = (), apart_from: str = "") -> None:
        """Add `more_stacks`, a socket's, which the state may not know; ignore the service `apart_from`."""
        cluster = view.cluster()
        users = cluster.users if cluster is not None else ()
        self._view, self.teams = view, team_stacks(users)
        self._apart_from = apart_from
        self.stacks = {*more_stacks, *(stack for user in users for stack in user.stacks), *view.stacks()} - {
            ""
        }
        self._patterns = {*patterns_of(more_stacks), *(each for user in users for each in user.patterns)}

    @property
    def services(self) -> list[Service]:
        """Return all services."""
        return list(self._others(self._view.all(Service)))

    def _others(self, services: Iterable[Service]) -> Iterator[Service]:
        return (each for each in services if each.id != self._apart_from)

    def of_name(self, name: str) -> str:
        """Return the stack whose name stands before an underscore in this one; the longest, if several do.

        A pattern's stacks have their names before they exist, as those that are granted by name do.
        """
        lower = name.lower()
        fitting = [stack for stack in self.stacks if lower.startswith(f"{stack.lower()}_")]
        fitting += filter(None, (stack_by_pattern(each, name) for each in self._patterns))
        return max(fitting, key=lambda stack: (len(stack), name.startswith(stack), stack), default="")

    def of_longer_names(self, prefix: str) -> Iterator[str]:
        """Yield the stacks and patterns that may have a name that begins with this prefix."""
        yield from (each for each in self.stacks if f"{each}_".startswith(prefix))
        yield from (each for each in self._patterns if matches(each, prefix))

    def of_volume(self, name: str) -> str:
        """Return the stack that a volume was made for, or is used by; of a new one, that of its name."""
        return next((each for each in self._makers(name) if name.startswith(f"{each}_")), self.of_name(name))

    def _makers(self, name: str) -> Iterator[str]:
        if (replicated := self._view.get(ReplicatedVolume, name)) is not None and not replicated.removed:
            yield dict(replicated.labels).get(STACK, "")
        for node in self._view.all(Node):
            yield holdings(node)[name].stack
        for service in self._others(self._view.each_service_using(mount_key(Mount(source=name)))):
            if any(mount.source == name and mount.type == "volume" for mount in mounts_of(service.spec)):
                yield stack_of(service)

    def labelled_volumes(self) -> set[str]:
        """Return the names of the volumes whose owner may be another than their name says."""
        reported = {name for node in self._view.all(Node) for name in holdings(node).labelled}
        return reported | {each.id for each in self._view.all(ReplicatedVolume)}

    def of_cluster_volume(self, name: str) -> str:
        """Return the stack that a volume of the cluster is labelled with, or else that of its name."""
        volume = self._view.by_name(Volume, name)
        return (stack_of(volume) if volume is not None else "") or self.of_name(name)

    def routes(self) -> list[Route]:
        """Return the host names and paths that all services claim."""
        return list(self._routes(self._view.all(Service)))

    def routes_near(self, wanted: Route, own: Collection[str]) -> list[Route]:
        """Return the routes that `is_taken` needs: the others' at, above and below a host name, and one of
        their `own` for each name at and above it."""
        above = parents(wanted.host)
        hosts = [wanted.host, *above, *(f"*.{each}" for each in above)]
        keys = [below_key(wanted.domain), *map(host_key, hosts)]
        others = {each.id: each for key in keys for each in self._view.services_with(key, own)}
        routes = list(self._routes(others.values()))
        for host, stack in product(hosts if routes else (), own):
            held = self._routes(self._view.services_with(in_stack(host_key(host), stack)))
            routes += islice((each for each in held if each.host == host), 1)
        return routes

    def _routes(self, services: Iterable[Service]) -> Iterator[Route]:
        specs = (spec for each in self._others(services) for spec in held_specs(self._view, each))
        return (route for spec in specs for route in routes_of(spec))

    def is_port_of_others(self, protocol: str, number: int, own: Collection[str]) -> bool:
        """Tell whether another stack than these holds a published port."""
        keys = (port_key(protocol, number, mode) for mode in ("ingress", "host"))
        others = (each for key in keys for each in self._view.services_with(key, own))
        return (protocol, number) in self._ports(each for each in others if stack_of(each) not in own)

    def ports_of_others(self, stacks: Container[str]) -> set[tuple[str, int]]:
        """Return the protocols and numbers of the published ports that other stacks than these hold."""
        return self._ports(each for each in self.services if stack_of(each) not in stacks)

    def _ports(self, services: Iterable[Service]) -> set[tuple[str, int]]:
        others = self._others(services)
        held = (replace(each, spec=spec) for each in others for spec in held_specs(self._view, each))
        return {(port.protocol, port.published_port) for each in held for port in ports_of(each)}

    def teams_of_hosts(self) -> dict[str, str]:
        """Return host name → stack, of the names that one team's stack alone serves."""
        stacks: dict[str, set[str]] = {}
        for route in self.routes() if self.teams else ():
            stacks.setdefault(route.host, set()).add(route.stack)
        return {
            host: min(each) for host, each in stacks.items() if len(each) == 1 and min(each) in self.teams
        }


def is_taken(wanted: Route, routes: list[Route], own: Iterable[str]) -> bool:
    """Tell whether a host name and path belongs to another stack than these.

    The nearest name at or above it decides. No name may be taken above another's, unless that was so.
    """
    stacks = own if isinstance(own, Container) else set(own)
    others = [each for each in routes if each.stack not in stacks]
    for each in others:
        if each.host == wanted.host:  # also under a shared name, a path has what is below it
            nested = wanted.path.startswith(each.path) or each.path.startswith(wanted.path)
            if each.path == wanted.path or (nested and not each.shared):
                return True
    above = [each for each in routes if each.host == wanted.host or _below(wanted.host, each)]
    depth = max(map(_depth, above), default=0)
    nearest = [each for each in above if _depth(each) == depth]
    if nearest and not any(each.shared or each.stack in stacks for each in nearest):
        return True
    known = any(each.host == wanted.host for each in nearest)
    return not known and any(_below(each.host, wanted) for each in others)


def _below(host: str, route: Route) -> bool:
    """Tell whether a route has a name besides its own. A name of one part, as `org`, has none."""
    return host != route.host and host.endswith(f".{route.domain}") and "." in route.host


def _depth(route: Route) -> int:
    """Return how near a route is: a name is nearer than the wildcard beside it."""
    return 2 * route.host.count(".") + (not route.host.startswith("*"))


def held_specs(view: View, service: Service) -> tuple[ServiceSpec, ...]:
    """Return a service's spec, and its previous one until the update has ended: tasks of that one still run,
    and an automatic rollback may bring it back."""
    before, status = service.previous_spec, service.update_status
    if before is None:
        return (service.spec,)
    if (good := service.last_good) is not None:
        return service.spec, before, as_good(service, good).spec
    if status is not None:
        ended = status.state in (UpdateState.COMPLETED, UpdateState.ROLLBACK_COMPLETED)
    else:
        ended = not _about_to_update(view, service, before)
    return (service.spec,) if ended else (service.spec, before)


def _about_to_update(view: View, service: Service, before: ServiceSpec) -> bool:
    """Tell whether the orchestrator will begin an update; a write that is being checked has no version
    yet."""
    if replace(before, mode=service.spec.mode) == service.spec:
        return False
    wanted = replace(service, spec_version=0)
    tasks = (task for task in view.tasks_of_service(service.id) if not task.desired_state.stops)
    return any(dirty(wanted, task, view.get(Node, task.node_id)) for task in tasks)
