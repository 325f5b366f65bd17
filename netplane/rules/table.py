"""Keeps the host's nftables tables in their desired state, and caches what they hold.

Each change is one incremental transaction. After a failed one, or when another program removed rules, the
tables are rewritten in full, also in one transaction. Existing connections continue, because conntrack
remembers their translation. Until the cluster's records are known, the tables are renewed in place instead
(`netplane.rules.renewal`). Runs in the plane's worker thread.
"""

import contextlib
import functools
import logging
import re
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass

from cluster.objects import TakenPort
from cluster.values.ports import Protocol
from netplane.errors import NetworkError
from netplane.kernel.host_sysctls import HostSysctls
from netplane.kernel.libnftables import Rules
from netplane.kernel.netlink import conntrack, nft
from netplane.kernel.netlink.wire import NetlinkSocket
from netplane.model import (
    Interface,
    PortKey,
    Published,
    Routed,
    SandboxRecord,
    Segment,
    behind_host,
    default_interface,
    default_interface6,
)
from netplane.networks import gateway_modes
from netplane.networks.overlay import device_names
from netplane.relays.datagrams import redirect_address
from netplane.rules import host as host_rules
from netplane.rules import internal, renewal, transit, udp_ports, walls
from netplane.rules import ports as port_rules
from netplane.rules import routes as route_rules
from netplane.rules.host import ADVERTISED, FAMILIES, NOTHING, TABLE, Contents

Ports = Mapping[PortKey, Published]
Routes = Mapping[str, Routed]

log = logging.getLogger("shoal.netplane")

_OF_SANDBOXES = [*((family, name) for family in FAMILIES for name in port_rules.HOST_PORTS), *walls.PLACES]
_COUNTER = re.compile(r"counter (?:(isolated|to_host|spoofed)_)?(\S+) \{\s*packets (\d+) bytes (\d+)")


@dataclass(frozen=True)
class Drops:
    """These count the packets dropped since their network came to this node or its rules were rewritten."""

    isolated: int = 0  # from outside, or from or to a network that it is kept apart from
    to_host: int = 0  # to control ports, to addresses of other networks' bridges
    spoofed: int = 0  # with addresses that are not the sender's own


