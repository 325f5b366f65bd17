"""The network plane manages one node's local networks, overlays, sandboxes, published ports and DNS.

It gets the desired state (records from the managers, sandboxes from the agent) and applies it to the kernel.
`NetPlane` is the interface for the agent and the daemon. It delegates each call to a part in
`netplane.node`, which owns its state.
"""

import asyncio
from collections.abc import Collection, Mapping, Sequence
from operator import attrgetter
from pathlib import Path

from cluster.defaults import CLUSTER_PORT
from cluster.objects import ClosedPorts, NodeEncryption, NodeSubnet, TakenPort
from cluster.objects.ingress import NodeIngress
from cluster.objects.outdated import OutdatedProcess
from cluster.protocol.dataplane import DataplaneChanges, NetworkRecord
from cluster.protocol.diagnosis import Meet
from cluster.protocol.usage import Trial, TrialUsage
from cluster.rbac import Teams
from cluster.seams import Clock, Random, system_random
from cluster.spec import NetworkSpec
from cluster.volumes.tunnels import port as volume_port
from netplane.balancing.balancers import Balancers
from netplane.balancing.host_ports import HostPorts
from netplane.balancing.mesh_ports import MeshPorts
from netplane.encryption.tunnels import Encryption
from netplane.firewalls.inspection import Firewalls
from netplane.kernel import sysctl
from netplane.kernel.fast_path import FastPath
from netplane.kernel.host_sysctls import HostSysctls
from netplane.kernel.opened import Opened
from netplane.kernel.shortcuts import Shortcuts
from netplane.kernel.storage import Storage
from netplane.kernel.watching import RulesMonitor
from netplane.model import (
    Attachment,
    LinkedPort,
    LocalNetwork,
    Requested,
    Sandbox,
    SandboxRecord,
    SandboxSpec,
    Segment,
)
from netplane.names.zones import Names
from netplane.networks.claims import read_claims
from netplane.networks.defaults import NodeDefaults
from netplane.networks.devices import Devices
from netplane.networks.local import DEFAULT_BRIDGE, LocalNetworks
from netplane.networks.overlay import Overlays
from netplane.networks.probing import Exchange
from netplane.networks.records import ClusterRecords
from netplane.node.attaching import Attacher
from netplane.node.cluster_networks import ClusterNetworks, Known
from netplane.node.encrypted_networks import EncryptedNetworks
from netplane.node.forwarding import follow_host
from netplane.node.host_routes import HostRoutes
from netplane.node.host_subnets import HostSubnets
from netplane.node.http_ingress import HttpIngress
from netplane.node.lifecycle import Lifecycle
from netplane.node.linked import follow_links
from netplane.node.networks import Networks, Notice
from netplane.node.other_rules import OtherRules
from netplane.node.own_networks import OwnNetworks
from netplane.node.relays import Relays
from netplane.node.renewals import Renewals
from netplane.node.repair import Repairer
from netplane.node.resolver import Resolver
from netplane.node.sandboxes import Parts, Sandboxes
from netplane.node.shared import Shared
from netplane.node.shoal_ports import ShoalPorts
from netplane.node.taken_ports import TakenPorts
from netplane.node.tracing import Tracer
from netplane.node.work import Work
from netplane.relays.supervisor import RelaySupervisor
from netplane.rules.table import Drops
from netplane.sandbox.adoption import forget_neighbours, survivors
from netplane.sandbox.namespaces import Namespaces
from netplane.sandbox.resolv import HostServers
from netplane.trace.model import Trace

_FRESH_SECONDS = 1.0


