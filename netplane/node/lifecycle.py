"""Creates and removes sandboxes, and adopts them after a restart of the daemon."""

import contextlib
import functools
import logging
from collections.abc import Mapping, Sequence
from pathlib import Path

from msgspec.structs import replace

from cluster.extensions.network_policy import NOT_ENFORCED
from netplane.balancing.host_ports import HostPorts
from netplane.errors import InvalidNetwork, NetworkError, PortUnusable
from netplane.kernel import links, netns
from netplane.kernel.storage import Storage
from netplane.model import (
    HostPort,
    Interface,
    Mode,
    Sandbox,
    SandboxRecord,
    SandboxSpec,
    Segment,
    behind_host,
    default_interface,
)
from netplane.names.resolver.replica import Sockets
from netplane.networks import gateway_modes
from netplane.node.cluster_networks import ClusterNetworks
from netplane.node.linked import follow_links
from netplane.node.relays import Relays
from netplane.node.shared import Shared
from netplane.node.taken_ports import TakenPorts
from netplane.rules import walls
from netplane.sandbox import builder, resolv
from netplane.sandbox.name_address import lead_to, named_interface
from netplane.sandbox.namespaces import Namespaces
from netplane.sandbox.planning import describe, describe_plain, plan
from netplane.sandbox.silence import end_silence, silence

log = logging.getLogger("shoal.netplane")