class HostTable:
    """This class manages the host's tables, and caches their contents so that updates are incremental."""

    def __init__(self, rules: Rules, messages: NetlinkSocket, ports: Ports, routes: Routes) -> None:
        """Args: rules, messages: two interfaces to nftables, by text and by netlink messages. ports: a live
        view of the routing mesh's ports. routes: a live view of the HTTP ingress's services.
        """
        self._rules = rules
        self._socket = messages
        self._ports = ports
        self._routes = routes
        self._guard = True
        self._advertised = True  # guests' advertisements can be told apart
        self._segments: Sequence[Segment] = ()
        self._networks = NOTHING
        self._cluster = NOTHING
        self._nodes: tuple[frozenset[str], int] = frozenset(), 0
        self._control = NOTHING
        self._taken = NOTHING
        self._taken_ports: set[TakenPort] = set()
        self._inside_only = NOTHING
        self._internal_tasks: Collection[str] = ()
        self._http_ports: Collection[int] = ()
        self._teams = NOTHING
        self._team_addresses: Collection[str] = ()
        self._team_links: Sequence[walls.TeamLink] = ()
        self.metrics_ports: Collection[int] = ()
        """Teams' tasks are refused at these ports of the nodes."""
        self.sysctls: HostSysctls | None = None
        """Forwarding is turned on through these, each family's once the rules guard it."""
        self._transit: Mapping[str, Collection[str] | None] = {}
        self._shoal_ports: frozenset[tuple[str, int]] = frozenset()
        self._linked: Collection[tuple[str, str, int, int]] | None = None  # the kernel may have earlier ones
        self._proxies: dict[str, int] = {}
        self.coming_proxies: tuple[int, ...] = ()
        self._relay: Mapping[str, int] | None = None  # an earlier run's may be in the kernel
        self._ports_known = False  # an earlier run's are kept until they are
        self._sandboxes: dict[str, SandboxRecord] = {}
        self.closed: set[str] = set()
        """The host ports of these sandboxes are closed for now."""
        self._alone_renewed = False  # an earlier run's tables were renewed, and no records will come
        self._framed = False  # True once the kernel holds what is remembered here

    def start(self, segments: Collection[Segment], sandboxes: Iterable[SandboxRecord]) -> None:
        """Renew the tables of an earlier run. All that they serve goes on."""
        self._sandboxes = {record.sandbox.id: record for record in sandboxes}
        self._segments = tuple(segments)
        try:
            self._rules.run(f"add table bridge {TABLE}\n")
        except NetworkError as error:
            self._guard = False
            log.warning("what containers send is not checked for addresses of others: %s", error)
        else:
            try:
                self._rules.run(host_rules.check_advertised())
            except NetworkError as error:
                self._advertised = False
                log.warning("containers' IPv6 neighbour advertisements are not checked: %s", error)
        if self.sysctls is not None:
            self._transit = self.sysctls.decide(self._forwarded())
        self._write_whole(starting=True)
        self.forward()

    def forward(self) -> None:
        """Turn on the forwarding that the networks need, and drop transit unless the host is a router."""
        if self.sysctls is None:
            return
        needed = self._forwarded()
        before, self._transit = self._transit, self.sysctls.decide(needed)
        if not self._framed:
            self._write_whole()
        elif before != self._transit:
            self._run(transit.dropping(TABLE, self._transit))
        self.sysctls.forward(needed)

    def started(self) -> None:
        """Clear what an earlier run left, now that all is known. In a cluster, the first records do that."""
        if not self._alone_renewed:
            return
        if not self._renew(listing := self._listing(), renewal.places(listing)):
            self._write_whole()
            return
        stale = renewal.counters(listing) - self._networks.counters
        self._run(host_rules.change(Contents({}, stale), NOTHING))

    def apply(
        self,
        segments: Collection[Segment],
        changed: tuple[Ports, Ports] | None = None,
        routed: tuple[Routes, Routes] = ({}, {}),
    ) -> None:
        """Update the rules of networks and published ports.

        Args: changed: the routing mesh's changed ports, before and after. None: they are unchanged, or not
        known yet, and then those of an earlier run stay. routed: the changed HTTP routes, before and after.
        """
        self._apply(segments, changed, routed)
        self.forward()

    def _apply(
        self,
        segments: Collection[Segment],
        changed: tuple[Ports, Ports] | None,
        routed: tuple[Routes, Routes],
    ) -> None:
        if changed is not None and not self._ports_known:
            self._ports_known, self._framed = True, False
        networks = self._networks
        if tuple(segments) != self._segments:
            self._segments = tuple(segments)
            networks = host_rules.networks(segments, guard=self._guard)
            self._framed = self._framed and self._teams == self._of_teams()  # a team's bridge came or went
        if not self._framed:
            self._write_whole()
            return
        commands = host_rules.change(self._networks, networks) + route_rules.route(*routed)
        self._networks = networks
        if changed is None or not any(changed):
            self._run(commands)
        elif commands or (messages := port_rules.rebalance(*changed)) is None:
            self._run(commands + port_rules.publish(*changed))
        else:
            self._guarded(functools.partial(nft.commit, self._socket, messages))
        if changed is not None:
            self._rebalance_udp(udp_ports.changed(*changed), anew=udp_ports.moved(*changed))

    def tell_cluster(self, nodes: Collection[str], tunnel_port: int) -> None:
        """Set the data-path addresses of the cluster's nodes; none if this node is in no cluster."""
        known = frozenset(nodes)
        if (known, tunnel_port) != self._nodes:
            self._nodes = known, tunnel_port
            before, self._cluster = self._cluster, host_rules.cluster(nodes, tunnel_port)
            self._change(before, self._cluster)

    def keep(self, shoal_ports: Collection[tuple[str, int]]) -> None:
        """Exempt Shoal's own host ports from publishing. This applies at once, because a port that an earlier
        run left open could cut the node off from the managers and their records."""
        before, self._shoal_ports = self._shoal_ports, frozenset(shoal_ports)
        self._run(host_rules.shoal_ports(self._shoal_ports))
        udp = {port for protocol, port in before ^ self._shoal_ports if protocol == Protocol.UDP}
        self._rebalance_udp(udp & self._udp())

    def protect(self, control_ports: Iterable[int]) -> None:
        """Set the ports of this host, and of the nodes, to which no container may connect."""
        before, self._control = self._control, host_rules.control(control_ports)
        self._change(before, self._control)

    def tell_internal(self, addresses: Collection[str]) -> None:
        """Set the addresses in the ingress network of the cluster's tasks that may only answer."""
        if addresses != self._internal_tasks:
            self._internal_tasks = addresses
            self._keep_inside()

    def tell_http(self, ports: Collection[int]) -> None:
        """Set the ports of the HTTP ingress, which internal networks do not reach."""
        self._http_ports = ports
        self._keep_inside()

    def _keep_inside(self) -> None:
        before = self._inside_only
        self._inside_only = host_rules.inside_only(self._internal_tasks, self._http_ports)
        self._change(before, self._inside_only)

    def tell_teams(self, addresses: Collection[str], links: Sequence[walls.TeamLink] = ()) -> None:
        """Keep the tasks that have these addresses from the nodes' metrics, and these links of this node from
        their neighbours."""
        if (addresses, links) != (self._team_addresses, self._team_links):
            self._team_addresses, self._team_links = addresses, links
            before, self._teams = self._teams, self._of_teams()
            self._change(before, self._teams)

    @property
    def filters_bridges(self) -> bool:
        """Return whether the kernel has nftables on bridges."""
        return self._guard

    def tell_linked(self, connections: Collection[tuple[str, str, int, int]]) -> None:
        """Set what links allow on the default bridge: source, destination, protocol number and port."""
        if connections != self._linked:
            self._linked = connections
            self._run(host_rules.linked(connections))

    def leave(self, taken: Iterable[TakenPort]) -> None:
        """Set the routing mesh's ports that others use on this host, whose traffic is left alone."""
        ports = set(taken)
        differing, self._taken_ports = self._taken_ports ^ ports, ports
        before, self._taken = self._taken, host_rules.taken(ports)
        self._change(before, self._taken)
        udp = {each for each in differing if each.protocol == Protocol.UDP}
        self._rebalance_udp({each.port for each in udp}, anew={each.port for each in udp & ports})

    def _change(self, before: Contents, after: Contents) -> None:
        """What is remembered is `after` already: should this fail, all is written anew with it."""
        if self._framed:
            self._run(host_rules.change(before, after))

    def tell_proxies(self, ports: Mapping[str, int]) -> None:
        """Set the PROXY protocol relay's ports, by version; none if it is not running."""
        if dict(ports) != self._proxies:
            self._proxies = dict(ports)
            if self._framed:
                self._run(host_rules.proxies(ports))

    def tell_relay(self, ports: Mapping[str, int]) -> None:
        """Set the ports of the relay from IPv6 to IPv4, by name; none if the relay is not running."""
        if dict(ports) == self._relay:
            return
        before, self._relay = self._relay, dict(ports)
        self._run(port_rules.relay(ports))
        if ports:
            self._rebalance_udp(self._udp())
        if before is None:
            return
        # Clients of an earlier one would go on asking it.
        published = {each.port for each in self._ports.values()}
        own = (port for record in self._sandboxes.values() for port in record.sandbox.ports)
        published |= {port.via or port.published for port in own}
        conntrack.forget_udp(self._socket, {redirect_address(port) for port in published})

    def relays(self) -> bool:
        """Return whether any open port uses the IPv4 relay, even one that an earlier run opened."""
        try:
            return any(
                "elements" in self._rules.list(f"{kind} ip6 {TABLE} {name}")
                for kind, name in (
                    *port_rules.RELAYED,
                    *(("map", each) for each in ("limited", *port_rules.VIA_MAPS)),
                )
            )
        except NetworkError:  # somebody took the tables away
            return False

    @property
    def proxies(self) -> Collection[int]:
        """Return the ports on which the PROXY protocol relay listens, and one that is to replace it."""
        return (*self._proxies.values(), *self.coming_proxies)

    def proxy_port(self, version: str) -> int:
        """Return the relay's port for a version of the PROXY protocol, or 0 if it has none."""
        return self._proxies.get(version, 0)

    def restore(self) -> None:
        """Rewrite the tables after another program changed them."""
        self._write_whole()

    # --- sandboxes ----------------------------------------------------------------------------------------

    def add(self, record: SandboxRecord) -> None:
        """Forward a sandbox's host ports to it, and add its anti-spoofing entries."""
        self._sandboxes[record.sandbox.id] = record
        self._run(host_rules.change(NOTHING, self._guests([record])) + self._open(record))
        self._rebalance_udp(udp_ports.numbers(record.sandbox.ports))

    def remove(self, record: SandboxRecord, others: Iterable[SandboxRecord] = ()) -> None:
        """Remove a sandbox's host ports and anti-spoofing entries. Those of `others`, whose own removal
        follows, go in the same transaction."""
        gone = [each for each in (record, *others) if self._sandboxes.pop(each.sandbox.id, None) is not None]
        self._run(host_rules.change(self._guests(gone), NOTHING) + "".join(map(self._close, gone)))
        self.closed.discard(record.sandbox.id)
        self._rebalance_udp(udp_ports.numbers(record.sandbox.ports))

    def lead_ports(self, sandbox_id: str, *, closed: bool) -> None:
        """Close a sandbox's host ports, or open them again. TCP connections that exist go on."""
        record = self._sandboxes.get(sandbox_id)
        if record is None or (sandbox_id in self.closed) == closed:
            return
        (self.closed.add if closed else self.closed.remove)(sandbox_id)
        self._run(_close(record) if closed else _open(record))
        self._rebalance_udp(udp_ports.numbers(record.sandbox.ports))

    def change(self, before: SandboxRecord, after: SandboxRecord) -> None:
        """Update a sandbox's host ports and anti-spoofing entries after its networks changed."""
        self._sandboxes[after.sandbox.id] = after
        commands = host_rules.change(self._guests([before]), self._guests([after]))
        leads_elsewhere = entry(before) != entry(after) or before.sandbox.ports != after.sandbox.ports
        if leads_elsewhere:
            commands += self._close(before) + self._open(after)
        self._run(commands)
        if leads_elsewhere:
            self._rebalance_udp(udp_ports.numbers(after.sandbox.ports))

    # --- to look at ---------------------------------------------------------------------------------------

    def drops(self) -> tuple[dict[str, Drops], int]:
        """Return the dropped packets by network, and the count of VXLAN frames that came from no node."""
        counts: dict[tuple[str, str], int] = {}
        lost = 0
        for family in (*FAMILIES, "bridge") if self._guard else FAMILIES:
            for kind, name, packets, _ in _COUNTER.findall(
                self._rules.list(f"counters table {family} {TABLE}")
            ):
                if kind:
                    counts[name, kind] = counts.get((name, kind), 0) + int(packets)
                elif name == host_rules.LOST_TUNNEL:
                    lost = int(packets)
        return {
            segment.network_id: Drops(
                **{kind: counts.get((segment.bridge, kind), 0) for kind in ("isolated", "to_host", "spoofed")}
            )
            for segment in self._segments
        }, lost

    # --- inner --------------------------------------------------------------------------------------------

    def _guests(self, records: Iterable[SandboxRecord]) -> Contents:
        """What sandboxes may send as in the cluster's networks. On a node's own bridges they may route for
        others, as they may with Docker, unless they are a team's."""
        interfaces = (each for record in records for each in record.interfaces)
        return self._anti_spoofing(interfaces, filter(_is_overlay, self._segments))

    def _of_teams(self) -> Contents:
        """Return what keeps teams from the metrics, behind their walls, and to their own addresses."""
        metrics = host_rules.teams(self._team_addresses, self.metrics_ports)
        if not (self._guard and self._team_links):
            return metrics
        local = [each for each in self._segments if not _is_overlay(each)]
        senders = self._anti_spoofing((each.interface for each in self._team_links), local)
        default = {each.network_id for each in local if walls.has_walls(each)}
        walled = walls.elements(each for each in self._team_links if each.interface.network_id in default)
        return Contents({**metrics.elements, **senders.elements, **walled})

    def _anti_spoofing(self, interfaces: Iterable[Interface], segments: Iterable[Segment]) -> Contents:
        """Return what binds those of the interfaces that are on these segments to their own addresses."""
        if not self._guard:
            return NOTHING
        bridges = {each.network_id: each.bridge for each in segments}
        guarded = (each for each in interfaces if each.network_id in bridges)
        contents = host_rules.anti_spoofing(guarded, bridges)
        if self._advertised:
            return contents
        return Contents({place: held for place, held in contents.elements.items() if place != ADVERTISED})

    def _forwarded(self) -> Sequence[str]:
        """Return the families that the networks need forwarded."""
        return FAMILIES if any(each.gateway6 and each.child is None for each in self._segments) else ("ip",)

    def _udp(self) -> set[int]:
        """All UDP ports that are published here."""
        own = (port for record in self._sandboxes.values() for port in record.sandbox.ports)
        return udp_ports.changed({}, self._ports) | udp_ports.numbers(own)

    def _rebalance_udp(
        self, ports: Collection[int], *, anew: Collection[int] = (), whole: bool = False
    ) -> None:
        """Let the clients that already send to these UDP ports meet the rules as they are now.

        Args: anew: the mesh's ports that keep none of their flows. whole: no other port is published.
        """
        if not ports and not (whole and self._segments):
            return
        kept = {port for protocol, port in self._shoal_ports if protocol == Protocol.UDP}
        mesh = (each for each in self._ports.values() if each.port not in anew and each.port not in kept)
        records = (record for key, record in self._sandboxes.items() if key not in self.closed)
        own = ((entry(each), each.sandbox.ports) for each in records)
        udp_ports.rebalance(
            self._socket, udp_ports.targets(ports, mesh, own), self._segments if whole else ()
        )

    def _open(self, record: SandboxRecord) -> str:
        return "" if record.sandbox.id in self.closed else _open(record)

    def _close(self, record: SandboxRecord) -> str:
        return "" if record.sandbox.id in self.closed else _close(record)

    def _run(self, commands: str) -> None:
        if commands:
            self._guarded(functools.partial(self._rules.run, commands))

    def _guarded(self, change: Callable[[], None]) -> None:
        try:
            change()
        except NetworkError as error:
            # Nothing of it was carried out. Somebody changed the tables, or an earlier run left other ones.
            log.warning("the host's rules: %s; rewriting them", error)
            self._write_whole()

    def _write_whole(self, *, starting: bool = False) -> None:
        self._framed = False
        self._networks = host_rules.networks(self._segments, guard=self._guard)
        self._teams = self._of_teams()
        listing = "" if self._ports_known else self._listing()
        awaits_records = renewal.serves_a_cluster(listing)
        renewed = bool(listing) and (starting or awaits_records) and self._renew(listing, _OF_SANDBOXES)
        self._alone_renewed = renewed and not awaits_records
        if not renewed:
            self._rules.run(self._frame(replace=True) + self._contents())
        self._framed = True
        self._rebalance_udp(self._udp(), whole=self._ports_known)

    def _renew(self, listing: str, known: Iterable[host_rules.Place]) -> bool:
        """Write into the listed tables, whose `known` sets are emptied first. False: the kernel refuses."""
        frame = self._frame(replace=False)
        try:
            self._rules.run(renewal.clearing(listing, frame, known) + frame + self._contents())
        except NetworkError as error:
            log.warning("published ports are closed until the cluster's records are here: %s", error)
            return False
        return True

    def _listing(self) -> str:
        tables = []
        for family in (*FAMILIES, "bridge") if self._guard else FAMILIES:
            with contextlib.suppress(NetworkError):  # there is none
                tables.append(self._rules.list(f"table {family} {TABLE}"))
        return "".join(tables)

    def _frame(self, *, replace: bool) -> str:
        return host_rules.frame(guard=self._guard, advertised=self._advertised, replace=replace)

    def _contents(self) -> str:
        """Return the commands that add all that is known to the frame. They leave alone what is not."""
        commands = [
            transit.dropping(TABLE, self._transit),
            host_rules.proxies(self._proxies),
            "" if self._relay is None else port_rules.relay(self._relay),
            host_rules.shoal_ports(self._shoal_ports) if self._shoal_ports else "",
            "" if self._linked is None else host_rules.linked(self._linked),
        ]
        guests = self._guests(self._sandboxes.values())
        known = (self._networks, self._cluster, self._control, self._taken, self._inside_only, self._teams)
        for contents in (*known, guests):
            commands.append(host_rules.change(NOTHING, contents))
        commands += [self._open(record) for record in self._sandboxes.values()]
        commands.append(port_rules.publish({}, self._ports))
        commands.append(route_rules.route({}, self._routes))
        return "".join(commands)


