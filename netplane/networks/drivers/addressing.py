"""Chooses the subnets and gateways of a local network."""

import contextlib
import hashlib
import ipaddress
from collections.abc import Iterable
from dataclasses import dataclass

from msgspec.structs import replace

from cluster.errors import Forbidden
from cluster.networks.drivers import BRIDGE
from cluster.objects.claims import Claim, Use
from cluster.spec import IPAM, IPAMConfig, NetworkSpec
from cluster.validation.ipam import is_size_only
from netplane.errors import InvalidNetwork, PoolOverlap, PoolsExhausted
from netplane.kernel import links
from netplane.model import LocalNetwork
from netplane.networks.drivers.driver import Draft
from netplane.networks.pool import (
    DOCKERS,
    Address,
    AddressPool,
    Pool,
    free_subnet,
    is_pair,
    unique_local_subnet,
)

OVERLAP = "invalid pool request: Pool overlaps with other one on this address space"
MIN_MTU_IPV6 = 1280
ROUTERS = "DefaultGatewayIPv4", "DefaultGatewayIPv6"
"""These auxiliary addresses name the containers' default gateways, in place of the bridge."""

IPNetwork = ipaddress.IPv4Network | ipaddress.IPv6Network


@dataclass(frozen=True)
class Addressing:
    """These are a local network's subnets and gateways; "" for an IP family that it lacks."""

    subnet: str = ""
    gateway: str = ""
    subnet6: str = ""
    gateway6: str = ""


def choose(draft: Draft, *, gateways: bool = True, apart: bool = True, device: str = "") -> Addressing:
    """Choose a network's subnet for each of its IP families: the requested one, or a free one.

    Args: gateways: reserve an address for the gateway if none is given. apart: the network is not on the
    host's own LAN, so refuse subnets that the host reaches otherwise. device: a link whose routes count as
    the network's own.
    """
    four, six = draft.spec.enable_ipv4 is not False, draft.spec.enable_ipv6
    if not four and not six:
        raise InvalidNetwork("IPv4 or IPv6 must be enabled")
    subnet, gateway = _family(draft, 4, gateways=gateways, apart=apart, device=device) if four else ("", "")
    subnet6, gateway6 = _family(draft, 6, gateways=gateways, apart=apart, device=device) if six else ("", "")
    return Addressing(subnet, gateway, subnet6, gateway6)


def with_chosen_subnets(draft: Draft) -> NetworkSpec:
    """Return a draft's spec with a free subnet in place of each that gives only a size, as 0.0.0.0/26
    does."""
    spec = draft.spec
    if spec.ipam is None or not spec.ipam.config:
        return spec
    configs = []
    for config in spec.ipam.config:
        enabled = spec.enable_ipv6 if ":" in config.subnet else spec.enable_ipv4 is not False
        if enabled and is_size_only(config):
            asked = ipaddress.ip_network(config.subnet)
            config = replace(config, subnet=str(_free(draft, asked.version, size=asked.prefixlen)))
        configs.append(config)
    return replace(spec, ipam=replace(spec.ipam, config=configs))


def _free(draft: Draft, version: int, *, size: int = 0, device: str = "") -> IPNetwork:
    """Return a free subnet of the pools. `size` is its prefix length; 0: that of the pool."""
    pools = [pool for pool in draft.pools if (":" in pool.base) == (version == 6)]
    own = [each.subnet if version == 4 else each.subnet6 for each in draft.others]
    used = [ipaddress.ip_network(each) for each in own if each]
    used += [each for each in map(ipaddress.ip_network, draft.floating) if each.version == version]
    if version == 4:
        pools = pools or list(DOCKERS)
        used += links.routed_subnets(ignore={device})
    else:
        if not pools:
            length = min(max(size or 64, 48), 64)  # a unique local prefix is a /48
            pools = [Pool(str(unique_local_subnet(draft.rng).supernet(new_prefix=length)), 64)]
        used += [taken for link, taken in links.connected_subnets(6) if link != device]
    sized = [Pool(pool.base, size or pool.size) for pool in pools]
    claimed = [each.subnet for each in draft.claims if each.subnet.version == version]
    for avoided in (claimed, [each for each in claimed if each.num_addresses == 1]):
        with contextlib.suppress(PoolsExhausted):
            return free_subnet([*used, *avoided], sized)
    return free_subnet(used, sized)


def _family(draft: Draft, version: int, *, gateways: bool, apart: bool, device: str) -> tuple[str, str]:
    """Return the subnet and the gateway of one IP family."""
    config = config_of(draft.spec.ipam, version, draft.driver)
    if config is None:
        subnet = _free(draft, version, device=device)
    else:
        subnet = ipaddress.ip_network(config.subnet)
        _check_free(subnet, draft, apart=apart, device=device)
    return str(subnet), _gateway(config, subnet, name_servers(draft.claims), chosen=gateways)


