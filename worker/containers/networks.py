"""Resolves a standalone container's networks, and creates its sandbox for each start."""

import logging
import re
from collections.abc import Callable, Mapping
from pathlib import Path

from msgspec.structs import replace

from cluster.errors import Conflict, InvalidArgument, NotFound, ShoalError
from cluster.values.addresses import is_ip
from cluster.values.ports import Protocol, container_port, port_range
from cluster.values.stack_label import STACK
from netplane.errors import AddressUnavailable, PortUnavailable, PortUnusable
from netplane.model import DNS, HostPort, Mode, Sandbox, SandboxSpec
from worker.containers import links
from worker.containers.attachable import Attachable
from worker.containers.record import Record, record_of
from worker.containers.request import CreateRequest, HostConfig, PortBinding, Settings
from worker.endpoints import EndpointIPAMConfig, EndpointSettings, attachment, tell_hosts_running
from worker.engine import Engine
from worker.model.container import ContainerConfig, ContainerState, may_change_routes

log = logging.getLogger("shoal.containers")

Find = Callable[[str], tuple[ContainerConfig, ContainerState]]
CONTAINER = "container:"
NOWHERE: Mapping[str, str] = {}
_SHORT_ID = re.compile(r"[0-9a-z]+\Z")
"""This pattern matches what may be the beginning of a network's id."""
_SHOWN_ID_LENGTH = 12
MAX_CANDIDATES = 100
"""At most this many ports of a range are tried."""


def asked_for(request: CreateRequest) -> dict[str, EndpointSettings]:
    """Return the requested endpoints, by the network name or id given. Raises InvalidArgument."""
    mode, given = request.host_config.network_mode, dict(request.networking_config.endpoints_config)
    if "default" in given:
        given = {"bridge": given.pop("default"), **given}
    if mode in ("", "default"):
        mode = "bridge"
    if mode in ("none", "host") or mode.startswith(CONTAINER):
        _check_mode(request, mode)
        return {}
    if mode not in given and not (mode == "bridge" and given):  # who names networks gets no other
        given = {mode: EndpointSettings(), **given}
    first = {mode: given.pop(mode)} if mode in given else {}
    endpoints = {**first, **given}
    for name, settings in endpoints.items():
        wanted = settings.ipam_config
        if name == "bridge" and wanted is not None and (wanted.ipv4_address or wanted.ipv6_address):
            raise InvalidArgument("user specified IP address is supported on user defined networks only")
        if name == "bridge" and settings.aliases:
            endpoints[name] = replace(settings, aliases=None)
    if request.mac_address and endpoints:
        name = next(iter(endpoints))
        if not endpoints[name].mac_address:
            endpoints[name] = replace(endpoints[name], mac_address=request.mac_address)
    return endpoints


def _check_mode(request: CreateRequest, mode: str) -> None:
    host = request.host_config
    if mode.startswith(CONTAINER):
        if not mode.removeprefix(CONTAINER):
            raise InvalidArgument("Invalid network mode: no container is named")
        if request.hostname:
            raise InvalidArgument("conflicting options: hostname and the network mode")
        if host.port_bindings or host.publish_all_ports:
            raise InvalidArgument("conflicting options: port publishing and the container type network mode")
        if request.exposed_ports:
            raise InvalidArgument("conflicting options: port exposing and the container type network mode")
        if host.dns or host.extra_hosts:
            raise InvalidArgument("conflicting options: dns, hosts and the network mode")
    if host.links:
        raise InvalidArgument("conflicting options: host type networking can't be used with links")


def host_ports(settings: Settings, host: HostConfig) -> list[tuple[HostPort, int]]:
    """Return the ports to publish, each with the size of its range of host ports."""
    pairs: list[tuple[HostPort, int]] = []
    for text, bindings in host.port_bindings.items():
        target, protocol = _port(text)
        for binding in bindings or [PortBinding()]:
            ports = port_range(binding.host_port or "0")
            if binding.host_ip and not is_ip(binding.host_ip):
                raise InvalidArgument(f"invalid IP address {binding.host_ip!r} for port {text}")
            pairs.append((HostPort(protocol, ports.start, target, binding.host_ip), len(ports)))
    if host.publish_all_ports:
        bound = {(port.protocol, port.target) for port, _ in pairs}
        for text in settings.exposed_ports or {}:
            target, protocol = _port(text)
            if (protocol, target) not in bound:
                pairs.append((HostPort(protocol, 0, target), 1))
    return pairs


