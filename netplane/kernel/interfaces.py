"""Creates a sandbox's interfaces: a veth on a bridge, or a macvlan or ipvlan link.

Each function answers for one interface; the builder puts the messages of many into batches.
"""

import errno
import functools
import hashlib
import os
from collections.abc import Mapping, Sequence
from contextlib import closing
from pathlib import Path

from cluster.files import closing_fd
from netplane.errors import NetworkError
from netplane.kernel import netns
from netplane.kernel.links import name_of, own_mac
from netplane.kernel.netlink import child, route
from netplane.kernel.netlink.route_events import PORTS
from netplane.kernel.netlink.wire import ROUTE, NetlinkError, NetlinkSocket
from netplane.model import Child, Interface, Segment

PORT_PREFIX = "shv"
LEFT = 0x53484F41
"""This link group holds the links that have left their networks and await deletion."""


def port_name(sandbox_id: str, number: int) -> str:
    """Return the name of a sandbox's bridge port: at most 15 characters, the same on every run."""
    return f"{PORT_PREFIX}{hashlib.blake2b(sandbox_id.encode(), digest_size=5).hexdigest()}{number:x}"


def free_port_name(sandbox_id: str, number: int) -> str:
    """Return `port_name`, or another if its index is taken: once in a million, among a thousand ports."""
    name = port_name(sandbox_id, number)
    return name if name_of(port_index(name)) in ("", name) else free_port_name(f"{sandbox_id}/", number)


@functools.lru_cache(4096)
def port_index(name: str) -> int:
    """Return the link index of a bridge port, far above those that the kernel assigns."""
    return PORTS | int.from_bytes(hashlib.blake2b(name.encode(), digest_size=4).digest(), "big") >> 2


def make(
    interfaces: Sequence[Interface], segments: Mapping[str, Segment], namespace: int, host: NetlinkSocket
) -> None:
    """Make the interfaces in a namespace (a descriptor), still down. Raises NetworkError."""
    if veths := [each for each in interfaces if not each.kind]:
        # A bridge's port has no use for an address, which would bring three routes, probes and timers.
        quiet = [route.without_link_local(port_index(each.port)) for each in veths]
        messages = [*(_veth(each, namespace) for each in veths), *quiet]
        host.execute(messages, "making a veth pair", ignore=(errno.EAFNOSUPPORT,))
    for each in interfaces:
        if each.kind:
            segment = segments[each.network_id]
            assert segment.child is not None, "such an interface is on a segment of children"
            mac = "" if segment.child.mac else each.mac
            make_child(
                each.device,
                each.index,
                segment,
                segment.child,
                mtu=each.mtu,
                mac=mac,
                namespace=namespace,
                host=host,
            )


def join(interface: Interface, segment: Segment) -> list[bytes]:
    """Return the messages that attach an interface's host side to its bridge, once the inside is set up."""
    if interface.kind:
        return []
    messages = [
        route.join_bridge(interface.port, segment.index),
        # The bridge may still know the address's MAC behind the tunnel, from a task on another node that had
        # it before; a sandbox that only listens would never correct that.
        route.bridge_entry(port_index(interface.port), interface.mac),
    ]
    messages += [
        route.neighbour(segment.index, each, interface.mac) for each in _addresses(interface, segment)
    ]
    return messages


def _addresses(interface: Interface, segment: Segment) -> tuple[str, ...]:
    """Return the addresses that the bridge has as neighbours. An isolated one has IPv6 turned off."""
    address6 = "" if segment.gateway_mode6 == "isolated" else interface.address6
    return tuple(each for each in (interface.address, address6) if each)


def leave(interfaces: Sequence[Interface], segments: Mapping[str, Segment]) -> list[bytes]:
    """Return the messages that detach the interfaces' host sides; macvlan and ipvlan links have none.

    The addresses are free afterwards. The links remain until `delete_left`.
    """
    ports = [each for each in interfaces if not each.kind]
    messages = [
        route.delete_neighbour(segments[each.network_id].index, address)
        for each in ports
        if each.network_id in segments
        for address in _addresses(each, segments[each.network_id])
    ]
    return messages + [route.leave_bridge(each.port, LEFT) for each in ports]


def delete_left() -> None:
    """Delete all links that have left their networks. The kernel takes a while: it waits for every reader.

    Raises NetlinkError.
    """
    with closing(NetlinkSocket(ROUTE)) as host:  # another one is not to wait for this
        host.execute([route.delete_group(LEFT)], "deleting links", ignore=(errno.ENODEV,))


def leave_inside(path: Path, interfaces: Sequence[Interface]) -> None:
    """Delete a namespace's macvlan and ipvlan links at once: some block the creation of others, and the
    namespace lasts until its last process exits. A missing link is no error.

    The calling thread stays in the namespace, so it must end afterwards.
    """
    children = [each for each in interfaces if each.kind]
    if not children or not netns.is_namespace(path):
        return
    with closing_fd(os.open(path, os.O_RDONLY | os.O_CLOEXEC)) as descriptor:
        netns.enter_namespace(descriptor)
    with closing(NetlinkSocket(ROUTE)) as inside:
        messages = [child.delete_link(each.index) for each in children]
        inside.execute(messages, "deleting links", ignore=(errno.ENODEV,))


def _veth(interface: Interface, namespace: int) -> bytes:
    return route.veth(
        interface.port,
        port_index(interface.port),
        mac=own_mac(interface.port),
        mtu=interface.mtu,
        namespace=namespace,
        peer=interface.device,
        peer_index=interface.index,
        peer_mac=interface.mac,
    )


def make_child(
    name: str,
    index: int,
    segment: Segment,
    settings: Child,
    *,
    mtu: int,
    mac: str,
    namespace: int,
    host: NetlinkSocket,
) -> None:
    """Make a link on a segment's device, in the namespace of a descriptor. `index` 0: any number.

    Raises NetworkError.
    """
    message = child.child(
        name,
        index,
        parent=segment.index,
        kind=settings.kind,
        mode=settings.mode,
        flags=settings.flags,
        mtu=mtu,
        mac=mac,
        namespace=namespace,
    )
    article = "an" if settings.kind.startswith("i") else "a"
    try:
        host.execute([message], f"making {article} {settings.kind} link on {segment.bridge}")
    except NetlinkError as error:
        raise NetworkError(f"{error}{_explained(error, settings.kind, segment.bridge)}") from error


def _explained(error: NetlinkError, kind: str, parent: str) -> str:
    match error.errno:
        case errno.EOPNOTSUPP:
            return f": this node's kernel has no {kind} (`modprobe {kind}`)"
        case errno.EBUSY:
            return f": {parent} is part of a bridge or bond, or has links of another kind"
        case errno.EINVAL:
            return f": {parent} may be held in passthru mode, or be of a kind that takes no {kind}"
        case errno.ENODEV:
            return f": the device {parent} is gone"
    return ""