class Lifecycle:
    """This class creates and removes sandboxes atomically: a failure leaves nothing behind."""

    def __init__(
        self,
        shared: Shared,
        storage: Storage,
        namespaces: Namespaces,
        host_ports: HostPorts,
        *,
        cluster: ClusterNetworks,
        relays: Relays,
        taken_ports: TakenPorts,
    ) -> None:
        self._shared = shared
        self._work = shared.work
        self._local = shared.local
        self._sandboxes = shared.sandboxes
        self._balancers = shared.balancers
        self._storage = storage
        self._namespaces = namespaces
        self._host_ports = host_ports
        self._cluster = cluster
        self._relays = relays
        self._taken_ports = taken_ports
        self._leaving: dict[str, SandboxRecord] = {}

    async def adopt(self, record: SandboxRecord, served: Sockets | None = None) -> None:
        """Adopt a sandbox that an earlier run of the daemon created. `served`: its open DNS sockets."""
        sandbox = record.sandbox
        for interface in record.interfaces:
            self._local.claim(interface)
        await self._namespaces.enter(record.interfaces)
        try:
            ports = self._host_ports.reserve(
                sandbox.id,
                sandbox.ports,
                ipv6=any(each.address6 for each in record.interfaces),
                task_id=record.spec.task_id,
            )
        except NetworkError as error:
            log.warning("sandbox %s: %s", sandbox.id, error)
        else:
            record = replace(record, sandbox=replace(sandbox, ports=ports))
        handles = builder.Handles()
        if sandbox.netns is not None and record.dns_port:
            handles = await netns.inside(
                sandbox.netns,
                functools.partial(builder.reopen, rules=True, name_server=not served, port=record.dns_port),
            )
        if served:
            handles.dns_udp, handles.dns_tcp = served
        moved = builder.port_of(handles) != record.dns_port
        record = replace(record, dns_port=builder.port_of(handles))
        self._balancers.adopt(record, handles, moved=moved)
        if moved or record.sandbox.ports != sandbox.ports:
            self._storage.save_sandbox(record)
        self._sandboxes.adopt(record, handles)

    async def create(self, spec: SandboxSpec) -> Sandbox:
        """Make a sandbox, or return the one that has this id. On failure nothing of it is left."""
        async with self._sandboxes.alone(spec.id) as there:
            if there is not None:
                return there.sandbox
            completed = self._local.with_host_gateway6(self._local.defaults.sandbox(spec))
            sandbox = await self._create(self._local.reachable(completed))
            await follow_links(self._shared)
            await self._shared.follow_names(patiently=True)
            return sandbox

    async def _create(self, spec: SandboxSpec) -> Sandbox:
        if "/" in spec.id or spec.id in ("", ".", ".."):
            raise InvalidNetwork(f"invalid sandbox id {spec.id!r}")
        host_dns = resolv.host_dns()
        async with contextlib.AsyncExitStack() as undo:
            if spec.allow and spec.mode is Mode.HOST:
                raise InvalidNetwork(NOT_ENFORCED)
            if spec.mode is not Mode.PRIVATE:
                return await self._create_plain(spec, undo)
            segments = [await self._cluster.segment(each.network_id) for each in spec.attachments]
            interfaces = plan(spec, segments, self._local, undo)
            embedded = any(segment.resolves_names for segment in segments)
            if spec.allow and not embedded:
                raise InvalidNetwork(NOT_ENFORCED)
            walled = spec.stack in self._shared.records.teams and any(map(walls.has_walls, segments))
            if walled and not self._balancers.host.filters_bridges:
                raise InvalidNetwork(walls.UNENFORCED)
            by_id = {segment.network_id: segment for segment in segments}
            path = self._storage.netns(spec.id)
            handles = builder.Handles()
            undo.push_async_callback(self._namespaces.demolish, path, interfaces)
            undo.callback(handles.close)
            await self._namespaces.build(
                path,
                interfaces,
                by_id,
                handles,
                embedded=embedded,
                owner=spec.user_namespace,
                silent=spec.silent,
            )
            if spec.steady_retries:  # the container's own sysctls are set later, and win
                await netns.inside(path, builder.retry_steadily)
            if isolated := [each.port for each in interfaces if by_id[each.network_id].isolated]:
                await self._work.run(links.isolate_ports, isolated)
            if (named := named_interface(spec, interfaces)) is not None:
                try:
                    await netns.inside(path, functools.partial(lead_to, named, interfaces))
                except NetworkError as error:
                    log.warning(
                        "sandbox %s must listen on 0.0.0.0; is nft_socket missing? %s", spec.id, error
                    )
                    spec = replace(spec, one_name_address=False)
            await self._cluster.own.announce(path, interfaces)
            ports = await self._reserve(spec, interfaces, by_id, undo)
            sandbox = describe(spec, path, interfaces, ports, host_dns, embedded=embedded)
            record = SandboxRecord(
                spec=spec,
                sandbox=sandbox,
                interfaces=interfaces,
                dns_port=builder.port_of(handles),
            )
            if embedded or ports or spec.stack:
                async with self._work.lock:
                    undo.push_async_callback(self._work.run, self._balancers.remove, record)
                    await self._work.run(self._balancers.add, record, handles)
                    self._add(record, handles)
            else:
                self._add(record, handles)
            undo.pop_all()
        self._relays.follow()
        for network_id in record.networks:
            self._shared.networks.tell("connect", network_id, spec.id)
        return sandbox

    async def _reserve(
        self,
        spec: SandboxSpec,
        interfaces: tuple[Interface, ...],
        segments: Mapping[str, Segment],
        undo: contextlib.AsyncExitStack,
    ) -> tuple[HostPort, ...]:
        """Have the host ports of a sandbox, or raise PortUnavailable."""
        if not spec.host_ports:
            return ()
        wanted = await self._work.run(_placed, _published(spec, interfaces, segments))
        undo.callback(self._host_ports.release, spec.id)
        reserve = functools.partial(
            self._host_ports.reserve,
            ipv6=any(each.address6 for each in interfaces),
            task_id=spec.task_id,
        )
        ports = await self._work.run(reserve, spec.id, wanted)
        await self._relays.expect(ports, undo)
        return ports

    async def _create_plain(self, spec: SandboxSpec, undo: contextlib.AsyncExitStack) -> Sandbox:
        host_dns = resolv.own_dns() if spec.mode is Mode.HOST else resolv.host_dns()
        if spec.host_ports or spec.attachments:
            raise InvalidNetwork(f"network mode {spec.mode} takes neither networks nor host ports")
        path: Path | None = None
        if spec.mode is Mode.NONE:
            path = self._storage.netns(spec.id)
            undo.push_async_callback(self._namespaces.demolish, path, ())
            await self._namespaces.build(
                path, (), {}, builder.Handles(), embedded=False, owner=spec.user_namespace
            )
        sandbox = describe_plain(spec, path, host_dns)
        self._add(SandboxRecord(spec=spec, sandbox=sandbox), builder.Handles())
        undo.pop_all()
        return sandbox

    def _add(self, record: SandboxRecord, handles: builder.Handles) -> None:
        self._shared.withdrawn.discard(record.spec.task_id)
        self._sandboxes.add(record, handles)

    async def silence(self, sandbox_id: str, *, silent: bool) -> None:
        """Drop a sandbox's outgoing packets, or let it send again."""
        async with self._sandboxes.existing(sandbox_id) as record:
            if record.sandbox.netns is not None and record.interfaces:
                change = functools.partial(silence if silent else end_silence, record.interfaces)
                await netns.inside(record.sandbox.netns, change)

    async def lead_ports(self, sandbox_id: str, *, closed: bool) -> None:
        """Close a sandbox's host ports, or open them again; they stay reserved."""
        record = self._sandboxes.records.get(sandbox_id)
        if record is not None and record.sandbox.ports:
            async with self._work.lock:
                await self._work.run(
                    functools.partial(self._balancers.host.lead_ports, sandbox_id, closed=closed)
                )

    async def remove(self, sandbox_id: str) -> None:
        """Remove a sandbox with all its resources. A missing sandbox is no error."""
        async with self._sandboxes.alone(sandbox_id) as record:
            if record is not None:
                await self._remove(record)

    async def _remove(self, record: SandboxRecord) -> None:
        sandbox = record.sandbox
        try:
            if not self._shared.records.networks.keys().isdisjoint(record.networks):
                await self._cluster.set_withdrawn(sandbox.id, withdrawn=True)
        except NetworkError as error:  # another sandbox's rules, say: this one goes all the same
            log.warning("sandbox %s is removed before it was withdrawn: %s", sandbox.id, error)
        self._sandboxes.let_go(sandbox.id)
        if not self._shared.records.knows(record.spec.task_id):  # so no batch of records will forget it
            self._shared.withdrawn.discard(record.spec.task_id)
        if record.dns_port or sandbox.ports or record.spec.service_id or record.spec.stack:
            await self._remove_rules(record)
        self._sandboxes.close(sandbox.id)
        if sandbox.netns is not None:
            await self._namespaces.demolish(sandbox.netns, record.interfaces)
        self._host_ports.release(sandbox.id)
        if sandbox.ports and record.spec.task_id:
            self._taken_ports.look_soon()  # its service may have gone over to the mesh
        self._sandboxes.forget(record)
        await self._shared.follow_names()
        await follow_links(self._shared)  # before another sandbox can have the address
        await self._cluster.own.release(record.interfaces)
        self._relays.follow()
        for network_id in record.networks:
            self._shared.networks.tell("disconnect", network_id, sandbox.id)
        await self._cluster.drop_unused(record)

    async def _remove_rules(self, record: SandboxRecord) -> None:
        """The host's rules of all sandboxes that wait here go in one transaction."""
        self._leaving[record.sandbox.id] = record
        try:
            async with self._work.lock:
                leaving, self._leaving = self._leaving, {}
                await self._work.run(self._balancers.remove, record, leaving.values())
        finally:
            self._leaving.pop(record.sandbox.id, None)