class NetPlane:
    """This is a node's network plane. Call `start` before using anything but the settings."""

    def __init__(
        self,
        *,
        state_dir: Path,
        run_dir: Path,
        node_hostname: str = "",
        clock: Clock,
        rng: Random | None = None,
        bridge: NetworkSpec = DEFAULT_BRIDGE,
        defaults: NodeDefaults | None = None,
        spare: float = _FRESH_SECONDS,
        api_ports: Collection[int] = (),
        metrics_ports: Collection[int] = (),
        cgroup: str = "",
        open_firewalls: bool = True,
        shortcuts: bool = True,
        fast_path: bool = False,
        http_port: int | None = None,
        https_port: int | None = None,
        image_port: int = 0,
        forward_no_drop: bool = False,
    ) -> None:
        """Args:
        bridge: the operator's spec of the default bridge network.
        defaults: the node's network defaults for all containers.
        spare: seconds for which a task that began to serve gets no connections, if others serve.
        api_ports: ports of this host that no container is to connect to.
        metrics_ports: further TCP ports that Shoal serves here. None of these is ever a container's.
        cgroup: the containers' parent, for virtual IPs at connect(); "" leaves them to nftables.
        open_firewalls: add rules to other firewalls, for outbound traffic and published ports.
        shortcuts: frames from other nodes may go past the bridges.
        fast_path: frames between nodes may go past the VXLAN devices and the host's IP stack, too.
        http_port, https_port: where this node takes HTTP requests for services, without and with TLS; 0:
        nowhere; None: where the cluster says.
        image_port: where other nodes get layers of images from this one; 0: nowhere.
        forward_no_drop: the setting `ip-forward-no-drop` (`netplane.kernel.forwarding`).
        """
        self.node_hostname = node_hostname
        self.description_changed = asyncio.Event()
        """This event is set when `encryption`, `taken_ports` or `subnets` changed, so that the node reports
        them to the managers."""
        self._clock = clock
        self.run_dir = run_dir
        """This folder has the state that a reboot may lose."""
        self._cgroup = cgroup
        self._spare = spare
        self._storage = Storage(state_dir, run_dir)
        self._work = Work()
        self._local = LocalNetworks(self._storage, clock, rng or system_random(), bridge, read_claims)
        self._local.defaults = defaults or NodeDefaults()
        self._host_ports = HostPorts()
        own_ports = [*metrics_ports, *(port for port in (http_port, https_port, image_port) if port)]
        self._shoal_ports = ShoalPorts(self._host_ports, api_ports, own_ports)
        self._metrics_ports = tuple(metrics_ports)
        self._own_http_ports = http_port, https_port
        self._state_dir = state_dir
        self._firewalls = Firewalls(may_open=open_firewalls)
        self._forward_no_drop = forward_no_drop
        self._may_shorten = shortcuts
        self._wants_fast_path = fast_path

    # --- life ---------------------------------------------------------------------------------------------

    async def start(self, saved: DataplaneChanges | None = None) -> None:
        """Adopt what an earlier run left, or start afresh after a power loss. Until the first `apply`, DNS
        answers from the records of that run's resolver, or else from its `saved` ones."""
        await self._work.run(self._open)
        self._compose()
        work, shared = self._work, self._shared
        work.later(self._encrypted.tend())
        work.later(self._subnets.follow(lambda: self._cluster.tunnel is not None))
        if (saved := await self._resolver.inherit(saved)) is not None:
            shared.names.use_saved(saved)
        for record in await work.run(survivors, self._storage, self._kernel.host):
            await self._lifecycle.adopt(record, self._resolver.sockets_of(record))
        for part in self._local.unused_parts(shared.sandboxes.networks_in_use()):
            await work.run(self._local.remove, part.id)
        sandboxes = shared.sandboxes.records.values()
        await work.run(forget_neighbours, sandboxes, self._local.segments(), self._kernel.host)
        await work.run(shared.balancers.start, shared.networks.segments(), sandboxes)
        await work.run(self._routes.apply)
        work.later(self._resolver.run())  # only now: each sandbox brings names that the others may ask for
        work.later(self._routes.tend(self._resolver.check))
        await follow_links(shared)
        await self._relays.start()
        await self._shoal_ports.start(work, shared.balancers)
        await work.run(shared.balancers.host.started)
        self._http.start()
        await self._repairer.start(self._kernel.routes)
        work.later(self._look_around())
        work.later(self._renewals.run())
        work.later(follow_host(shared, self._sysctls))

    async def stop(self) -> None:
        """Stop the plane. The kernel's state and the resolver stay, so containers keep their traffic."""
        await self._work.cancel_later()
        await self._resolver.close()
        await self._relays.close()
        self._http.close()
        async with self._work.lock:
            self._relays.watch_proxy(stop=True)
            await self._repairer.close()
            await self._shared.sandboxes.close_all()
            self._host_ports.close()
            await self._work.run(self._close)
        self._work.close()

    def _open(self) -> None:
        """What touches the kernel, in the thread for that."""
        kernel = self._kernel = Opened.open()
        ran_before = self._storage.namespaces.exists() or bool(sysctl.read("ipv4/conf/shoal0/forwarding"))
        self._storage.open()
        self._sysctls = HostSysctls(self.run_dir, no_drop=self._forward_no_drop, ran_before=ran_before)
        self._sysctls.prepare()
        self._records = ClusterRecords()
        self._records.teams = self._storage.load_teams()
        self._withdrawn: set[str] = set()
        self._fresh: set[str] = set()
        self._residents: dict[str, SandboxRecord] = {}
        self._shortcuts = Shortcuts(kernel.host, self._residents, wanted=self._may_shorten)
        self._fast_path = FastPath(kernel.host, wanted=self._wants_fast_path)
        self._overlays = Overlays(kernel.host, self._shortcuts, self._fast_path)
        self._encryption = Encryption(kernel.rules)
        self._encryption.open()
        self._mesh_ports = MeshPorts(self._host_ports, self._storage, self._clock.monotonic)
        self._balancers = Balancers(
            kernel.rules,
            kernel.flows,
            self._records,
            self._withdrawn,
            self._fresh,
            RelaySupervisor(self.run_dir),
            self._mesh_ports,
            self._cgroup,
        )
        self._balancers.host.metrics_ports = self._metrics_ports
        self._balancers.host.sysctls = self._sysctls
        self._local.open()

    def _compose(self) -> None:
        """Make the parts, each with those that it needs."""
        kernel, records, local, overlays = self._kernel, self._records, self._local, self._overlays
        changed, host_servers = self.description_changed, HostServers()
        sandboxes = self._residents
        networks = Networks(local, overlays, records)
        names = Names(
            records,
            sandboxes,
            networks.name,
            self._withdrawn,
            local.segments,
            host_servers.current,
            lambda: local.name_servers,
        )
        watching = RulesMonitor(self._restore_rules, self._look_around)
        routes = self._routes = HostRoutes(
            kernel.host,
            self._work,
            local,
            networks.segments,
            lambda: [peer.address for peer in records.peers.values()],
            lambda: self._balancers.routes,
        )
        registry = Sandboxes(self._storage, names, watching, sandboxes)
        self._resolver = Resolver(
            self.run_dir, self._storage.namespaces, records, registry, local, self._withdrawn
        )
        shared = self._shared = Shared(
            work=self._work,
            records=records,
            local=local,
            overlays=overlays,
            networks=networks,
            names=names,
            sandboxes=registry,
            balancers=self._balancers,
            withdrawn=self._withdrawn,
            routes=routes,
            resolver=self._resolver,
        )
        namespaces = Namespaces(
            kernel.host, self._shortcuts, self._fast_path, networks.segments, self._work.later, routes.follow
        )
        devices = Devices(
            kernel.host, local, overlays, sandboxes, shared.sandboxes.changing, self._sysctls.prepare
        )
        self._own = OwnNetworks(shared)
        self._encrypted = EncryptedNetworks(shared, self._encryption, changed)
        self._relays = Relays(shared, self.run_dir, self._look_around)
        self._http = HttpIngress(
            shared,
            self.run_dir,
            self._own_http_ports,
            changed,
            state_dir=self._state_dir,
            shoal_ports=self._shoal_ports,
            look_around=self._look_around,
        )
        self._renewals = Renewals(self._http, self._relays, changed)
        self._taken = TakenPorts(shared, self._mesh_ports, changed)
        self._subnets = HostSubnets(changed)
        self._cluster = ClusterNetworks(
            shared,
            self._clock,
            own=self._own,
            encrypted=self._encrypted,
            relays=self._relays,
            http=self._http,
            taken_ports=self._taken,
            shoal_ports=self._shoal_ports,
            subnets=self._subnets,
            fresh=self._fresh,
            spare=self._spare,
            look_around=self._look_around,
        )
        self._lifecycle = Lifecycle(
            shared,
            self._storage,
            namespaces,
            self._host_ports,
            cluster=self._cluster,
            relays=self._relays,
            taken_ports=self._taken,
        )
        self._attaching = Attacher(shared, namespaces, self._cluster)
        self._repairer = Repairer(
            shared,
            devices,
            watching,
            cluster=self._cluster,
            encrypted=self._encrypted,
            attaching=self._attaching,
        )
        self._other_rules = OtherRules(
            shared, self._firewalls, self._cluster, self._shoal_ports, self._http, changed
        )
        self._tracing = Tracer(
            shared,
            self.node_hostname,
            host_servers,
            cluster=self._cluster,
            mending=self._repairer,
            fast_path=self._fast_path,
            taken_ports=self._taken,
        )

    def _close(self) -> None:
        self._balancers.connecting.close()
        self._balancers.keeper.forget()
        self._shortcuts.close_all()
        self._fast_path.close_all()
        self._kernel.close()

    # Parts that are made first tell these that come later.

    async def _restore_rules(self, sandbox_id: str) -> None:
        await self._repairer.restore_rules(sandbox_id)

    async def _look_around(self) -> None:
        await self._other_rules.look()

    # --- settings -----------------------------------------------------------------------------------------

    @property
    def defaults(self) -> NodeDefaults:
        """Return the node's network defaults; new ones apply to what is created afterwards."""
        return self._local.defaults

    @defaults.setter
    def defaults(self, defaults: NodeDefaults) -> None:
        self._local.defaults = defaults

    @property
    def notice(self) -> Notice:
        """Return the callback that gets network events."""
        return self._shared.networks.notice

    @notice.setter
    def notice(self, notice: Notice) -> None:
        self._shared.networks.notice = notice

    # --- sandboxes ----------------------------------------------------------------------------------------

    def sandboxes(self) -> Mapping[str, Sandbox]:
        """Return every sandbox by id."""
        return Parts(self._shared.sandboxes.records, attrgetter("sandbox"))

    def specs(self) -> Mapping[str, SandboxSpec]:
        """Return every sandbox's spec by id."""
        return Parts(self._shared.sandboxes.records, attrgetter("spec"))

    async def create_sandbox(self, spec: SandboxSpec) -> Sandbox:
        """Make a sandbox, or return the one that has this id. On failure nothing of it is left."""
        sandbox = await self._lifecycle.create(spec)
        self._other_rules.follow_ports()
        return sandbox

    async def remove_sandbox(self, sandbox_id: str) -> None:
        """Remove a sandbox with all its resources. A missing sandbox is no error."""
        await self._lifecycle.remove(sandbox_id)
        self._other_rules.follow_ports()

    async def attach(self, sandbox_id: str, attachment: Attachment) -> Sandbox:
        """Connect a sandbox to one more network. On failure the sandbox is unchanged.

        Raises NetworkNotFound, or Forbidden if it is connected already or its mode has no networks.
        """
        return await self._attaching.attach(sandbox_id, attachment)

    async def detach(self, sandbox_id: str, network_id: str) -> Sandbox:
        """Disconnect a sandbox from a network. Raises NotConnected if it is not in it."""
        return await self._attaching.detach(sandbox_id, network_id)

    async def rename(self, sandbox_id: str, name: str) -> None:
        """Set the DNS name of a sandbox in all its networks; its aliases stay."""
        await self._attaching.rename(sandbox_id, name)

    async def tell_hosts(self, sandbox_id: str, extra_hosts: tuple[str, ...]) -> Sandbox:
        """Replace a sandbox's `extra_hosts`, and return it with the new hosts file."""
        return await self._attaching.tell_hosts(sandbox_id, extra_hosts)

    async def tell_ipv4_only(self, sandbox_id: str, targets: Collection[str]) -> None:
        """Relay the IPv6 clients of the host ports that lead to these targets, such as "80:tcp"."""
        # Shielded, as the rules and the record must change together, and watches are often cancelled.
        await asyncio.shield(self._attaching.tell_ipv4_only(sandbox_id, targets))

    async def tell_links(self, sandbox_id: str, linked: tuple[LinkedPort, ...]) -> None:
        """Replace the ports of other sandboxes that a sandbox is linked to."""
        await self._attaching.tell_links(sandbox_id, linked)

    async def withdraw(self, sandbox_id: str) -> None:
        """Stop sending new connections from this node to a sandbox; existing ones continue."""
        await self._cluster.set_withdrawn(sandbox_id, withdrawn=True)

    async def restore(self, sandbox_id: str) -> None:
        """Undo `withdraw`."""
        await self._cluster.set_withdrawn(sandbox_id, withdrawn=False)

    async def silence(self, sandbox_id: str) -> None:
        """Drop a sandbox's outgoing packets, so that its clients are neither answered nor refused."""
        await self._lifecycle.silence(sandbox_id, silent=True)

    async def speak(self, sandbox_id: str) -> None:
        """Undo `silence`, or let a sandbox send that was made silent."""
        await self._lifecycle.silence(sandbox_id, silent=False)

    async def close_ports(self, sandbox_id: str) -> None:
        """Refuse new connections to a sandbox's host ports; those that exist go on."""
        await self._lifecycle.lead_ports(sandbox_id, closed=True)

    async def open_ports(self, sandbox_id: str) -> None:
        """Undo `close_ports`."""
        await self._lifecycle.lead_ports(sandbox_id, closed=False)

    # --- this node's networks -----------------------------------------------------------------------------

    def networks(self) -> Mapping[str, LocalNetwork]:
        """Return the local networks by id: bridge, host, none, and those that users created."""
        return self._own.all()

    def network(self, name_or_id: str) -> LocalNetwork:
        """Return a local network by id or name. Raises NetworkNotFound."""
        return self._own.get(name_or_id)

    def residents(self, network_id: str) -> Mapping[str, str]:
        """Return this node's sandboxes in a local or cluster network: sandbox id → "a.b.c.d/prefix"."""
        return self._own.residents(network_id)

    async def create_network(self, spec: NetworkSpec) -> LocalNetwork:
        """Make a local network."""
        return await self._own.create(spec)

    async def remove_network(self, name_or_id: str) -> None:
        """Remove a local network that is not in use."""
        await self._own.remove(name_or_id)

    def gives_addresses(self, network_id: str) -> bool:
        """Return whether this node allocates a network's addresses: it is local, or has node-local IPAM."""
        return self._local.find(network_id) is not None

    async def take_part(self, record: NetworkRecord) -> None:
        """Instantiate a swarm-scoped network with node-local IPAM, for as long as a sandbox uses it and again
        for the next one. Raises NetworkError if this node lacks its config-only network."""
        await self._own.take_part(record)

    # --- the cluster's networks ---------------------------------------------------------------------------

    async def join(
        self,
        node_id: str,
        data_path_address: str,
        data_path_port: int,
        cluster_port: int = CLUSTER_PORT,
        *,
        awaited: bool = False,
    ) -> None:
        """Enable cluster networks, now that the node has joined a cluster.

        Args: cluster_port: the managers' port, to which no container may connect. awaited: the address is
        missing, and no NAT's, so the tunnels must not send from another one.
        """
        await self._cluster.join(node_id, data_path_address, data_path_port, cluster_port, awaited=awaited)

    async def leave(self) -> None:
        """Remove the cluster's networks, now that the node has left it."""
        await self._http.configure(NodeIngress())
        await self._cluster.leave()
        self._other_rules.follow_ports()
        await self.tell_teams(())

    async def tell_teams(self, stacks: Collection[str]) -> None:
        """Set the stacks that are teams', also for sandboxes that exist and for the next start. A node knows
        them by this even if it has no cluster network. Raises NetworkError, OSError."""
        async with self._work.lock:
            self._records.teams = teams = stacks if isinstance(stacks, Teams) else frozenset(stacks)
            self._resolver.changed()
            await self._work.run(self._balancers.follow_teams)
            await self._work.run(self._storage.save_teams, teams)

    async def apply(self, changes: DataplaneChanges) -> None:
        """Apply a batch of records to the kernel, and return when that is done.

        A network that the kernel refuses blocks nothing else: it is retried in the background, and sandboxes
        in it are refused with the reason. Raises NetworkError if the kernel refused anything else; the next
        call retries the remaining work.
        """
        await self._cluster.apply(changes)
        self._other_rules.follow_ports()

    def known(self, network_id: str) -> Known | None:
        """Return the managers' records of a cluster network, or None if this node has none."""
        return self._cluster.known(network_id)

    async def visited(self) -> Collection[str]:
        """Return the scale-to-zero services that had traffic on this node since the last call, and so need a
        task. Raises NetworkError."""
        return await self._cluster.visited()

    def own_place(self, network_id: str) -> Segment | None:
        """Return this node's segment of an overlay, whose bridge addresses are the source of the node's own
        traffic there. Return None if the node is not in the overlay."""
        return self._overlays.segment(network_id)

    async def probe(
        self, nodes: Mapping[str, str], token: bytes, *, brief: bool = False, meet: Meet | None = None
    ) -> tuple[Exchange, Exchange]:
        """Probe which nodes (id → address) reach this one, in plain VXLAN and through WireGuard.

        All of them must probe with the same 16-byte token. Raises NetworkNotReady outside a cluster.
        """
        return await self._cluster.probe(nodes, token, brief=brief, meet=meet)

    def set_passwords(self, passwords: Mapping[str, Mapping[str, str]]) -> None:
        """Replace the users of HTTP routes, each with its password's hash, by the names of their secrets."""
        self._http.set_passwords(passwords)

    def certify(
        self, certificates: Mapping[str, str] | Sequence[str], acme_account: str, *, teams: bool = False
    ) -> None:
        """Replace the certificates, each with its key, with which the node serves HTTPS.

        The arguments are those of `HttpIngress.certify`.
        """
        self._http.certify(certificates, acme_account, teams=teams)

    # --- what the managers and operators should know ------------------------------------------------------

    @property
    def encryption(self) -> NodeEncryption:
        """Return this node's encryption status; see `description_changed`."""
        return self._encrypted.report

    @property
    def warnings(self) -> list[str]:
        """Return what the node's owner should know about its network."""
        return [self._resolver.trouble] if self._resolver.trouble else []

    @property
    def taken_ports(self) -> tuple[TakenPort, ...]:
        """Return the routing mesh's ports that others use on this host; see `description_changed`."""
        return self._taken.ports

    @property
    def subnets(self) -> tuple[NodeSubnet, ...]:
        """Return the host's connected and routed subnets; see `description_changed`."""
        return self._subnets.found

    def keep_clear_of(self, floating: tuple[str, ...]) -> dict[str, str]:
        """Have new local networks avoid floating addresses; return the existing ones' names by address."""
        return self._local.keep_clear_of(floating)

    async def look_at_subnets(self) -> float:
        """Read the host's subnets again, and return the CPU seconds that it took."""
        return await self._subnets.look()

    @property
    def shoal_ports(self) -> frozenset[tuple[str, int]]:
        """Return the (protocol, port) of each port that Shoal itself serves on this host."""
        return self._shoal_ports.all

    async def keep_web_port(self, port: int) -> None:
        """Keep services and containers from publishing the TCP port of the web page; 0 releases it."""
        await self._shoal_ports.keep_web(port)
        self.description_changed.set()

    async def carry_volumes(self, any_volume: bool) -> None:
        """Say whether the node has sync volumes: their port is then reserved, and firewalls are checked."""
        tunnel = self._cluster.tunnel
        await self._shoal_ports.keep_volumes(volume_port(tunnel.port) if any_volume and tunnel else None)
        await self._look_around()

    async def drops(self) -> tuple[dict[str, Drops], int]:
        """Return the packets that this node dropped, by network, and the count of VXLAN frames that came from
        no node. Both count since the rules were last rewritten in full."""
        return await self._work.run(self._balancers.host.drops)

    def asked(self) -> dict[str, int]:
        """Return the counts of this node's DNS queries: answered by the cluster, and forwarded to others.

        They are those of the resolver's last report; `count_queries` asks for a new one.
        """
        counts = self._resolver.counts
        return {"cluster": counts.answered, "others": counts.forwarded}

    async def count_queries(self) -> dict[str, int]:
        """Return `asked` as it is now."""
        self._resolver.check()
        await self._resolver.follow()
        return self.asked()

    @property
    def ingress(self) -> HttpIngress:
        """Return the node's HTTP ingress, for its settings and its access log."""
        return self._http

    @property
    def http_ports(self) -> tuple[int, int]:
        """Return where this node takes HTTP and HTTPS requests; 0: nowhere. See `description_changed`."""
        return self._http.ports

    @property
    def http_refused(self) -> tuple[tuple[str, int], ...]:
        """Return the services, by id, and ports at which the proxy gets no connection to any task."""
        return self._http.refused_ports

    @property
    def http_trouble(self) -> str:
        """Return why this node serves no HTTP requests although it should; see `description_changed`."""
        return self._http.trouble or self._http.hung

    @property
    def ports_blocked(self) -> tuple[ClosedPorts, ...]:
        """Return the services' ports that this host's firewall closes; see `description_changed`."""
        return self._firewalls.closed_ports

    @property
    def outdated(self) -> tuple[OutdatedProcess, ...]:
        """Return the proxy and relays that an update does not reach; see `description_changed`."""
        return self._renewals.stuck

    @property
    def resolver_pid(self) -> int:
        """Return the id of the DNS resolver's process, or 0 while there is none."""
        return self._resolver.pid

    async def check_http(self) -> str:
        """Return `http_trouble`, or that the proxy does not answer, which takes seconds to find out."""
        return await self._http.check()

    async def http_requests(self) -> dict[Requested, int]:
        """Return how many HTTP requests this node has routed to each service."""
        return await self._http.requests()

    async def next_http_error(self) -> None:
        """Wait until the HTTP ingress has answered with a 5xx since the last call."""
        await self._http.answered_error.wait()
        self._http.answered_error.clear()

    async def http_trials(self, trials: Mapping[str, Trial]) -> dict[str, TrialUsage]:
        """Count the HTTP requests of these trials from now on, and return the counts; both by service id."""
        await self._cluster.set_trials(trials if any(self.http_ports) else {})
        return await self._http.trial_usage()

    async def flaws(self) -> dict[str, str]:
        """Describe what differs from Shoal's desired state or keeps being changed, by the id of a network or
        sandbox, or of another part (`netplane.networks.devices`)."""
        return await self._repairer.flaws()

    async def trace(
        self, source: str, destination: str, protocol: str = "tcp", *, probe: bool = False
    ) -> Trace:
        """Trace a packet's path from a container, task or service here, `host` or `outside`, and say where it
        stops. Changes nothing; `probe` ends with a real connection. Raises NotFound, InvalidNetwork."""
        return await self._tracing.trace(source, destination, protocol, probe=probe)
