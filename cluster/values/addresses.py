"""Parses and classifies the IP addresses that users write."""

from ipaddress import IPv4Address, IPv6Address, ip_address

from cluster.errors import InvalidArgument


def address(text: str) -> IPv4Address | IPv6Address:
    """Parse an IP address, ignoring blanks around it. Raises InvalidArgument.

    One with a zone ("fe80::1%eth0") is none: it means nothing elsewhere, and a zone may be any text.
    """
    try:
        if "%" not in text:
            return ip_address(text.strip())
    except ValueError:
        pass
    raise InvalidArgument(f"{text!r} is no IP address")


def is_ip(text: str) -> bool:
    """Return whether the text is exactly an IP address without a zone, fit for the kernel's tables."""
    try:
        ip_address(text)
    except ValueError:
        return False
    return "%" not in text


def is_node_local(text: str) -> bool:
    """Return whether the text is an address that leads to the machine's own loopback, or is link-local."""
    try:
        address = ip_address(text)
    except ValueError:
        return False
    if isinstance(address, IPv6Address) and address.ipv4_mapped is not None:
        address = address.ipv4_mapped
    return address.is_loopback or address.is_link_local or address.is_unspecified
