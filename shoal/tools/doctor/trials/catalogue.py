"""The catalogue lists the trials, by the names that `shoal doctor` reports."""

from collections.abc import Callable, Mapping
from pathlib import Path

from shoal.tools.doctor.trials import containers, network

TRIALS: Mapping[str, Callable[[Path], str]] = {
    "overlayfs": containers.overlayfs,
    "container": containers.container,
    "packet rules": network.host_rules,
    "service addresses": network.sandbox_rule_set,
    "published ports": network.mesh_rules,
    "vxlan": network.vxlan,
    "wireguard": network.wireguard_in_kernel,
    "wireguard-go": network.wireguard_go,
    "eBPF at connect()": network.connect_programs,
    "eBPF past bridges": network.past_bridges,
    "bridge filter": network.bridge_rules,
    "macvlan": network.macvlan,
    "ipvlan": network.ipvlan,
    "vlan": network.vlan,
    "sctp": network.sctp,
}
"""Each trial takes the data root, and returns or raises why it failed; "" means that it passed."""
