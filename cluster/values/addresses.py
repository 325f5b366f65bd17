"""Parses and classifies the IP addresses that users write."""

from ipaddress import IPv4Address, IPv6Address, ip_address, ip_network

from cluster.errors import InvalidArgument


def ip_or_none(text: str) -> IPv4Address | IPv6Address | None:
    """Return the IP address that the text is exactly, with or without a zone, or None."""
    try:
        return ip_address(text)
    except ValueError:
        return None


def address(text: str) -> IPv4Address | IPv6Address:
    """Parse an IP address, ignoring blanks around it. Raises InvalidArgument.

    One with a zone ("fe80::1%eth0") is none: it means nothing elsewhere, and a zone may be any text.
    """
    if is_ip(text.strip()):
        return ip_address(text.strip())
    raise InvalidArgument(f"{text!r} is no IP address")


def is_ip(text: str) -> bool:
    """Return whether the text is exactly an IP address without a zone, fit for the kernel's tables."""
    return "%" not in text and ip_or_none(text) is not None


def is_loopback(text: str) -> bool:
    """Return whether the text is a loopback address, whatever zone it has."""
    address = ip_or_none(text.partition("%")[0])
    return address is not None and address.is_loopback


def is_node_local(text: str) -> bool:
    """Return whether the text is an address that leads to the machine's own loopback, or is link-local."""
    if (address := ip_or_none(text)) is None:
        return False
    if isinstance(address, IPv6Address) and address.ipv4_mapped is not None:
        address = address.ipv4_mapped
    return address.is_loopback or address.is_link_local or address.is_unspecified


def within(address: str, subnet: str) -> bool:
    """Return whether an address is in a subnet; False if either is invalid."""
    try:
        return ip_address(address) in ip_network(subnet, strict=False)
    except ValueError:
        return False
