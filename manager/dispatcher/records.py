"""Computes the nodes' network records from the store, from scratch."""

from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from ipaddress import IPv4Interface

from cluster import template
from cluster.errors import InvalidArgument
from cluster.extensions.autoscaling import scaling
from cluster.extensions.discovery import discovers_early
from cluster.extensions.http import HttpKeys, HttpRoute
from cluster.extensions.network_policy import policy as network_policy
from cluster.extensions.publish import places, policy, proxy_protocol
from cluster.extensions.readiness import has_standbys
from cluster.objects import Network, Node, Secret, Service, Stack, Task
from cluster.objects.template_fields import task_fields
from cluster.objects.user import team_stacks
from cluster.protocol.dataplane import (
    EndpointRecord,
    NetworkRecord,
    PeerRecord,
    PublishedPort,
    ServiceRecord,
    overhead,
    port_name,
)
from cluster.rbac import Teams
from cluster.spec.payload import payload_bytes
from cluster.states import NodeState, TaskReason, TaskState
from cluster.validation.ipam import MIN_MTU, MIN_MTU6, MTU_OPTION
from cluster.values.htpasswd import users_of
from cluster.values.ports import Protocol
from cluster.values.quantities import whole
from cluster.values.stack_label import STACK
from cluster.volumes.host_names import has_data
from manager.allocator.shared_ports import as_routed
from manager.allocator.stand_ins import former_certificates
from manager.dispatcher.gaps import awaits_its_group, holds_clients, is_single
from manager.dispatcher.versions import (
    asks_for,
    held_targets,
    misdirected,
    served_routes,
    traffic,
    untried_names,
)
from manager.store import View
from manager.store.service_keys import STAND_IN
from manager.store.tables import stack_of


@dataclass
class NetworkRecords:
    """This holds one network's record, its endpoints by task, and its services by id."""

    network: NetworkRecord | None = None
    endpoints: dict[str, EndpointRecord] = field(default_factory=dict)
    services: dict[str, ServiceRecord] = field(default_factory=dict)


def network_record(
    network: Network, epochs: tuple[int, ...] = (), teams: tuple[str, ...] = ()
) -> NetworkRecord:
    """Return a network's record for the nodes. `epochs` are the valid key epochs, for encrypted networks."""
    options = network.spec.options or {}
    return NetworkRecord(
        id=network.id,
        name=network.spec.name,
        driver=network.driver,
        subnets=network.subnets,
        subnets6=network.subnets6,
        vni=network.vni,
        mtu=_mtu(network),
        internal=network.spec.internal,
        ingress=network.spec.ingress,
        attachable=network.spec.attachable,
        options=options,
        labels=network.spec.labels or {},
        key_epochs=epochs if network.encrypted else (),
        teams=teams,
        team_patterns=bool(Teams(teams).patterns),
        config_from=network.spec.config_from.network if network.spec.config_from is not None else "",
    )


def _mtu(network: Network) -> int:
    """The MTU of an overlay's containers, 0 if nobody asked for one.

    As in Docker, the option says what the links between nodes carry, and tunnels take their part of it.
    """
    asked = whole((network.spec.options or {}).get(MTU_OPTION, ""), 65535)
    if not asked:
        return 0
    min_mtu = MIN_MTU6 if network.subnets6 else MIN_MTU
    return max(asked - overhead(encrypted=network.encrypted), min_mtu)


def peer_record(node: Node) -> PeerRecord | None:
    """Return a node's record for the other nodes; None while it has no address."""
    address = node.data_path_address or node.status.address
    keys = node.description.encryption.keys
    return PeerRecord(node.id, address, node.attachments, keys=keys) if address else None


def serving(task: Task, node: Node | None, *, admitted: bool = False) -> bool:
    """Return whether a task may get new connections: it runs, is fit, is not stopping, and its node is up.

    `admitted`: the task runs, although that is not stored yet (manager.dispatcher.admissions).
    """
    return (admitted or (task.status.state == TaskState.RUNNING and task.status.fit)) and _stays(task, node)


def _stays(task: Task, node: Node | None) -> bool:
    """Whether a task is one of its service's replicas, and neither it nor its node is going away."""
    return (
        not task.desired_state.stops
        and task.one_off is None
        and node is not None
        and node.status.state != NodeState.DOWN
    )


