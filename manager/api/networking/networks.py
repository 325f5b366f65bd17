"""/networks creates, lists, inspects and deletes swarm-scoped networks. Local ones are shoald's."""

from aiohttp import web

from cluster.api.address_use import STATUS_SINCE
from cluster.api.filters import Filters
from cluster.api.request import api_version, body, flag, parse_filters
from cluster.engine_json import network_json
from cluster.errors import FailedPrecondition, Forbidden
from cluster.ids import new_id
from cluster.objects import Network, Node, Service
from cluster.spec import NetworkSpec
from cluster.states import TaskState
from manager.admission.lookup import find_network
from manager.admission.networks import add_network
from manager.api.access import ACCESS
from manager.api.answer import answer
from manager.api.caller import writes
from manager.api.networking.network_details import addresses_in_use, details
from manager.api.reads import state
from manager.store import Transaction, View

_FILTERS = frozenset({"dangling", "driver", "id", "label", "name", "scope", "type"})


async def list_networks(request: web.Request) -> web.Response:
    """GET /networks lists the swarm-scoped networks."""
    filters = parse_filters(request, _FILTERS)
    filters.words("type", ("custom", "builtin"))
    dangling = filters.boolean("dangling")
    view = await state(request)
    return answer([network_json(n) for n in view.all(Network) if _listed(view, n, filters, dangling)])


def _listed(view: View, network: Network, filters: Filters, dangling: bool | None) -> bool:
    return (
        not network.predefined
        and filters.exact("driver", network.driver)
        and filters.pattern("id", network.id)
        and filters.labels(network.spec.labels)
        and filters.pattern("name", network.spec.name)
        and filters.exact("scope", "swarm")
        and filters.exact("type", "custom")
        and (dangling is None or dangling == (user_of(view, network) is None))
    )


async def inspect_network(request: web.Request) -> web.Response:
    """GET /networks/{id}."""
    verbose = flag(request, "verbose")
    view = await state(request)
    network = find_network(view, request.match_info["id"])
    shown = {**network_json(network), **details(view, network, verbose=verbose)}
    if api_version(request) >= STATUS_SINCE:
        shown["Status"] = addresses_in_use(view, network)
    return answer(shown)


async def create_network(request: web.Request) -> web.Response:
    """POST /networks/create with a swarm-scoped driver. Subnets are allocated by the allocator."""
    access = request.app[ACCESS]
    spec = await body(request, NetworkSpec)
    id = new_id(access.rng)
    warning = await writes(request).update_retrying(lambda tx: add_network(tx, spec, id, access.clock.now()))
    return answer({"Id": id, "Warning": warning}, status=201)


async def delete_network(request: web.Request) -> web.Response:
    """DELETE /networks/{id}; refused while a service or task uses it."""
    what = request.match_info["id"]

    def delete(tx: Transaction) -> None:
        network = find_network(tx, what)
        if network.predefined:
            raise Forbidden(f"{network.spec.name} is a pre-defined network and cannot be removed")
        if (user := user_of(tx, network)) is not None:
            raise FailedPrecondition(f"network {network.spec.name} is in use by {user}: remove that first")
        tx.delete(Network, network.id)

    await writes(request).update_retrying(delete)
    return web.Response(status=204)


def user_of(view: View, network: Network) -> str | None:
    """Name a service, running task or container that uses the network; None if there is none."""
    if network.spec.ingress:
        for service in view.all(Service):
            if any(port.publish_mode == "ingress" for port in service.spec.ports):
                return f"service {service.spec.name}, which publishes ports"
        return None
    services = view.services_using(network.id) or view.services_using(network.spec.name)
    if services:
        return f"service {services[0].spec.name}"
    for task in view.tasks_using(network.id):
        if task.service_id and view.get(Service, task.service_id) is None:
            continue  # it is on its way out: a stack is removed and deployed again at once
        if not task.desired_state.stops and task.status.state <= TaskState.RUNNING:
            return f"task {task.id}"
    for node in view.all(Node):
        for container in node.containers:
            if container.network_id == network.id:
                return f"container {container.name} on node {node.description.hostname}"
    return None