def _check_free(subnet: IPNetwork, draft: Draft, *, apart: bool, device: str) -> None:
    for other in draft.others:
        taken = other.subnet if subnet.version == 4 else other.subnet6
        if taken and subnet.overlaps(ipaddress.ip_network(taken)):
            raise PoolOverlap(f"{OVERLAP}: {subnet} and {taken} of network {other.name}")
    if not apart:
        return
    for link, taken_here in links.connected_subnets(subnet.version):
        if link != device and subnet.overlaps(taken_here):
            raise PoolOverlap(f"{OVERLAP}: {subnet} and {taken_here}, which this host has on its link {link}")


def takes_in(network: LocalNetwork, address: str) -> bool:
    """Return whether a network collides with a floating address. A bridge does with all of its subnet; a
    network on the LAN only with the addresses that it hands out."""
    wanted = ipaddress.ip_address(address)
    subnet = network.subnet if wanted.version == 4 else network.subnet6
    if not subnet or wanted not in ipaddress.ip_network(subnet):
        return False
    config = config_of(network.spec.ipam, wanted.version, network.driver)
    if network.driver == BRIDGE or config is None:
        return True
    reserved = map(ipaddress.ip_address, (config.auxiliary_addresses or {}).values())
    return wanted in ipaddress.ip_network(config.ip_range or subnet, strict=False) and wanted not in reserved


def check_floating(network: LocalNetwork, floating: Iterable[str]) -> None:
    """Raise PoolOverlap if a network collides with one of the floating addresses."""
    for address in floating:
        if takes_in(network, address):
            remedy = "another --subnet" if network.driver == BRIDGE else "an --ip-range without it"
            raise PoolOverlap(f"{OVERLAP}: it contains the floating address {address}; give {remedy}")


def config_of(ipam: IPAM | None, version: int, driver: str = "bridge") -> IPAMConfig | None:
    """Return the user's IPAM configuration for one IP family. Raises Forbidden for more than one subnet."""
    configs = [
        config
        for config in (ipam.config if ipam else None) or ()
        if config.subnet and ipaddress.ip_network(config.subnet).version == version
    ]
    if len(configs) > 1:
        raise Forbidden(f"{driver} driver doesn't support multiple subnets")
    return configs[0] if configs else None


def name_servers(claims: Iterable[Claim]) -> set[Address]:
    """Return the host's name servers. A bridge or a container gets such an address only by request."""
    return {each.subnet.network_address for each in claims if each.use is Use.NAME_SERVER}


def routers(ipam: IPAM | None) -> tuple[str, str]:
    """Return the containers' IPv4 and IPv6 default gateways that replace the bridge. As in Docker, they are
    the auxiliary addresses `DefaultGatewayIPv4` and `DefaultGatewayIPv6`."""
    named = {
        name: address
        for config in (ipam.config if ipam else None) or ()
        for name, address in (config.auxiliary_addresses or {}).items()
    }
    return named.get(ROUTERS[0], ""), named.get(ROUTERS[1], "")


def _gateway(
    config: IPAMConfig | None, subnet: IPNetwork, avoided: Iterable[Address], *, chosen: bool
) -> str:
    """The one asked for, else the first address that is not taken for something else."""
    if config is not None and config.gateway:
        return str(ipaddress.ip_address(config.gateway))
    if not chosen:
        return ""
    taken = {
        ipaddress.ip_address(each)
        for each in ((config.auxiliary_addresses or {}) if config is not None else {}).values()
    }.union(avoided)
    within = ipaddress.ip_network(config.ip_range) if config is not None and config.ip_range else subnet
    for number in range(within.num_addresses):
        address = within[number]
        if (address != subnet.network_address or is_pair(subnet)) and address not in taken:
            return str(address)
    raise InvalidNetwork(f"subnet {subnet} has no address for a gateway")


def pools(network: LocalNetwork, most: int = 0) -> tuple[AddressPool | None, AddressPool | None]:
    """Return a network's address pools by family. `most` limits the allocations of each, unless 0."""
    chosen: list[AddressPool | None] = []
    for subnet, gateway in ((network.subnet, network.gateway), (network.subnet6, network.gateway6)):
        if not subnet:
            chosen.append(None)
            continue
        parsed = ipaddress.ip_network(subnet)
        config = config_of(network.spec.ipam, parsed.version)
        others = (config.auxiliary_addresses or {}).values() if config is not None else ()
        reserved = [each for each in (gateway, *others) if each]
        chosen.append(AddressPool(parsed, config.ip_range if config is not None else "", reserved, most))
    return chosen[0], chosen[1]


def check_mtu(mtu: int, *, ipv6: bool) -> None:
    """Raise InvalidNetwork if an MTU is too small for IPv6, which the kernel would silently disable."""
    if ipv6 and mtu < MIN_MTU_IPV6:
        raise InvalidNetwork(f"an MTU of {mtu} is too small: IPv6 needs {MIN_MTU_IPV6} at least")


def mac_of(address: str, address6: str) -> str:
    """Derive a link's MAC from its IPv4 address (cluster.dataplane.mac_for), or else from its IPv6 address,
    so that it is the same on every run."""
    if address:
        octets = ipaddress.IPv4Address(address.partition("/")[0]).packed
    else:
        octets = hashlib.blake2b(ipaddress.IPv6Address(address6).packed, digest_size=4).digest()
    return "02:42:" + ":".join(f"{octet:02x}" for octet in octets)
