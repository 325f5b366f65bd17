"""Check the subnets of a network as dockerd does, and refuse them in its words.

Source: moby api/types/network (ValidateIPAM) and libnetwork's drivers, read for their behaviour.
"""

import ipaddress
from collections.abc import Collection, Iterable, Iterator

from cluster.errors import Forbidden, InvalidArgument, NotImplementedHere
from cluster.networks.drivers import IPVLAN, MACVLAN
from cluster.objects import Network, Node
from cluster.objects.claims import conflict, reported
from cluster.spec import IPAM, IPAMConfig, NetworkSpec
from cluster.states import NodeState
from cluster.values.addresses import is_ip

IPNetwork = ipaddress.IPv4Network | ipaddress.IPv6Network

MAX_PREFIX6 = 96
"""Of a cluster network's IPv6 subnet: an address's last 32 bits are its IPv4 address."""
MIN_MTU, MAX_MTU = 68, 65535  # what Linux takes for a bridge
MIN_MTU6 = 1280
"""What a link must carry to have IPv6 (RFC 8200, section 5)."""
MTU_OPTION = "com.docker.network.driver.mtu"


def check_ipam(ipam: IPAM | None, *, ipv6: bool, local: bool = False) -> None:
    """Raise InvalidArgument for subnets and addresses that don't fit together, Forbidden for overlaps.

    IPv6 subnets are not looked at unless the network has `ipv6`, as dockerd takes them and leaves them out.
    A `local` network, which is one node's own, may have a /31.
    """
    if ipam is None:
        return
    if ipam.driver not in ("", "default"):
        raise NotImplementedHere(f"IPAM driver {ipam.driver!r} is not supported: use default")
    complaints: list[str] = []
    seen: list[IPNetwork] = []
    for config in ipam.config or ():
        if config == IPAMConfig():
            continue
        complaints += _complaints(config, seen, ipv6=ipv6, local=local)
    if complaints:
        raise InvalidArgument("invalid network config:\n" + "\n".join(complaints))


def is_size_only(config: IPAMConfig) -> bool:
    """Return whether a subnet has the unspecified address, as 0.0.0.0/26, and so asks for any of its size."""
    subnet = _block(config.subnet)
    return subnet is not None and subnet.network_address.is_unspecified


def _complaints(config: IPAMConfig, seen: list[IPNetwork], *, ipv6: bool, local: bool) -> Iterator[str]:
    subnet = _block(config.subnet)
    if subnet is None:
        yield f"invalid subnet {config.subnet}: invalid CIDR block notation"
        return
    if subnet.version == 6 and not ipv6:
        return
    if ipaddress.ip_interface(config.subnet).ip != subnet.network_address:
        yield f"invalid subnet {config.subnet}: it should be {subnet}"
    if subnet.prefixlen > subnet.max_prefixlen - (1 if local and subnet.version == 4 else 2):
        yield f"invalid subnet {config.subnet}: it has no address for a container"
    if subnet.prefixlen == 0 or subnet.is_loopback or subnet.is_multicast:
        yield f"invalid subnet {config.subnet}: containers can't have these addresses"
    if local and is_size_only(config) and (config.ip_range or config.gateway or config.auxiliary_addresses):
        yield f"invalid subnet {config.subnet}: it is chosen from the pools, so no address in it can be given"
        return
    if any(subnet.version == other.version and subnet.overlaps(other) for other in seen):
        raise Forbidden(f"Pool overlaps with other one on this address space: {config.subnet}")
    seen.append(subnet)
    if config.ip_range:
        yield from _range_complaints(config.ip_range, subnet)
    if config.gateway:
        yield from (f"invalid gateway {config.gateway}: {why}" for why in _misplaced(config.gateway, subnet))
    for name, address in (config.auxiliary_addresses or {}).items():
        yield from (f"invalid auxiliary address {name}: {why}" for why in _misplaced(address, subnet))


def _block(text: str) -> IPNetwork | None:
    """A subnet in CIDR notation: with a length, no mask, and without a zone, which may be any text."""
    address, _, length = text.partition("/")
    if "%" in address or not (length.isascii() and length.isdigit() and len(length) <= 3):
        return None
    try:
        return ipaddress.ip_network(text, strict=False)
    except ValueError:
        return None


def _range_complaints(text: str, subnet: IPNetwork) -> Iterator[str]:
    part = _block(text)
    if part is None:
        yield f"invalid ip-range {text}: invalid CIDR block notation"
    elif part.version != subnet.version:
        yield f"invalid ip-range {text}: parent subnet is an IPv{subnet.version} block"
    elif part.prefixlen < subnet.prefixlen:
        yield f"invalid ip-range {text}: CIDR block is bigger than its parent subnet {subnet}"
    elif ipaddress.ip_interface(text).ip != part.network_address:
        yield f"invalid ip-range {text}: it should be {part}"
    elif not part.overlaps(subnet):
        yield f"invalid ip-range {text}: parent subnet {subnet} doesn't contain ip-range"


