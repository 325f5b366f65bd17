"""Compares Shoal's kernel devices with their desired state, and repairs them.

A *part* is the unit of repair: a network of this node (by its id), a sandbox's interfaces (by its id), the
tunnels of encrypted networks, or the host's sysctls below /proc/sys/net.
"""

import errno
import struct
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping

from netplane.kernel import interfaces, links, sysctl
from netplane.kernel.links import Link
from netplane.kernel.made_links import MadeLink, flaw
from netplane.kernel.netlink import route
from netplane.kernel.netlink.route_events import PORTS, Changes
from netplane.kernel.netlink.wire import NetlinkError, NetlinkSocket, attributes
from netplane.model import Interface, SandboxRecord, Segment
from netplane.networks.drivers import parents
from netplane.networks.local import LocalNetworks
from netplane.networks.overlay import Overlays, Tunnel
from netplane.networks.records import ClusterRecords

SYSCTLS, TUNNELS = "switches", "tunnels"
"""These parts are neither a network nor a sandbox."""

_IFLA_ADDRESS, _IFLA_IFNAME, _IFLA_MTU, _IFLA_LINK, _IFLA_MASTER, _IFLA_IFALIAS = 1, 3, 4, 5, 10, 20
_UP = 1


def bridge_of(segment: Segment) -> MadeLink:
    """Return the desired state of a network's bridge, or of its macvlan or ipvlan parent."""
    if segment.child is not None:
        return MadeLink(segment.bridge, segment.index, shared=True)
    held = [f"{gateway}/{subnet.prefixlen}" for subnet, gateway in segment.subnets if gateway]
    if segment.subnet6 is not None and segment.gateway6:
        held.append(f"{segment.gateway6}/{segment.subnet6.prefixlen}")
    return MadeLink(segment.bridge, segment.index, segment.mac, segment.mtu, addresses=tuple(held))


