"""Every new network of the cluster passes `add_network`: the API's, a plan's and a rollback's."""

import ipaddress
from collections import Counter
from contextlib import suppress

from msgspec.structs import replace

from cluster.errors import Conflict, InvalidArgument
from cluster.networks.drivers import OVERLAY
from cluster.networks.encryption import OPTION as ENCRYPTED
from cluster.networks.encryption import is_encrypted
from cluster.objects import Network, Node, Service
from cluster.objects.fixed_addresses import fixed_addresses
from cluster.spec import IPAM, IPAMConfig, NetworkSpec
from cluster.states import TaskState
from cluster.validation.ipam import (
    check_floating_apart,
    check_nodes_apart,
    check_subnets_free,
    check_subnets_given,
    hidden_machines,
    nodes_without,
)
from cluster.validation.network_options import (
    ENABLE_IPV4,
    ENABLE_IPV6,
    check_network_options,
    with_families,
    without_overruled,
)
from cluster.validation.specs import check_network
from manager.allocator.addresses import first_address
from manager.encryption.rotation import first
from manager.store import Transaction, View

_VNI = "com.docker.network.driver.overlay.vxlanid_list"


class _NameTaken(Conflict):
    """dockerd finds a taken name itself, so its message has no `rpc error` prefix."""

    code = ""


def add_network(tx: Transaction, spec: NetworkSpec, id: str, now: int) -> str:
    """Check and create a network, and return a warning or "". Raises ShoalError; `now` in ns."""
    spec = without_overruled(with_families(spec, spec.options or {}))
    check_network(spec)
    check_subnets_given(spec)
    _check_fixed_addresses(spec)
    warnings = check_network_options(spec, spec.driver or OVERLAY)
    if tx.by_name(Network, spec.name) is not None:
        raise _NameTaken(f"network with name {spec.name} already exists")
    if spec.ingress and (other := next((n for n in tx.all(Network) if n.spec.ingress), None)):
        raise Conflict(f"ingress network ({other.spec.name}) is already present")
    check_subnets_free(spec, tx.all(Network))
    check_nodes_apart(spec, tx.all(Node))
    if cluster := tx.cluster():
        check_floating_apart(spec, (each.address for each in cluster.floating_addresses))
    warnings.append(nodes_without(spec, tx.all(Node)) or hidden_machines(spec, tx.all(Node)))
    network = Network(id=id, spec=spec, driver=spec.driver or OVERLAY)
    if network.encrypted:
        prepare_encryption(tx, now)
    tx.create(network)
    return "; ".join(filter(None, warnings))


def _check_fixed_addresses(spec: NetworkSpec) -> None:
    """Raise ShoalError if a fixed address has two holders."""
    if not (addresses := fixed_addresses(spec)):
        return
    pools = (spec.ipam.config if spec.ipam else None) or ()
    gateways = [each.gateway or first_address(each.subnet) for each in pools if each.subnet]
    for address, holders in Counter((*addresses, *gateways)).items():
        if holders > 1:
            raise InvalidArgument(
                f"the fixed address {address} is also that of another service or the gateway: choose another"
            )


def comparable(network: Network, wanted: NetworkSpec) -> tuple[NetworkSpec, NetworkSpec]:
    """Return the present and the wanted spec in a form in which only what has an effect differs.

    The subnets and the VNI that the network has are no difference where the wanted spec leaves them open.
    """
    present = _effective(replace(network.spec, driver=network.driver))
    wanted = _effective(with_families(wanted, wanted.options or {}))
    assert present.ipam is not None
    assert wanted.ipam is not None
    given, pools = wanted.ipam.config or [], []
    allocated = [
        _pool(IPAMConfig(subnet=each.subnet, gateway=each.gateway))
        for each in (*network.subnets, *network.subnets6)
    ]
    for six in (False, True):
        has = [each for each in present.ipam.config or () if (":" in each.subnet) == six]
        if any((":" in each.subnet) == six for each in given):
            pools += has or [each for each in allocated if (":" in each.subnet) == six]
        else:
            pools += [each for each in has if each.ip_range or each.auxiliary_addresses]
    options = {key: value for key, value in (present.options or {}).items() if key != _VNI}
    if _VNI in (wanted.options or {}):
        options[_VNI] = (present.options or {}).get(_VNI, str(network.vni))
    return replace(
        present, name=wanted.name, ipam=replace(present.ipam, config=pools), options=options
    ), wanted


def _effective(spec: NetworkSpec) -> NetworkSpec:
    ipam, implied = spec.ipam or IPAM(), (ENABLE_IPV4, ENABLE_IPV6, ENCRYPTED)
    options = {key: value for key, value in (spec.options or {}).items() if key not in implied}
    pools = [_pool(each) for each in ipam.config or () if each != IPAMConfig()]
    return replace(
        spec,
        labels=spec.labels or {},
        driver=spec.driver or OVERLAY,
        scope="",  # the cluster has no other networks than its own
        config_from=spec.config_from if spec.config_from and spec.config_from.network else None,
        enable_ipv4=False if spec.enable_ipv4 is False else None,
        options=options | ({ENCRYPTED: "true"} if is_encrypted(spec.options) else {}),
        ipam=IPAM(
            driver="" if ipam.driver == "default" else ipam.driver,
            options=ipam.options or None,
            config=sorted(pools, key=lambda each: ":" in each.subnet),
        ),
    )


def _pool(config: IPAMConfig) -> IPAMConfig:
    """Return a pool in one spelling, without the gateway that it has anyway."""
    config = replace(config, auxiliary_addresses=config.auxiliary_addresses or None)
    with suppress(ValueError, IndexError):  # `add_network` says what is wrong
        subnet = ipaddress.ip_network(config.subnet, strict=False)
        gateway = ipaddress.ip_address(config.gateway or subnet[1])
        return replace(config, subnet=str(subnet), gateway="" if gateway == subnet[1] else str(gateway))
    return config


def prepare_encryption(tx: Transaction, now: int) -> None:
    """Begin the first key epoch. Raises InvalidArgument if no node can encrypt."""
    nodes = list(tx.all(Node))
    if not any(node.description.encryption.works for node in nodes):
        reasons = sorted(
            f"{node.display_name}: {encryption.trouble or 'it has not reported yet'}"
            for node in nodes
            if (encryption := node.description.encryption)
        )
        raise InvalidArgument(
            "no node of this cluster can encrypt networks, and Shoal does not fall back to an unencrypted "
            f"network ({'; '.join(reasons)})"
        )
    cluster = tx.cluster()
    assert cluster is not None
    if not cluster.key_epochs.newest:
        tx.update(replace(cluster, key_epochs=first(now, len(cluster.removed_nodes))))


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
