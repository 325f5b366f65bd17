"""Decides whether a node follows its interface to a new address, or waits for the old one. It does no I/O.

A missing address proves nothing: links blink, and DHCP can be late. The only evidence for a change is a new
address on the same interface. Everything else takes an operator's order.
"""

from collections.abc import Sequence
from ipaddress import IPv4Network, ip_address

from msgspec.structs import replace

from cluster.objects.node import MissingAddress
from cluster.protocol.membership import Interface, Membership
from cluster.protocol.messages import ManagerAddress
from shoal.daemon.swarm.system_addresses import Address

_PRIVATE = tuple(map(IPv4Network, ("10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10")))


def noted(membership: Membership, present: Sequence[Address], *, starting: bool = False) -> Membership:
    """Return the membership with the interfaces of its `present` addresses; those of missing ones stay.

    An address that is added to the same subnet while shoald runs may be about to replace the node's, so it
    counts as beside that one only from the next start.
    """
    interfaces = []
    for address in dict.fromkeys((membership.address, membership.data_path_address)):
        known, holders = membership.interface_of(address), [e for e in present if e.address == address]
        if holders:
            own = next((each for each in holders if known and each.device == known.name), holders[0])
            others = [each for each in present if each.device == own.device and each.address != address]
            if known is not None and not starting:
                others = [each for each in others if _subnet(each) != _subnet(own)]
            beside = {*(known.beside if known else ()), *(each.address for each in others)}
            known = Interface(address, own.device, tuple(sorted(beside)))
        if known is not None:
            interfaces.append(known)
    is_local = membership.advertise_local or any(each.address == membership.address for each in present)
    return replace(membership, advertise_local=is_local, interfaces=tuple(interfaces))


def missing(membership: Membership, present: Sequence[Address]) -> tuple[MissingAddress, ...]:
    """Return the node's addresses that were this machine's, and are not now. One that never was, as that of a
    router in front, is not missing."""
    here, lost = {each.address for each in present}, []
    for address in dict.fromkeys((membership.address, membership.data_path_address)):
        known, data_path = membership.interface_of(address), address != membership.address
        if address not in here and (known is not None if data_path else membership.advertise_local):
            name = known.name if known else ""
            lost.append(MissingAddress(address=address, interface=name, data_path=data_path))
    return tuple(lost)


def successor(membership: Membership, address: str, present: Sequence[Address]) -> str:
    """Return the address to which the interface of a missing one was renumbered; "" unless that is clear.

    If the address was never seen on an interface, only the same subnet shows that it is the same network.
    """
    usable = [each for each in present if not each.secondary]
    near = [each for each in usable if ip_address(address) in _subnet(each)]
    if (known := membership.interface_of(address)) is None:
        new = [each for each in near if not each.virtual]
    elif near and all(each.device != known.name for each in near):
        new = []  # the old network is on another interface now: the names were swapped
    else:
        new = [each for each in usable if each.device == known.name and each.address not in known.beside]
    return new[0].address if len(new) == 1 and _exposure(new[0].address) <= _exposure(address) else ""


def _subnet(each: Address) -> IPv4Network:
    return IPv4Network((each.address, each.prefix), strict=False)


def _exposure(address: str) -> int:
    """0: an address of a private network; 2: one of the Internet; 1: a reserved one, which may be either."""
    ip = ip_address(address)
    return 0 if any(ip in each for each in _PRIVATE) else 2 if ip.is_global else 1


def moved(
    membership: Membership, advertise: str, *, advertise_local: bool, data_path: str = ""
) -> Membership:
    """Return the membership with a new address in every place that had the old one."""
    old, new = membership.address, advertise.rpartition(":")[0].strip("[]")
    listen_host, _, listen_port = membership.listen_address.rpartition(":")
    path = new if membership.data_path_address == old else membership.data_path_address
    own = ManagerAddress(membership.node_id, advertise)
    return replace(
        membership,
        advertise_address=advertise,
        advertise_local=advertise_local,
        listen_address=f"{new}:{listen_port}" if listen_host == old else membership.listen_address,
        data_path_address=data_path or path,
        managers=tuple(own if m.node_id == own.node_id else m for m in membership.managers),
    )


def with_data_path(membership: Membership, address: str) -> Membership:
    """Return the membership with another address for overlay traffic."""
    host, _, port = membership.listen_address.rpartition(":")
    follows = host == membership.data_path_address != membership.address
    listen = f"{address}:{port}" if follows else membership.listen_address
    return replace(membership, data_path_address=address, listen_address=listen)
