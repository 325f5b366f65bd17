"""Groups the address flags of `network create` by subnet, into IPAM configs."""

from collections.abc import Iterable, Mapping
from ipaddress import IPv4Network, IPv6Network, ip_network

from cluster.errors import InvalidArgument
from cluster.spec import IPAMConfig
from shoal.client.typed import changed


def _network(text: str, flag: str) -> IPv4Network | IPv6Network:
    try:
        return ip_network(text.strip(), strict=False)
    except ValueError as error:
        raise InvalidArgument(f"{flag} {text}: {error}") from error


def address_plan(
    subnets: Iterable[str], gateways: Iterable[str], ranges: Iterable[str], others: Mapping[str, str]
) -> list[IPAMConfig]:
    """Return IPAM configs, with each gateway, range and auxiliary address in the subnet that contains it.

    Args:
        others: addresses that something else has, by name.

    Raises:
        InvalidArgument: one lies in none, two are for the same, or subnets overlap.
    """
    plan: dict[IPv4Network | IPv6Network, IPAMConfig] = {}
    for text in subnets:
        subnet = _network(text, "--subnet")
        if any(subnet.version == other.version and subnet.overlaps(other) for other in plan):
            raise InvalidArgument(f"--subnet {text} overlaps another one")
        plan[subnet] = IPAMConfig(subnet=text)

    def home(text: str, flag: str) -> IPv4Network | IPv6Network:
        part = _network(text, flag)
        for subnet in plan:
            if subnet.version == part.version and part.network_address in subnet:
                return subnet
        raise InvalidArgument(f"{flag} {text} lies in no --subnet: name the subnet, too")

    for text in ranges:
        subnet = home(text, "--ip-range")
        if plan[subnet].ip_range:
            raise InvalidArgument(f"--ip-range {text}: subnet {subnet} has one already")
        plan[subnet] = changed(plan[subnet], ip_range=text)
    for text in gateways:
        subnet = home(text, "--gateway")
        if plan[subnet].gateway:
            raise InvalidArgument(f"--gateway {text}: subnet {subnet} has one already")
        plan[subnet] = changed(plan[subnet], gateway=text)
    for name, text in others.items():
        subnet = home(text, "--aux-address")
        there = plan[subnet].auxiliary_addresses or {}
        plan[subnet] = changed(plan[subnet], auxiliary_addresses={**there, name: text})
    return list(plan.values())
