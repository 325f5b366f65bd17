"""GET /networks/{id} adds a cluster network's nodes and services to its settings."""

from ipaddress import IPv4Address
from typing import Any

from cluster.api.address_use import Range, status_json
from cluster.api.network_details import services_json
from cluster.objects import Network, Node, Service, Task
from cluster.protocol.dataplane import address6_for
from manager.allocator.claims import ADDRESS, claims
from manager.api.networking.network_encryption import encryption_details
from manager.dispatcher.records import NetworkRecords, records
from manager.store import View


def details(view: View, network: Network, *, verbose: bool) -> dict[str, Any]:
    """Return a network's peers, and with `verbose` its services and their tasks, as dockerd does."""
    known = records(view, network.id)
    shown: dict[str, Any] = {}
    if peers := _peers(view, network, known):
        shown["Peers"] = peers
    if network.encrypted:
        shown["Encryption"] = encryption_details(view)
    if verbose:
        shown["Services"] = services_json(
            known.services.values(),
            known.endpoints.values(),
            lambda node_id: _address(view.get(Node, node_id)),
            lambda task_id: _container(view, task_id),
        )
    return shown


def addresses_in_use(view: View, network: Network) -> dict[str, Any]:
    """Return the network's `Status`: the addresses that nodes, containers, services and tasks hold."""
    holders = (*view.all(Node), *view.all(Service), *view.tasks_using(network.id))
    numbers = {
        number
        for holder in holders
        for what, where, number in claims(holder)
        if (what, where) == (ADDRESS, network.id)
    }
    four = [str(IPv4Address(number)) for number in numbers]
    ranges = [
        Range(subnet.subnet, subnet.ip_range, (subnet.gateway, *subnet.reserved.values()))
        for subnet in (*network.subnets, *network.subnets6)
    ]
    six = [address6_for(subnet.subnet, address) for subnet in network.subnets6 for address in four]
    return status_json(ranges, (*four, *six))


def _peers(view: View, network: Network, known: NetworkRecords) -> list[dict[str, str]]:
    """The nodes that have the network: every one has the ingress network."""
    there = {endpoint.node_id for endpoint in known.endpoints.values()}
    return [
        {"Name": node.id, "IP": _address(node)}
        for node in sorted(view.all(Node), key=lambda node: node.id)
        if (network.spec.ingress or node.id in there) and _address(node)
    ]


def _container(view: View, task_id: str) -> str:
    task = view.get(Task, task_id)
    if task is None:  # a container of no service: its place is noted under its own id
        return task_id
    return task.status.container.container_id if task.status.container is not None else ""


def _address(node: Node | None) -> str:
    return (node.data_path_address or node.status.address) if node is not None else ""
