"""The bridge driver, for the default network and those that users create."""

import hashlib
import ipaddress
from collections.abc import Collection, Mapping

from netplane.errors import NetworkInUse
from netplane.kernel import links
from netplane.model import LocalNetwork, Segment
from netplane.networks.bridge_options import BRIDGE, MTU, NAME, read_options
from netplane.networks.drivers import addressing
from netplane.networks.drivers.driver import Draft
from netplane.networks.pool import is_pair

PREFIX = links.LOCAL_PREFIX
DEFAULT_DEVICE = "shoal0"


class Bridges:
    """This driver gives each network a Linux bridge that holds the gateway's address."""

    def plan(self, draft: Draft) -> LocalNetwork:
        """Check the options, and choose the subnets and the bridge's name."""
        spec = draft.spec
        options = read_options(spec.options or {}, internal=spec.internal)
        addressing.check_mtu(options.mtu, ipv6=spec.enable_ipv6)
        device = DEFAULT_DEVICE if draft.predefined else options.device or _device(draft.id)
        if not draft.predefined and device in links.list_links():
            raise NetworkInUse(f"a link named {device} already exists on this host")
        addresses = addressing.choose(draft, device=device if draft.predefined else "")
        asked = addressing.config_of(spec.ipam, 4)
        pair = addresses.subnet and is_pair(ipaddress.ip_network(addresses.subnet))
        no_gateway = pair and not options.address_on_bridge and not (asked and asked.gateway)
        return LocalNetwork(
            id=draft.id,
            name=spec.name,
            driver=draft.driver,
            created_at=draft.created_at,
            spec=spec,
            subnet=addresses.subnet,
            gateway="" if no_gateway else addresses.gateway,
            subnet6=addresses.subnet6,
            gateway6=addresses.gateway6,
            bridge=device,
            mtu=options.mtu,
            predefined=draft.predefined,
        )

    def open(self, network: LocalNetwork) -> Segment | None:
        """Create or update the network's bridge, and return its segment."""
        options = read_options(network.spec.options or {}, internal=network.internal)
        subnet = ipaddress.IPv4Network(network.subnet) if network.subnet else None
        subnet6 = ipaddress.IPv6Network(network.subnet6) if network.subnet6 else None
        reachable = options.address_on_bridge
        reachable6 = options.address6_on_bridge
        mac = addressing.mac_of(network.gateway or network.subnet, network.gateway6)
        index = links.ensure_bridge(
            network.bridge,
            mac=mac,
            mtu=network.mtu,
            address=f"{network.gateway}/{subnet.prefixlen}" if reachable and subnet else "",
            address6=f"{network.gateway6}/{subnet6.prefixlen}" if reachable6 and subnet6 else "",
            routed=False,
        )
        return Segment(
            network_id=network.id,
            bridge=network.bridge,
            index=index,
            mtu=network.mtu,
            subnet=subnet,
            gateway=network.gateway if reachable else "",
            internal=network.internal,
            resolves_names=not network.predefined,
            subnet6=subnet6,
            gateway6=network.gateway6 if reachable6 else "",
            masquerade=options.masquerade,
            isolated=not options.containers_talk,
            host_address=options.host_address,
            interface_prefix=options.interface_prefix,
            gateway_mode=options.gateway_mode,
            gateway_mode6=options.gateway_mode6,
            trusted=options.trusted,
            mac=mac,
            routers=addressing.routers(network.spec.ipam),
        )

    def check(self, segment: Segment) -> None:
        """Do nothing: an existing bridge always accepts ports."""

    def close(self, network: LocalNetwork, others: Collection[LocalNetwork]) -> None:
        """Remove the bridge."""
        links.delete_links([network.bridge])

    def sweep(self, known: Collection[LocalNetwork]) -> None:
        """Delete the bridges with generated names that belong to no known network."""
        wanted = {network.bridge for network in known}
        stale = [
            name for name in links.list_links() if links.is_generated(name, PREFIX) and name not in wanted
        ]
        if stale:
            links.delete_links(stale)

    def describe(self, network: LocalNetwork) -> Mapping[str, str]:
        """Return the options as given; for the default bridge, with its defaults too."""
        if not network.predefined:
            return dict(network.spec.options or {})
        return {
            f"{BRIDGE}default_bridge": "true",
            f"{BRIDGE}enable_icc": "true",
            f"{BRIDGE}enable_ip_masquerade": "true",
            f"{BRIDGE}host_binding_ipv4": "0.0.0.0",
            NAME: network.bridge,
            MTU: str(network.mtu),
            **(network.spec.options or {}),
        }


def _device(network_id: str) -> str:
    return PREFIX + hashlib.blake2b(network_id.encode(), digest_size=5).hexdigest()