def _misplaced(text: str, subnet: IPNetwork) -> Iterator[str]:
    if not is_ip(text):
        yield "invalid address"
    elif (address := ipaddress.ip_address(text)).version != subnet.version:
        yield f"parent subnet is an IPv{subnet.version} block"
    elif address not in subnet:
        yield f"parent subnet {subnet} doesn't contain this address"


# --- networks of the cluster ------------------------------------------------------------------------------


DEFAULT_SUBNET_SIZE = 24
MAX_SUBNET_SIZE = 29
"""Docker's: a smaller subnet leaves no room for tasks."""
_MAX_NODES = 5
"""That are named."""


def check_nodes_own(spec: NetworkSpec) -> None:
    """Refuse what a swarm-scoped network of such a driver can't have. Raises InvalidArgument, Forbidden."""
    source = spec.config_from.network if spec.config_from is not None else ""
    subnets = [config for config in (spec.ipam or IPAM()).config or () if config.subnet]
    if source and (subnets or spec.options or spec.enable_ipv6):
        raise Forbidden(
            "user specified configurations are not supported if the network depends on a "
            "configuration network"
        )
    if subnets:
        raise InvalidArgument(
            f"the addresses of swarm-scoped {spec.driver} networks are each node's own: create a network "
            "with --config-only and these subnets on each node, and name it with --config-from"
        )
    if spec.driver in (IPVLAN, MACVLAN) and not source and not spec.config_only:
        raise InvalidArgument(
            f"a swarm-scoped {spec.driver} network has its settings from a network of each node's own: "
            "create one with --config-only, --subnet and -o parent= on each, and name it with --config-from"
        )
    if spec.enable_ipv6 or spec.enable_ipv4 is False:
        raise InvalidArgument(
            "address families are each node's own: set them in the network of --config-from"
        )
    if spec.ingress:
        raise InvalidArgument(f"the ingress network is of driver overlay, not {spec.driver}")
    if spec.config_only:
        raise Forbidden("configuration networks are each node's own: leave --scope swarm out")


def check_cluster_subnets(spec: NetworkSpec) -> None:
    """Refuse subnets that a network of the cluster can't have: InvalidArgument, Forbidden for overlaps."""
    check_ipam(spec.ipam, ipv6=spec.enable_ipv6)
    if spec.enable_ipv4 is False:
        raise NotImplementedHere("overlay networks without IPv4 are not supported: leave EnableIPv4 out")
    configs = [config for config in (spec.ipam or IPAM()).config or () if config.subnet]
    own = [config for config in configs if ipaddress.ip_network(config.subnet, strict=False).version == 6]
    if own and not spec.enable_ipv6:
        raise InvalidArgument(
            f"invalid network config: invalid subnet {own[0].subnet}: the network has no IPv6; "
            "create it with --ipv6, or with `enable_ipv6: true` in a Compose file"
        )
    if len(own) > 1:
        given = ", ".join(config.subnet for config in own)
        raise InvalidArgument(f"invalid network config: an overlay network has one IPv6 subnet, not {given}")
    for config in own:
        _check_subnet6(config)
    if spec.ingress and len(configs) - len(own) > 1:
        raise InvalidArgument("the ingress network takes one subnet")
    mtu = (spec.options or {}).get(MTU_OPTION, "")
    if mtu and mtu != "0" and not (mtu.isdecimal() and len(mtu) <= 5 and MIN_MTU <= int(mtu) <= MAX_MTU):
        raise InvalidArgument(
            f"invalid network config: {MTU_OPTION}={mtu}: write a number of bytes from {MIN_MTU} to "
            f"{MAX_MTU}, or leave it out to have what fits the nodes' links"
        )
    if spec.enable_ipv6 and mtu.isdecimal() and 0 < int(mtu) < MIN_MTU6:
        raise InvalidArgument(
            f"invalid network config: {MTU_OPTION}={mtu}: a network with IPv6 needs {MIN_MTU6} or more; "
            "raise it, or leave --ipv6 out (`enable_ipv6` in a Compose file)"
        )


def _check_subnet6(config: IPAMConfig) -> None:
    subnet = ipaddress.IPv6Network(config.subnet)
    if subnet.prefixlen > MAX_PREFIX6:
        raise InvalidArgument(
            f"invalid network config: invalid subnet {subnet}: an overlay network's IPv6 subnet is a "
            f"/{MAX_PREFIX6} or larger, because its addresses end in the IPv4 addresses; give a /64"
        )
    if subnet.is_link_local:
        raise InvalidArgument(f"invalid network config: invalid subnet {subnet}: it is link-local")
    if config.ip_range:
        raise InvalidArgument(
            f"invalid network config: invalid ip-range {config.ip_range}: IPv6 addresses of an overlay "
            "network follow from the IPv4 ones; give a range of the IPv4 subnet"
        )


