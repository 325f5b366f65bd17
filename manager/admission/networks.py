"""Every new network of the cluster passes `add_network`: the API's, a plan's and a rollback's."""

from msgspec.structs import replace

from cluster.errors import Conflict, InvalidArgument
from cluster.networks.drivers import OVERLAY
from cluster.objects import Network, Node
from cluster.spec import NetworkSpec
from cluster.states import Role
from cluster.validation.ipam import (
    check_floating_apart,
    check_nodes_apart,
    check_subnets_free,
    check_subnets_given,
    hidden_machines,
    nodes_without,
)
from cluster.validation.network_options import check_network_options, with_families, without_overruled
from cluster.validation.specs import check_network
from manager.encryption.rotation import first
from manager.store import Transaction


class _NameTaken(Conflict):
    """dockerd finds a taken name itself, so its message has no `rpc error` prefix."""

    code = ""


def add_network(tx: Transaction, spec: NetworkSpec, id: str, now: int) -> str:
    """Check and create a network, and return a warning or "". Raises ShoalError; `now` in ns."""
    spec = without_overruled(with_families(spec, spec.options or {}))
    check_network(spec)
    check_subnets_given(spec)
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


def prepare_encryption(tx: Transaction, now: int) -> None:
    """Begin the first key epoch. Raises InvalidArgument if no node can encrypt, or a manager is too old."""
    nodes = list(tx.all(Node))
    if not any(node.description.encryption.works for node in nodes):
        reasons = sorted(
            f"{node.display_name}: {encryption.trouble or 'an older version'}"
            for node in nodes
            if (encryption := node.description.encryption)
        )
        raise InvalidArgument(
            "no node of this cluster can encrypt networks, and they are never left plain instead "
            f"({'; '.join(reasons)})"
        )
    old = sorted(
        node.display_name
        for node in nodes
        if node.role is Role.MANAGER
        and node.description.engine.version  # it has introduced itself
        and not (node.description.encryption.method or node.description.encryption.trouble)
    )
    if old:
        raise InvalidArgument(
            "managers of an older version know no encrypted networks, and would tell nodes no keys: upgrade "
            f"or remove them first ({', '.join(old)})"
        )
    cluster = tx.cluster()
    assert cluster is not None
    if not cluster.key_epochs.newest:
        tx.update(replace(cluster, key_epochs=first(now, len(cluster.removed_nodes))))