def _started(task: Task, node: Node | None) -> bool:
    """Whether a task's program runs and is to go on, ready or not."""
    status = task.status
    return (
        status.state >= TaskState.STARTING
        and status.reason != TaskReason.MACHINE_STOPS
        and _stays(task, node)
    )


def _hostname(task: Task, node: Node | None) -> str:
    """The host name of a task's spec or data; "" for none, and for one that makes its node reject it."""
    spec = task.spec.container_spec
    if spec is not None and spec.hostname and node is not None:
        with suppress(template.TemplateError):
            return template.expand(spec.hostname, task_fields(task, node.description))
    return task.host_name if task.host_name and has_data(task) else ""


def endpoint_records(
    view: View, task: Task, *, admitted: bool = False, ipv4_only: tuple[str, ...] = ()
) -> dict[str, EndpointRecord]:
    """Return a task's endpoints by network id; none before it is assigned or after it has stopped.

    `ipv4_only` is from the report of an `admitted` task, which is not stored yet.
    """
    if not task.node_id or not TaskState.ASSIGNED <= task.status.state <= TaskState.RUNNING:
        return {}
    node = view.get(Node, task.node_id)
    may_serve = serving(task, node, admitted=admitted)
    service = view.get(Service, task.service_id)
    own = traffic(service, task, node)
    without = tuple(sorted(misdirected(view, service, task, node).union(own.without)))
    early = service is not None and task.one_off is None and discovers_early(service.spec.labels)
    runs = may_serve or _started(task, node)
    hostname = _hostname(task, node) if early or runs else ""
    entrance = _only_answers_in(view, task)
    of_node = task.status.container.addresses if task.status.container is not None else {}
    return {
        attachment.network_id: EndpointRecord(
            network_id=attachment.network_id,
            task_id=task.id,
            task_name=task.name,
            service_id=task.service_id,
            node_id=task.node_id,
            address=held[0],
            aliases=attachment.aliases,
            serving=may_serve,
            without=without,
            http_port=own.http_port,
            http_ports=own.http_ports,
            early=early,
            unready=early and runs and not may_serve,
            hostname=hostname,
            ipv4_only=ipv4_only or task.status.ipv4_only,
            internal=attachment.network_id == entrance,
        )
        for attachment in task.networks
        if (held := attachment.addresses or _of_node(of_node.get(attachment.network_id, ())))
    }


def _only_answers_in(view: View, task: Task) -> str:
    """Return the ingress network of a task whose other networks are all internal; otherwise ""."""
    networks = list(filter(None, (view.get(Network, each.network_id) for each in task.networks)))
    if {each.spec.internal for each in networks if not each.spec.ingress} != {True}:
        return ""
    return next((each.id for each in networks if each.spec.ingress), "")


def _of_node(addresses: Iterable[str]) -> tuple[str, ...]:
    """The IPv4 addresses among those that a node says it gave: its word goes to all others."""
    return tuple(each for each in addresses if _is_ipv4(each))


def _is_ipv4(text: str) -> bool:
    try:
        IPv4Interface(text)
    except ValueError:
        return False
    return True


def container_records(node: Node) -> dict[tuple[str, str], EndpointRecord]:
    """Return the endpoints of a node's standalone containers, by network and container id. There are none
    while the node is down, so that their names lead nowhere else."""
    return {
        (each.network_id, each.container_id): EndpointRecord(
            network_id=each.network_id,
            task_id=each.container_id,
            task_name=each.name,
            service_id="",
            node_id=node.id,
            address=each.address,
            aliases=each.aliases,
        )
        for each in node.containers
        if each.address and node.status.state is not NodeState.DOWN
    }