def check_pools(pools: Iterable[str], size: int) -> None:
    """Refuse address pools that the cluster's networks can't have subnets of this prefix length from
    (InvalidArgument). 0 is the default length."""
    known: list[ipaddress.IPv4Network] = []
    for text in pools:
        try:
            pool = ipaddress.IPv4Network(text)
        except ValueError as error:
            raise InvalidArgument(
                f"invalid default address pool {text!r}: {error}; give an IPv4 network, as 10.20.0.0/16"
            ) from error
        for other in known:
            if pool.overlaps(other):
                raise InvalidArgument(f"the default address pools {other} and {pool} overlap")
        known.append(pool)
    size = size or DEFAULT_SUBNET_SIZE
    if not 0 < size <= MAX_SUBNET_SIZE:
        raise InvalidArgument(f"the subnet size must be from 1 to {MAX_SUBNET_SIZE}: {size}")
    for pool in known:
        if pool.prefixlen > size:
            raise InvalidArgument(
                f"no subnet of size /{size} fits into the default address pool {pool}: "
                "take a larger pool, or a larger --default-addr-pool-mask-length"
            )


def check_subnets_given(spec: NetworkSpec) -> None:
    """Refuse a new cluster network's subnet that gives only a size (InvalidArgument)."""
    for config in filter(is_size_only, (spec.ipam or IPAM()).config or ()):
        raise InvalidArgument(
            f"invalid network config: invalid subnet {config.subnet}: an overlay network can't ask for a "
            "size alone; give a whole subnet, or none to have one chosen"
        )


def check_subnets_free(spec: NetworkSpec, others: Iterable[Network]) -> None:
    """Refuse subnets that another network has (Forbidden, as dockerd's libnetwork answers)."""
    wanted = _configured(spec)
    if not wanted:
        return
    for other in others:
        allocated = {ipaddress.ip_network(each.subnet) for each in (*other.subnets, *other.subnets6)}
        for taken in sorted(allocated.union(_configured(other.spec)), key=str):
            if any(taken.version == subnet.version and taken.overlaps(subnet) for subnet in wanted):
                raise Forbidden(
                    f"Pool overlaps with other one on this address space: {taken} of {other.spec.name}"
                )


def check_nodes_apart(spec: NetworkSpec, nodes: Iterable[Node]) -> None:
    """Refuse a subnet that a node's own address is in (InvalidArgument): the node would be cut off."""
    for node in nodes if _configured(spec) else ():
        for address in node.addresses:
            if subnet := subnet_with(spec, address):
                raise InvalidArgument(
                    f"invalid network config: subnet {subnet} contains {address}, the address of node "
                    f"{node.display_name}, which would be cut off: give another --subnet, or none to have "
                    "one chosen"
                )


def subnet_with(spec: NetworkSpec, address: str) -> IPNetwork | None:
    """Return the subnet of a spec that contains an address, or None."""
    return next((each for each in _configured(spec) if ipaddress.ip_address(address) in each), None)


def check_floating_apart(spec: NetworkSpec, floating: Iterable[str]) -> None:
    """Refuse a subnet that a floating address is in (InvalidArgument): a container could get it too."""
    for address in floating:
        if subnet := subnet_with(spec, address):
            raise InvalidArgument(
                f"invalid network config: subnet {subnet} contains the floating address {address}: give "
                "another --subnet, or none to have one chosen"
            )


def taken_on(wanted: Collection[IPNetwork], nodes: Iterable[Node]) -> tuple[str, int]:
    """Return the nodes that have a part of these subnets on a link, in words, and their number."""
    overlaps = []
    for node in nodes:
        for own in node.subnets:
            taken = ipaddress.ip_network(own.subnet)
            if own.link and any(taken.version == one.version and taken.overlaps(one) for one in wanted):
                overlaps.append(f"node {node.display_name} ({taken} on its link {own.link})")
                break
    more = [f"and {len(overlaps) - _MAX_NODES} more"] if len(overlaps) > _MAX_NODES else []
    return ", ".join([*overlaps[:_MAX_NODES], *more]), len(overlaps)


def nodes_without(spec: NetworkSpec, nodes: Iterable[Node]) -> str:
    """Return a warning about nodes that can't have the network, as its subnets overlap their links; or "".

    Raises InvalidArgument when none of them can have it.
    """
    wanted = _configured(spec)
    known = [node for node in nodes if node.status.state is not NodeState.DOWN] if wanted else []
    where, count = taken_on(wanted, known)
    if not count:
        return ""
    subnets = ", ".join(map(str, wanted))
    if count == len(known):
        raise InvalidArgument(
            f"invalid network config: subnet {subnets} is taken on every node: {where}; "
            "give another --subnet, or none to have one chosen"
        )
    return f"subnet {subnets} is taken on {where}: the network can't be there, and its tasks are refused"


def hidden_machines(spec: NetworkSpec, nodes: Iterable[Node]) -> str:
    """Return a warning if a node uses a part of the network's subnets beyond its links; or ""."""
    wanted = _configured(spec)
    for node in nodes if wanted else ():
        beyond = (claim for each in node.subnets if not each.link and (claim := reported(each)))
        if claim := conflict(wanted, beyond):
            return (
                f"subnet {', '.join(map(str, filter(claim.overlaps, wanted)))} overlaps the {claim} of node "
                f"{node.display_name}: {claim.harm}"
            )
    return ""


def _configured(spec: NetworkSpec) -> list[IPNetwork]:
    configs = (spec.ipam or IPAM()).config or ()
    return [ipaddress.ip_network(config.subnet, strict=False) for config in configs if config.subnet]
