"""These functions number published ports, and find who has taken one. Pure."""

from collections.abc import Iterable, Mapping, Set

from msgspec.structs import replace

from cluster.errors import InvalidArgument, Unavailable
from cluster.networks.encryption import data_path_ports
from cluster.objects import Node, ReplicatedVolume, Service
from cluster.objects.user import is_kept_apart
from cluster.spec import EndpointSpec, PortConfig
from cluster.values.stack_label import STACK
from cluster.volumes import tunnels
from manager.constraint.ingress import ingress_of
from manager.store import View
from manager.store.service_keys import port_key

DYNAMIC_PORTS = range(30000, 32768)

Port = tuple[str, int]  # (protocol, published port)


def normal(port: PortConfig) -> PortConfig:
    """Return the port with protocol and publish mode filled in."""
    return replace(port, protocol=port.protocol or "tcp", publish_mode=port.publish_mode or "ingress")


def ingress_ports(ports: Iterable[PortConfig]) -> list[PortConfig]:
    """Return the ports that every node publishes."""
    return [port for port in map(normal, ports) if port.publish_mode == "ingress"]


def shoal_ports(view: View) -> dict[Port, str]:
    """Return the ports that Shoal itself serves, each with a node that needs it."""
    cluster = view.cluster()
    data_path = cluster.data_path_port if cluster is not None else 0
    ports = {("udp", port): "" for port in data_path_ports(data_path)}
    ports |= {("tcp", port): "" for port in (cluster.ingress.ports if cluster is not None else ())}
    if _has_sync_volumes(view):  # any node may become a secondary
        ports |= {(protocol, tunnels.port(data_path)): "" for protocol in ("tcp", "udp")}
    for node in view.all(Node):
        needed = _of_node(node)
        if node.manager_status is not None:
            needed.add(("tcp", int(node.manager_status.address.rpartition(":")[2] or 0)))
        for port in needed:
            ports.setdefault(port, node.description.hostname)
    return ports


def _of_node(node: Node) -> set[Port]:
    """A node reserves its volume port only by listening there: a container that came first keeps it."""
    own = node.description
    return {*own.shoal_ports, *([("tcp", own.volume_port)] if own.volume_port else ())}


def _has_sync_volumes(view: View) -> bool:
    return any(each.sync is not None for each in view.all(ReplicatedVolume))


def check_conflicts(view: View, spec: EndpointSpec | None, service_id: str = "", name: str = "") -> None:
    """Raise InvalidArgument when a port that the spec publishes is taken by another service than
    `service_id`, or by Shoal. For the API, before the service `name` is created or updated."""
    wanted = {
        (port.protocol, port.published_port): port.publish_mode
        for port in map(normal, (spec.ports if spec else None) or ())
        if port.published_port
    }
    if not wanted:
        return
    shared = {("tcp", port) for port, first in ingress_of(view.cluster()).shared_ports if first == name}
    exclusive = {port for port, mode in wanted.items() if mode != "ingress" or port not in shared}
    _check_shoal_ports(view, exclusive, service_id)
    keys = [port_key(*port, "ingress") for port in wanted]
    keys += [port_key(*port, "host") for port, mode in wanted.items() if mode == "ingress"]
    for service in {each.id: each for key in keys for each in view.services_with(key)}.values():
        if service.id == service_id:
            continue
        for port in ports_of(service):
            mode = wanted.get((port.protocol, port.published_port))
            if mode is not None and "ingress" in (mode, port.publish_mode):
                raise InvalidArgument(_in_use(port.published_port, service, port.publish_mode))


def _check_shoal_ports(view: View, wanted: Set[Port], service_id: str) -> None:
    """What the service has already may stay: the nodes keep their ports all the same."""
    known = view.get(Service, service_id)
    held = {(port.protocol, port.published_port) for port in ports_of(known)} if known else set()
    needed, cluster = shoal_ports(view), view.cluster()
    for protocol, number in sorted(needed.keys() & wanted - held):
        if protocol == "tcp" and cluster is not None and number in cluster.ingress.ports:
            raise InvalidArgument(
                f"port '{number}' can't be published: the HTTP ingress has it (`shoal ingress status`). "
                "Publish another port, or give the service a route in its place: `x-shoal: {http: {host: "
                "NAME, port: PORT}}` in a Compose file, or --http with `shoal service create` and `update`"
            )
        where = needed[protocol, number]
        raise InvalidArgument(
            f"port '{number}' can't be published: Shoal itself needs {number}/{protocol}"
            f"{f' on node {where}' if where else ' on every node'}. Publish another port of the nodes"
        )