class Devices:
    """This class checks and repairs devices. Its methods block: run them in the plane's thread, in turn."""

    def __init__(
        self,
        host: NetlinkSocket,
        local: LocalNetworks,
        overlays: Overlays,
        sandboxes: Mapping[str, SandboxRecord],
        changing: Collection[str],
        prepare_host: Callable[[], None] = sysctl.prepare_host,
    ) -> None:
        """Args: changing: the sandboxes that are being created, changed or removed. prepare_host: sets the
        host's sysctls; forwarding follows with the host's rules."""
        self._prepare_host = prepare_host
        self._past_udev: set[int] = set()
        self._host = host
        self._local = local
        self._overlays = overlays
        self._sandboxes = sandboxes
        self._changing = changing

    def flaws(self, changes: Changes) -> dict[str, str]:
        """Return the damage among the changes, by part. What can't be judged yet stays in `changes`."""
        flaws: dict[str, str] = {}
        touched = changes.links | changes.stripped
        for part, device in self._bridges():
            if changes.unknown or device.index in touched:
                stripped = changes.unknown or device.index in changes.stripped
                _add(flaws, part, self._look(device, addresses=stripped))
        for part, device in self._overlays.tunnel_devices():
            if changes.unknown or device.index in touched:
                _add(flaws, part, self._look(device))
        for part, what in self._overlays.missing(None if changes.unknown else changes.forgotten).items():
            _add(flaws, part, what)
        ports = {index for index in changes.links if index & PORTS}
        if ports or changes.unknown:
            flaws |= self._ports(None if changes.unknown else ports)
        if changes.switches and not changes.unknown:
            self._undo_udev()
        if changes.switches or changes.unknown:
            _add(flaws, SYSCTLS, self._sysctls())
        later = {index for index in ports if self._changing and self.read(index) is not None}
        if later:
            later -= {interfaces.port_index(each.port) for _, each in self._ends()}
        changes.links = later
        return flaws

    def mend(self, part: str, tunnel: Tunnel | None, records: ClusterRecords) -> None:
        """Repair a network's devices, a sandbox's bridge ports or the sysctls."""
        if part == SYSCTLS:
            self._prepare_host()
            for segment in self._segments():
                if segment.child is None:
                    sysctl.prepare_bridge(segment.bridge, ipv6=bool(segment.gateway6))
            return
        if self._local.segment(part) is not None:
            self._local.restore(part)
        elif tunnel is not None and self._overlays.segment(part) is not None:
            self._overlays.restore(part, tunnel, records)
        segments = {segment.network_id: segment for segment in self._segments()}
        for sandbox_id, interface in self._ends():
            if part in (sandbox_id, interface.network_id) and interface.network_id in segments:
                self._join(interface, segments[interface.network_id])

    def is_gone(self, interface: Interface) -> bool:
        """Return whether a sandbox's bridge port was deleted."""
        return bool(interface.port) and self.read(interfaces.port_index(interface.port)) is None

    def read(self, index: int) -> Link | None:
        """Return the current state of the link with this index, or None if there is none."""
        try:
            (body,) = self._host.request(route.get_link(index))
        except NetlinkError as error:
            if error.errno != errno.ENODEV:
                raise
            return None
        (flags,) = struct.unpack_from("=I", body, 8)
        has = attributes(body[16:])

        def number(kind: int) -> int:
            return int.from_bytes(has.get(kind, b""), "little")

        return Link(
            index,
            has[_IFLA_IFNAME].rstrip(b"\0").decode(),
            "",
            number(_IFLA_MTU),
            has.get(_IFLA_ADDRESS, b"").hex(":"),
            has.get(_IFLA_IFALIAS, b"").rstrip(b"\0").decode(errors="replace"),
            up=bool(flags & _UP),
            master=number(_IFLA_MASTER),
            under=number(_IFLA_LINK),
        )

    # --- inner --------------------------------------------------------------------------------------------

    def _segments(self) -> Iterable[Segment]:
        return [*self._local.all_segments(), *self._overlays.segments()]

    def _bridges(self) -> Iterator[tuple[str, MadeLink]]:
        for segment in self._segments():
            yield segment.network_id, bridge_of(segment)

    def _ends(self) -> Iterator[tuple[str, Interface]]:
        """The sandboxes' ports on bridges."""
        for sandbox_id, record in list(self._sandboxes.items()):
            if sandbox_id not in self._changing:
                yield from ((sandbox_id, each) for each in record.interfaces if each.port)

    def _look(self, device: MadeLink, *, addresses: bool = False) -> str:
        link = self.read(device.index)
        if device.shared:
            if not parents.is_made_here(link or Link(0, device.name, "", 0)):
                return ""
            under = self.read(link.under) if link is not None and link.under else None
            if under is not None and not under.up:
                return ""  # a VLAN is down with its device, and comes up with it
        held = (
            links.held_addresses(device.index, device.addresses) if addresses and link is not None else None
        )
        return flaw(device, link, held)

    def _ports(self, touched: Collection[int] | None) -> dict[str, str]:
        flaws: dict[str, str] = {}
        masters = {segment.network_id: segment.index for segment in self._segments()}
        for sandbox_id, interface in self._ends():
            index = interfaces.port_index(interface.port)
            if (touched is None or index in touched) and interface.network_id in masters:
                device = MadeLink(interface.port, index, master=masters[interface.network_id])
                what = self._look(device)
                if self._is_still(sandbox_id, interface):
                    _add(flaws, sandbox_id, what)
        return flaws

    def _is_still(self, sandbox_id: str, interface: Interface) -> bool:
        """Whether a sandbox has an interface, and had it when its port was looked at: Shoal itself may have
        begun to take it away meanwhile."""
        record = None if sandbox_id in self._changing else self._sandboxes.get(sandbox_id)
        return record is not None and interface in record.interfaces

    def _undo_udev(self) -> None:
        """udev gives each new link the distribution's `rp_filter`, a moment after Shoal has set its own. That
        is expected once for each bridge, and is no flaw."""
        bridges = {each.index: each.bridge for each in self._segments() if each.child is None}
        self._past_udev &= bridges.keys()
        for index in bridges.keys() - self._past_udev:
            if sysctl.read(name := f"ipv4/conf/{bridges[index]}/rp_filter") not in ("", "0"):
                sysctl.write(name, "0", optional=True)
                self._past_udev.add(index)

    def _sysctls(self) -> str:
        bridges = {each.bridge: bool(each.gateway6) for each in self._segments() if each.child is None}
        return ", ".join(sysctl.flaws(bridges))

    def _join(self, interface: Interface, segment: Segment) -> None:
        try:
            self._host.execute(
                interfaces.join(interface, segment), f"joining {interface.port} to {segment.bridge}"
            )
        except NetlinkError as error:
            if error.errno != errno.ENODEV:
                raise
            return
        if segment.isolated:
            links.isolate_ports([interface.port])


def _add(flaws: dict[str, str], part: str, what: str) -> None:
    if what:
        flaws.setdefault(part, what)
