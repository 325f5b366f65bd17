"""Connects a running sandbox to a network and disconnects it (`docker network connect`)."""

import contextlib
from collections.abc import Callable, Collection, Sequence
from pathlib import Path

from msgspec.structs import replace

from cluster.errors import Forbidden
from cluster.protocol.dataplane import port_name
from netplane.errors import NotConnected
from netplane.kernel import links
from netplane.model import Attachment, Interface, LinkedPort, Mode, Sandbox, SandboxRecord
from netplane.node.cluster_networks import ClusterNetworks
from netplane.node.linked import follow_links
from netplane.node.shared import Shared
from netplane.sandbox import builder, planning, resolv
from netplane.sandbox.namespaces import Namespaces

_ALONE = "container cannot be connected to multiple networks with one of the networks in private (none) mode"
_SHARED = "container sharing network namespace with another container or host can't be in other networks"


class Attacher:
    """This class changes the networks and names of existing sandboxes."""

    def __init__(self, shared: Shared, namespaces: Namespaces, cluster: ClusterNetworks) -> None:
        self._shared = shared
        self._work = shared.work
        self._local = shared.local
        self._networks = shared.networks
        self._names = shared.names
        self._sandboxes = shared.sandboxes
        self._balancers = shared.balancers
        self._namespaces = namespaces
        self._cluster = cluster

    async def attach(self, sandbox_id: str, attachment: Attachment) -> Sandbox:
        """Connect a sandbox to one more network. On failure the sandbox is unchanged.

        Raises NetworkNotFound, or Forbidden if it is connected already or its mode has no networks.
        """
        async with self._sandboxes.existing(sandbox_id) as before:
            if before.spec.mode is not Mode.PRIVATE:
                raise Forbidden(_ALONE if before.spec.mode is Mode.NONE else _SHARED)
            segment = await self._cluster.segment(attachment.network_id)
            if segment.network_id in before.networks:
                raise Forbidden(
                    f"endpoint with name {sandbox_id[:12]} already exists in network {attachment.network_id}"
                )
            there = [self._networks.segment(each.network_id) for each in before.interfaces]
            planning.check_apart([segment, *(each for each in there if each is not None)])
            path = before.sandbox.netns
            assert path is not None, "a private sandbox has a namespace"
            async with contextlib.AsyncExitStack() as undo:
                number = _free_number(before.interfaces)
                taken = {each.device for each in before.interfaces}
                (device,) = planning.device_names([(number, attachment, segment)], taken)
                named = replace(attachment, device=device)
                interface = planning.interface(sandbox_id, number, named, segment, self._local, undo)
                handles = self._sandboxes.handles[sandbox_id]
                opens = segment.resolves_names and not before.dns_port
                undo.push_async_callback(self._namespaces.unplug, path, interface, before.interfaces)
                if opens:
                    undo.callback(handles.close)
                interfaces = (*before.interfaces, interface)
                await self._namespaces.plug(path, interface, interfaces, segment, handles, open_sockets=opens)
                if segment.isolated:
                    await self._work.run(links.isolate_ports, [interface.port])
                await self._cluster.own.announce(path, [interface])
                attachments = (*before.spec.attachments, replace(attachment, network_id=segment.network_id))
                after = _changed(before, interfaces, attachments, handles)
                await self._lead(before, after)
                undo.pop_all()
            await self._shared.follow_names(patiently=True)
            self._networks.tell("connect", segment.network_id, sandbox_id)
            return after.sandbox

    async def detach(self, sandbox_id: str, network_id: str) -> Sandbox:
        """Disconnect a sandbox from a network. Raises NotConnected if it is not in it."""
        async with self._sandboxes.existing(sandbox_id) as before:
            gone = next((each for each in before.interfaces if each.network_id == network_id), None)
            path = before.sandbox.netns
            if gone is None or path is None:
                raise NotConnected(sandbox_id, network_id)
            interfaces = tuple(each for each in before.interfaces if each is not gone)
            local = self._local.find(network_id)
            named = {network_id, *([local.name] if local is not None else [])}
            attachments = tuple(each for each in before.spec.attachments if each.network_id not in named)
            after = _changed(before, interfaces, attachments, self._sandboxes.handles[sandbox_id])
            await self._lead(before, after)
            await self._shared.follow_names()
            await self._namespaces.unplug(path, gone, interfaces)
            await self._cluster.own.release([gone])
            self._names.forget([network_id])
            self._networks.tell("disconnect", network_id, sandbox_id)
            await self._cluster.drop_unused(before)
            return after.sandbox

    async def rename(self, sandbox_id: str, name: str) -> None:
        """Set the DNS name of a sandbox in all its networks; its aliases stay."""
        async with self._sandboxes.existing(sandbox_id) as before:
            attachments = tuple(replace(each, names=(name,)) for each in before.spec.attachments)
            if attachments == before.spec.attachments:
                return
            after = replace(before, spec=replace(before.spec, attachments=attachments))
            async with self._work.lock:
                self._sandboxes.change(before, after)
            await self._shared.follow_names(patiently=True)

    async def tell_hosts(self, sandbox_id: str, extra_hosts: tuple[str, ...]) -> Sandbox:
        """Replace a sandbox's `extra_hosts`, and return it with the new hosts file."""
        async with self._sandboxes.existing(sandbox_id) as before:
            told = replace(before, spec=replace(before.spec, extra_hosts=extra_hosts))
            handles = self._sandboxes.handles[sandbox_id]
            after = _changed(told, told.interfaces, told.spec.attachments, handles)
            async with self._work.lock:
                self._sandboxes.change(before, after)
            return after.sandbox

    async def tell_ipv4_only(self, sandbox_id: str, targets: Collection[str]) -> None:
        """Relay the IPv6 clients of the host ports that lead to these targets, such as "80:tcp"."""
        async with self._sandboxes.existing(sandbox_id) as before:
            ports = tuple(
                replace(each, ipv4_only=port_name(each.protocol, each.target) in targets)
                for each in before.sandbox.ports
            )
            if ports != before.sandbox.ports:
                await self._lead(before, replace(before, sandbox=replace(before.sandbox, ports=ports)))

    async def tell_links(self, sandbox_id: str, linked: tuple[LinkedPort, ...]) -> None:
        """Replace the ports of other sandboxes that a sandbox is linked to."""
        async with self._sandboxes.existing(sandbox_id) as before:
            async with self._work.lock:
                self._sandboxes.change(before, replace(before, spec=replace(before.spec, linked=linked)))
            await follow_links(self._shared)

    async def plug_again(self, sandbox_id: str, is_gone: Callable[[Interface], bool]) -> None:
        """Recreate those of a sandbox's veth pairs that were deleted."""
        async with self._sandboxes.existing(sandbox_id) as record:
            path, handles = record.sandbox.netns, self._sandboxes.handles[sandbox_id]
            gone = [each for each in record.interfaces if await self._work.run(is_gone, each)]
            for interface in list(gone):
                segment = self._networks.segment(interface.network_id)
                if path is None or segment is None:
                    continue
                before = [each for each in record.interfaces if each not in gone]
                gone.remove(interface)
                after = [each for each in record.interfaces if each not in gone]
                async with contextlib.AsyncExitStack() as undo:  # half of it would count as there
                    undo.push_async_callback(self._namespaces.unplug, path, interface, before)
                    await self._namespaces.plug(path, interface, after, segment, handles, open_sockets=False)
                    undo.pop_all()

    async def _lead(self, before: SandboxRecord, after: SandboxRecord) -> None:
        """Let its rules and names follow."""
        async with self._work.lock:
            handles = self._sandboxes.handles[after.sandbox.id]
            await self._work.run(self._balancers.change, before, after, handles)
            self._sandboxes.change(before, after)
        await follow_links(self._shared)


def _free_number(interfaces: Collection[Interface]) -> int:
    taken = {each.index - builder.FIRST_INDEX for each in interfaces}
    return next(number for number in range(len(taken) + 1) if number not in taken)


def _changed(
    before: SandboxRecord,
    interfaces: tuple[Interface, ...],
    attachments: Sequence[Attachment],
    handles: builder.Handles,
) -> SandboxRecord:
    host_dns = resolv.host_dns()
    spec = replace(before.spec, attachments=tuple(attachments))
    port = before.dns_port or builder.port_of(handles)
    path = before.sandbox.netns or Path()
    sandbox = planning.describe(spec, path, interfaces, before.sandbox.ports, host_dns, embedded=bool(port))
    return replace(
        before,
        spec=spec,
        sandbox=sandbox,
        interfaces=interfaces,
        dns_port=port,
    )