def _is_overlay(segment: Segment) -> bool:
    return segment.bridge == device_names(segment.network_id)[0]


def entry(record: SandboxRecord) -> tuple[str, str]:
    """Return the IPv4 and IPv6 targets of a sandbox's host ports: its addresses in the network that leads
    out through this host, or ""."""
    ports = behind_host(record.interfaces)
    leading = default_interface(ports) or default_interface(record.interfaces)
    leading6 = default_interface6(ports) or default_interface6(record.interfaces)
    first = next((each.address for each in ports if each.address), "")
    first6 = next((each.address6 for each in ports if each.address6), "")
    own = leading.address if leading in ports else ""
    own6 = leading6.address6 if leading6 in ports else ""
    return (own if leading else first), (own6 if leading6 else first6)


def _open(record: SandboxRecord) -> str:
    ports = record.sandbox.ports
    addresses = gateway_modes.translated(record.interfaces, *entry(record))
    direct = gateway_modes.open_ports("add", record.interfaces, ports)
    entrances = internal.entrances("add", record, addresses)
    return port_rules.open_host_ports(*addresses, ports) + direct + entrances


def _close(record: SandboxRecord) -> str:
    ports = record.sandbox.ports
    addresses = gateway_modes.translated(record.interfaces, *entry(record))
    direct = gateway_modes.open_ports("delete", record.interfaces, ports)
    entrances = internal.entrances("delete", record, addresses)
    return port_rules.close_host_ports(*addresses, ports) + direct + entrances