def check_ingress_ports(view: View, ports: Set[int]) -> None:
    """Raise InvalidArgument if the HTTP ingress can't have these TCP ports: a service or Shoal has one."""
    cluster = view.cluster()
    if (
        cluster is not None
        and (tunnel := tunnels.port(cluster.data_path_port)) in ports
        and _has_sync_volumes(view)
    ):
        raise InvalidArgument(f"the ingress can't have port {tunnel}: sync volumes need it")
    for service in view.all(Service):
        for port in ports_of(service):
            if port.protocol == "tcp" and port.published_port in ports:
                raise InvalidArgument(
                    f"port {port.published_port} is in use by service '{service.spec.name}'. The ingress can "
                    "take over only a port of the routing mesh: publish it without `mode: host` first, or "
                    "give the ingress another port"
                )
    for node in view.all(Node):
        own = node.description
        for number in sorted(ports - {own.http_port, own.https_port}):
            if ("tcp", number) in _of_node(node):
                raise InvalidArgument(
                    f"the ingress can't have port {number}: Shoal itself needs it on node {own.hostname}"
                )


def ports_of(service: Service) -> Iterable[PortConfig]:
    """Yield the ports that a service asks for, and those that it has got."""
    for spec in service.served_specs:
        yield from map(normal, spec.ports)
    yield from service.endpoint.ports if service.endpoint else ()


def with_good_ports(service: Service, spec: EndpointSpec) -> EndpointSpec:
    """Return the endpoint spec with those ingress ports of the last good version that it does not replace."""
    before = service.last_good.spec.endpoint_spec if service.last_good else None
    if before is None or spec.mode == "dnsrr":
        return spec

    def key(port: PortConfig) -> tuple[str, int, int]:
        return port.protocol, port.published_port, 0 if port.published_port else port.target_port

    present = {key(normal(port)) for port in spec.ports or ()}
    kept = [port for port in ingress_ports(before.ports or ()) if key(port) not in present]
    return replace(spec, ports=[*(spec.ports or ()), *kept]) if kept else spec


def _in_use(number: int, service: Service, mode: str) -> str:
    how = "an ingress port" if mode == "ingress" else "a host-published port"
    return f"port '{number}' is already in use by service '{service.spec.name}' ({service.id}) as {how}"


def allocated(
    service: Service, spec: EndpointSpec, taken: Mapping[Port, str], view: View
) -> tuple[PortConfig, ...]:
    """Return the spec's ports with every ingress port numbered; numbers that the service already has are
    kept.

    Raises InvalidArgument when another service has a port, Unavailable when none is left to choose from.
    """
    before = list(service.endpoint.ports) if service.endpoint else []
    mine = {port for port, holder in taken.items() if holder == service.id}
    wanted = [normal(port) for port in spec.ports or ()]
    given = {
        (port.protocol, port.published_port)
        for port in wanted
        if port.publish_mode == "ingress" and port.published_port
    }
    for protocol, number in sorted(given):
        holder = taken.get((protocol, number), service.id)
        if holder != service.id:
            other = view.get(Service, holder) or Service(id=holder)
            if _hidden_from(view, service, other):
                raise InvalidArgument(f"port '{number}' is already in use: it is taken by another stack")
            raise InvalidArgument(_in_use(number, other, "ingress"))
    result = []
    for port in wanted:
        if port.publish_mode == "ingress" and not port.published_port:
            number = _kept(port, before, given) or _free(
                port.protocol, given | shoal_ports(view).keys(), taken, mine
            )
            given.add((port.protocol, number))
            port = replace(port, published_port=number)
        result.append(port)
    return tuple(result)


def _hidden_from(view: View, service: Service, other: Service) -> bool:
    """Tell whether a service is a team's, which is not to learn of the other one."""
    ours, theirs = ((each.spec.labels or {}).get(STACK, "") for each in (service, other))
    cluster = view.cluster()
    return cluster is not None and is_kept_apart(cluster.users, ours, theirs)


def _kept(port: PortConfig, before: list[PortConfig], given: set[Port]) -> int:
    """The number that the same port was given earlier, or 0."""
    for old in before:
        if replace(old, published_port=0) == port and (port.protocol, old.published_port) not in given:
            before.remove(old)
            return old.published_port
    return 0


def _free(protocol: str, given: Set[Port], taken: Mapping[Port, str], mine: set[Port]) -> int:
    for number in DYNAMIC_PORTS:
        port = (protocol, number)
        if port not in given and (port not in taken or port in mine):
            return number
    raise Unavailable(
        f"no {protocol} port is left in {DYNAMIC_PORTS[0]}-{DYNAMIC_PORTS[-1]} to publish the service on"
    )