def service_records(view: View, service: Service) -> dict[str, ServiceRecord]:
    """Return a service's records by network id: where it has a VIP, or its spec attaches it (dnsrr)."""
    endpoint = service.endpoint
    vips = {vip.network_id: vip.address for vip in endpoint.virtual_ips} if endpoint else {}
    aliases: dict[str, tuple[str, ...]] = {}
    specs = service.served_specs
    for attachment in (each for spec in specs for each in spec.task_template.networks or spec.networks or ()):
        network = view.get(Network, attachment.target) or view.by_name(Network, attachment.target)
        if network is not None and not network.predefined:
            aliases[network.id] = tuple(
                dict.fromkeys((*aliases.get(network.id, ()), *(attachment.aliases or ())))
            )
    if not vips and not aliases:
        return {}
    held = held_targets(view, service)
    ports = tuple(
        PublishedPort(
            protocol=Protocol(port.protocol or "tcp"),
            published=port.published_port,
            target=held.get(port_name(port.protocol or "tcp", port.published_port), port.target_port),
            at=places(spec.labels, port.protocol or "tcp", port.published_port),
            name=port.name,
            policy=policy(spec.labels, port.protocol or "tcp", port.published_port),
            proxy=proxy_protocol(spec.labels, port.protocol or "tcp", port.published_port),
        )
        for port in (endpoint.ports if endpoint else ())
        if port.publish_mode != "host" and port.published_port
        for spec in (specs[0] if len(specs) == 1 or asks_for(specs[0], port) else specs[1],)
    )
    settings = scaling(service.spec)
    awaited = settings is not None and not settings.least
    holds, single = holds_clients(view, service), is_single(service)
    holds_inside = holds and not awaits_its_group(view, service)
    routed = as_routed(view, service)
    by_id = {}
    for network_id in {**vips, **aliases}:
        ingress = (network := view.get(Network, network_id)) is not None and network.spec.ingress
        by_id[network_id] = ServiceRecord(
            network_id=network_id,
            service_id=service.id,
            name=service.spec.name,
            aliases=aliases.get(network_id, ()),
            vip=vips.get(network_id, ""),
            ports=ports if ingress else (),
            awaited=awaited,
            holds=holds if ingress else holds_inside,
            single=single,
            routes=served_routes(routed) if ingress else (),
            untried=untried_names(service) if ingress else (),
            stack=(service.spec.labels or {}).get(STACK, ""),
            allow=network_policy(service.spec.labels),
            standbys=has_standbys(service.spec.labels),
            maintenance=maintenance_message(view.get(Stack, stack_of(service))) if ingress else None,
        )
    return by_id


def maintenance_message(stack: object) -> str | None:
    """Return the message of a stack in maintenance; None for any other."""
    return stack.maintenance.message if isinstance(stack, Stack) and stack.maintenance else None


def http_keys(view: View, routes: Iterable[HttpRoute]) -> HttpKeys:
    """Return the secret ids and the ACME account that nodes need to serve these routes over TLS, and the
    users of those with a password. A missing or bad secret has none, and its routes serve nobody."""
    routes = list(routes)
    passwords = {}
    for name in sorted({route.password.lower() for route in routes} - {""}):
        if (stored := view.by_name(Secret, name)) is not None:
            with suppress(InvalidArgument, ValueError):
                passwords[name] = users_of(payload_bytes(stored.spec.data))
    names = {name for route in routes for name in route.secrets}
    secrets = (view.by_name(Secret, name) for name in names)
    stand_ins = {
        host: secret.id
        for service in sorted(view.services_with(STAND_IN), key=lambda each: each.id)
        for host, secret in former_certificates(view, service).items()
    }
    cluster = view.cluster()
    return HttpKeys(
        secrets=tuple(sorted({each.id for each in secrets if each is not None}.union(stand_ins.values()))),
        acme_account=cluster.acme.thumbprint if cluster is not None else "",
        passwords=passwords,
        stand_ins=stand_ins,
    )


def records(view: View, network_id: str) -> NetworkRecords:
    """Compute all records of one network from scratch."""
    network = view.get(Network, network_id)
    network_records = NetworkRecords(
        network_record(network, epochs(view), teams(view)) if network is not None else None
    )
    for task in view.tasks_using(network_id):
        endpoint = endpoint_records(view, task).get(network_id)
        if endpoint is not None:
            network_records.endpoints[task.id] = endpoint
    for node in view.all(Node):
        for (where, container_id), place in container_records(node).items():
            if where == network_id:
                network_records.endpoints[container_id] = place
    for service in view.all(Service):
        record = service_records(view, service).get(network_id)
        if record is not None:
            network_records.services[service.id] = record
    return network_records


def epochs(view: View) -> tuple[int, ...]:
    """Return the valid key epochs of encrypted networks."""
    cluster = view.cluster()
    return cluster.key_epochs.in_force if cluster is not None else ()


def teams(view: View) -> tuple[str, ...]:
    """Return the stacks that are a team's, in order."""
    cluster = view.cluster()
    return tuple(sorted(team_stacks(cluster.users))) if cluster is not None else ()


def ingress_networks(view: View) -> frozenset[str]:
    """Return the ids of the ingress networks, which every node joins."""
    return frozenset(network.id for network in view.all(Network) if network.spec.ingress)