def _placed(ports: tuple[HostPort, ...]) -> tuple[HostPort, ...]:
    """The ports with an address of this host where they name places. Raises PortUnavailable."""
    placed = []
    for port in ports:
        if port.at and not port.host_ip:
            address = links.address_at(port.at)
            if not address:
                raise PortUnusable(
                    f"port {port.published}/{port.protocol} is to be open at {', '.join(port.at)}, "
                    "which this node has not"
                )
            port = replace(port, host_ip=address)
        placed.append(port)
    return tuple(placed)


def _published(
    spec: SandboxSpec, interfaces: Sequence[Interface], segments: Mapping[str, Segment]
) -> tuple[HostPort, ...]:
    """Host ports, with the address that the network of the way out gives to those that name none."""
    leading = default_interface(behind_host(interfaces)) or default_interface(interfaces)
    if (leading or interfaces[0]).kind if interfaces else False:
        return ()  # nothing of the host's is in the way of such a container; dockerd opens no ports either
    if leading is not None and gateway_modes.without_host_ports(leading):
        return tuple(replace(port, published=0, host_ip="", at=(), direct=True) for port in spec.host_ports)
    address = segments[leading.network_id].host_address if leading is not None else ""
    if not address:
        return spec.host_ports
    return tuple(
        port if port.host_ip or port.at else replace(port, host_ip=address) for port in spec.host_ports
    )