def _port(text: str) -> tuple[int, Protocol]:
    ports, protocol = container_port(text)
    if len(ports) != 1 or not ports.start:
        raise InvalidArgument(f"invalid port specification: {text!r}: write PORT/PROTOCOL, PORT from 1 on")
    return ports.start, protocol


class Networks:
    """Networks creates and removes sandboxes. `find` looks up a container by name or id."""

    def __init__(self, engine: Engine, attachable: Attachable, find: Find) -> None:
        self._engine, self._attachable, self._find = engine, attachable, find

    async def resolve(self, name: str) -> str:
        """Return the id of a network that standalone containers may join. Raises NotFound, Forbidden."""
        try:
            return self._engine.network.network(name).id
        except NotFound:
            return await self._attachable.find(name)

    async def spelled_out(self, request: CreateRequest) -> CreateRequest:
        """Return the request with each network id prefix replaced by the full name or id."""
        given = request.networking_config.endpoints_config
        mode = request.host_config.network_mode
        meant = {name: await self._whole(name) for name in {mode, *given}}
        endpoints = {meant[name]: settings for name, settings in given.items()}
        return replace(
            request,
            host_config=replace(request.host_config, network_mode=meant[mode]),
            networking_config=replace(request.networking_config, endpoints_config=endpoints),
        )

    async def _whole(self, name: str) -> str:
        local = self._engine.network.networks().values()
        if name == "default" or not _SHORT_ID.match(name) or any(name in (one.name, one.id) for one in local):
            return name
        matching = [each for each in local if each.id.startswith(name)]
        if (
            not matching or len(name) < _SHOWN_ID_LENGTH
        ):  # a cluster network's name, such as `db`, comes first
            try:
                id = await self._attachable.find(name)
            except NotFound:
                pass
            except ShoalError:  # said when the container starts
                return name
            else:
                return id if id.startswith(name) else name
        if len(matching) != 1:
            return name
        return matching[0].id if any(each.id == matching[0].name for each in local) else matching[0].name

    def members(self, network_id: str) -> list[str]:
        """Return the standalone containers that are configured to be in a network."""
        names = {network_id, self._engine.network_name(network_id)}
        return [
            config.id
            for config, _ in self._engine.runtime.list()
            if (record := record_of(config)) is not None and not names.isdisjoint(record.endpoints)
        ]

    async def open(
        self, config: ContainerConfig, record: Record, before: Mapping[str, str] = NOWHERE
    ) -> ContainerConfig:
        """Create the sandbox for a start, and return the config with it. Raises ShoalError if a network is
        unavailable. `before` has earlier IPv4 addresses by network name, which are reused if possible."""
        host, settings = record.host, record.settings
        namespaces = self._namespaces(config, record)
        mode = host.network_mode
        if mode.startswith(CONTAINER):
            return self._share(config, mode.removeprefix(CONTAINER), namespaces)
        own_name = settings.hostname or config.id[:12]
        if mode == "host":
            own_name = settings.hostname or self._engine.machine.hostname
        owner = await self._engine.runtime.user_namespace(config.ids)
        spec = SandboxSpec(
            id=config.id,
            hostname=f"{own_name}.{settings.domainname}" if settings.domainname else own_name,
            mode={"host": Mode.HOST, "none": Mode.NONE}.get(mode, Mode.PRIVATE),
            dns=DNS(tuple(host.dns or ()), tuple(host.dns_search or ()), tuple(host.dns_options or ())),
            extra_hosts=tuple(host.extra_hosts or ()),
            user_namespace=owner.path if owner else None,
            stack=config.labels.get(STACK, "") if config.build_step else "",
            own_routes=may_change_routes(config.cap_add, privileged=config.privileged),
        )
        if settings.network_disabled:
            spec = replace(spec, mode=Mode.NONE)
        variables: tuple[str, ...] = ()
        if mode == "bridge" and host.links:
            sandboxes = self._engine.network.sandboxes()
            entries, variables = links.resolve(host.links, config.name, self._find, sandboxes.get)
            linked = links.ports(host.links, self._find)
            spec = replace(spec, extra_hosts=(*spec.extra_hosts, *entries), linked=linked)
        if spec.mode is Mode.PRIVATE:
            try:
                sandbox = await self._private(spec, config, record, before)
            except AddressUnavailable:
                if not before:
                    raise
                sandbox = await self._private(spec, config, record, NOWHERE)
            self.announce(config.id)
        else:
            sandbox = await self._engine.network.create_sandbox(spec)
        return replace(
            config,
            netns=sandbox.netns,
            resolv_conf=sandbox.resolv_conf,
            hosts=sandbox.hosts,
            hostname=own_name,
            namespaces=namespaces,
            env=(*(text for text in settings.env or () if "=" in text), *variables),
        )

    def announce(self, identifier: str) -> None:
        """Make a container known on the other nodes of its LANs, now that it has its addresses."""
        sandbox = self._engine.network.sandboxes().get(identifier)
        if sandbox is not None and any(map(self._attachable.knows, sandbox.addresses)):
            self._attachable.announce(identifier)

    async def told_of(self, config: ContainerConfig) -> None:
        """Update the hosts files of the containers that are linked to this one on the default bridge."""
        sandboxes, specs = self._engine.network.sandboxes(), self._engine.network.specs()
        sandbox = sandboxes.get(config.id)
        address = next(iter(sandbox.addresses.values()), "").partition("/")[0] if sandbox else ""
        for id in [each.id for each in specs.values() if each.extra_hosts] if address else ():
            if not self._engine.runtime.known(id):
                continue
            other, state = self._engine.runtime.get(id)
            record, spec = record_of(other), specs.get(other.id)
            if record is None or not record.host.links or spec is None or not state.running:
                continue
            entries = links.moved(record.host.links, spec.extra_hosts, config, address)
            try:
                await self._relink(spec, record, entries)
            except (ShoalError, OSError) as error:
                log.warning(
                    "a container finds one that it is linked to at its old address until it starts again",
                    extra={"container": other.id, "linked": config.id, "reason": str(error)},
                )

    async def unlink(self, id: str, after: Record) -> None:
        """Take the names and ports of the links that a running container has lost away from it."""
        if (spec := self._engine.network.specs().get(id)) is None:
            return
        kept = links.host_names(after.host.links or (), self._find)
        kept |= {entry.partition(":")[0] for entry in after.host.extra_hosts or ()}
        entries = tuple(entry for entry in spec.extra_hosts if entry.partition(":")[0] in kept)
        await self._relink(spec, after, entries)

    async def _relink(self, spec: SandboxSpec, record: Record, entries: tuple[str, ...]) -> None:
        """Give a sandbox these hosts entries, and the ports that its container's links open now."""
        if record.host.network_mode != "bridge":
            return
        if (linked := links.ports(record.host.links or (), self._find)) != spec.linked:
            await self._engine.network.tell_links(spec.id, linked)
        if entries != spec.extra_hosts:
            await tell_hosts_running(self._engine, spec.id, entries)

    async def call(self, config: ContainerConfig) -> None:
        """Register a running container's name in this node's DNS for its networks."""
        if config.id in self._engine.network.sandboxes():
            await self._engine.network.rename(config.id, config.name)

    async def rename(self, config: ContainerConfig) -> None:
        """Register a running container's new name in its networks, on all nodes."""
        sandbox, record = self._engine.network.sandboxes().get(config.id), record_of(config)
        if sandbox is None or record is None:
            return
        try:
            await self.call(config)
            for name, settings in record.endpoints.items():
                network_id = await self.resolve(name)
                if network_id in sandbox.addresses and self._attachable.knows(network_id):
                    await self._attachable.attach(config.id, network_id, settings)
            self.announce(config.id)
        except ShoalError as error:
            log.warning(
                "other nodes find a container by its old name until the managers hear of the new one",
                extra={"container": config.id, "reason": str(error)},
            )

    def addresses(self, identifier: str) -> dict[str, str]:
        """Return a running container's IPv4 addresses, by the names of networks."""
        sandbox = self._engine.network.sandboxes().get(identifier)
        own = sandbox.addresses if sandbox else {}
        return {self._engine.network_name(id): address.partition("/")[0] for id, address in own.items()}

    async def _private(
        self, spec: SandboxSpec, config: ContainerConfig, record: Record, before: Mapping[str, str]
    ) -> Sandbox:
        attachments = []
        for name, wanted in record.endpoints.items():
            network_id = await self.resolve(name)
            if self._attachable.knows(network_id):
                wanted = await self._attachable.attach(config.id, network_id, wanted)
            elif wanted.ipam_config is None and (
                address := before.get(self._engine.network_name(network_id))
            ):
                wanted = replace(wanted, ipam_config=EndpointIPAMConfig(ipv4_address=address))
            attachments.append(attachment(network_id, wanted, config.name))
        spec = replace(spec, attachments=tuple(attachments))
        ports = host_ports(record.settings, record.host) if attachments else []
        tried = [0] * len(ports)
        while True:
            chosen = tuple(
                replace(port, published=port.published + step)
                for (port, _), step in zip(ports, tried, strict=True)
            )
            try:
                return await self._engine.network.create_sandbox(replace(spec, host_ports=chosen))
            except PortUnavailable as error:
                if not _next_candidates(ports, tried):
                    taken = "" if isinstance(error, PortUnusable) else "port is already allocated: "
                    raise ShoalError(
                        f"failed to set up container networking: driver failed programming external "
                        f"connectivity on endpoint {config.name}: {taken}{error}"
                    ) from error

    def _share(self, config: ContainerConfig, name: str, namespaces: dict[str, str]) -> ContainerConfig:
        other, state = self._find(name)
        if not state.running:
            raise Conflict(f"cannot join network of a non running container: {other.id}")
        _check_ids(config, other, "network")
        return replace(
            config,
            network_of=other.network_of or other.id,
            netns=other.netns,
            resolv_conf=other.resolv_conf,
            hosts=other.hosts,
            hostname=other.hostname,
            namespaces=namespaces,
            env=config.env,
        )

    def _namespaces(self, config: ContainerConfig, record: Record) -> dict[str, str]:
        host = record.host
        modes: dict[str, str] = {}
        for kind, mode in (("pid", host.pid_mode), ("ipc", host.ipc_mode), ("uts", host.uts_mode)):
            if mode == "host":
                modes[kind] = "host"
            elif mode.startswith(CONTAINER):
                other, state = self._find(mode.removeprefix(CONTAINER))
                if not state.running:
                    raise Conflict(
                        f"cannot join {kind.upper()} namespace of a non running container: {other.id}"
                    )
                _check_ids(config, other, f"{kind.upper()} namespace")
                if kind == "ipc" and record.needs_shareable_ipc:
                    _check_shareable(other, self._engine.runtime.defaults.ipc_mode)
                modes[kind] = str(Path("/proc") / str(state.pid) / "ns" / kind)
        if host.cgroupns_mode:
            modes["cgroup"] = "host" if host.cgroupns_mode == "host" else ""
        return modes

    async def close(self, identifier: str) -> None:
        """Remove a container's sandbox, if it has one."""
        await self._engine.network.remove_sandbox(identifier)
        await self._attachable.detach(identifier)


def _check_shareable(donor: ContainerConfig, default: str) -> None:
    """Refuse to join an IPC namespace that is private. A task's has the node's `default` mode."""
    record = record_of(donor)
    if (record.host.ipc_mode if record else donor.namespaces.get("ipc", default)) in ("private", "none"):
        raise InvalidArgument(
            f"failed to join IPC namespace: container {donor.id}: non-shareable IPC "
            "(hint: use IpcMode:shareable for the donor container)"
        )


def _check_ids(config: ContainerConfig, other: ContainerConfig, what: str) -> None:
    """Root of a user namespace has no rights to what is not of that namespace. Raises Conflict."""
    if config.ids is not None and config.ids != other.ids:
        raise Conflict(
            f"cannot join {what} of a container with another user namespace: {other.id}: "
            "give both --userns host, or none of them"
        )


def _next_candidates(ports: list[tuple[HostPort, int]], tried: list[int]) -> bool:
    """Go on to the next combination of ports; False when there is none, or too many were tried."""
    for index, (_, count) in enumerate(ports):
        if tried[index] + 1 < min(count, MAX_CANDIDATES):
            tried[index] += 1
            return True
        tried[index] = 0
    return False
