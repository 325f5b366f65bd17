"""Attaches this node's standalone containers to the cluster's attachable networks."""

import asyncio
import contextlib
import logging
from collections.abc import AsyncGenerator, Callable
from typing import TypeVar

import msgspec
from msgspec.structs import replace

from cluster.cancellation import race
from cluster.errors import NotFound, ShoalError
from cluster.protocol.attachments import (
    Attached,
    AttachRequest,
    DetachRequest,
    FindRequest,
    Held,
    KeepRequest,
    Kept,
)
from cluster.protocol.membership import Membership
from cluster.seams import SECOND, Clock
from cluster.values.container_ids import SHORT_ID_LENGTH
from netplane.errors import NetworkNotFound
from shoal.daemon.manager.client import Managers
from shoal.daemon.manager.proxy import RemoteError
from shoal.daemon.membership import MembershipStore
from worker.containers.record import record_of
from worker.endpoints import EndpointIPAMConfig, EndpointSettings, disconnect_running
from worker.engine import Engine
from worker.model.container import ContainerConfig

log = logging.getLogger("shoal.daemon.agent.attachments")

T = TypeVar("T")
_TELL = 60 * SECOND
"""The node reports its attachments this often, which makes up for a lost message."""
_SOON = SECOND
Place = tuple[str, str]
"""An attachment is identified by a container's id and a network's id."""


class Attachments:
    """This client asks the managers for attachments. `membership` returns the node's current one."""

    def __init__(
        self,
        engine: Engine,
        store: MembershipStore,
        membership: Callable[[], Membership | None],
        clock: Clock,
    ) -> None:
        self._engine = engine
        self._managers = Managers(store, membership)
        self._membership = membership
        self._clock = clock
        self._known: set[str] = set()
        self._asked = self._used()  # those that an earlier daemon asked for
        self._busy: dict[str, asyncio.Future[None]] = {}  # by container, while a request of it is under way
        self._asking = 0  # requests for places under way
        self._news = asyncio.Event()
        self._keeping = asyncio.Lock()
        """This lock is held during a report, so that the report can't release an attachment that is just
        being made."""

    def knows(self, network_id: str) -> bool:
        """Return whether a network is known to be attachable."""
        return network_id in self._known

    async def find(self, name: str) -> str:
        """Return a network's id, by name or id. Raises NotFound, or Forbidden if it isn't attachable."""
        if self._membership() is None:
            raise NetworkNotFound(name)
        try:
            attached = await self._ask("/find", FindRequest(name), Attached)
        except RemoteError as error:
            if error.status == 404:
                raise NetworkNotFound(name) from error
            raise
        self._known.add(attached.network_id)
        return attached.network_id

    async def attach(
        self, container_id: str, network_id: str, settings: EndpointSettings
    ) -> EndpointSettings:
        """Request an attachment, and return the settings with the address that the managers allocated."""
        wanted = settings.ipam_config or EndpointIPAMConfig()
        config = self._engine.runtime.get(container_id)[0]
        request = AttachRequest(
            network_id,
            container_id,
            name=config.name,
            aliases=_further_names(config, settings),
            address=wanted.ipv4_address,
        )
        async with self._alone(container_id):
            async with self._keeping:
                self._asking += 1
            try:
                given = await self._ask("", request, Attached)
                self._asked.add((container_id, network_id))
            finally:
                self._asking -= 1
        if given.network is not None:
            await self._engine.network.take_part(given.network)
            return settings
        return replace(settings, ipam_config=replace(wanted, ipv4_address=given.address))

    def announce(self, container_id: str) -> None:
        """Have `run` report now if this node gave the container an address in a cluster network."""
        if any(self._engine.network.gives_addresses(each) for _, each in self._used_by(container_id)):
            self._news.set()

    async def detach(self, container_id: str, network_id: str = "") -> None:
        """Release a container's attachments, or the one to that network. A missing attachment is no error,
        and managers that don't answer are told later."""
        gone = {
            place
            for place in self._asked | self._used_by(container_id)
            if place[0] == container_id and network_id in ("", place[1])
        }
        if not gone or self._membership() is None:
            return
        self._asked -= gone
        try:
            async with self._alone(container_id):
                await self._ask("/detach", DetachRequest(container_id, network_id), dict[str, object])
        except ShoalError as error:
            log.warning("a network attachment is released later", extra={"reason": str(error)})

    async def run(self) -> None:
        """Report the attachments in use to the managers periodically, until cancelled.

        The first report comes soon: after a power loss, the managers still have the names of dead containers.
        """
        pause = _SOON
        while True:
            await race(self._clock.sleep(pause), self._news.wait())
            pause = min(2 * pause, _TELL)
            self._news.clear()
            while self._asking:
                await self._clock.sleep(_SOON)
            async with self._keeping:
                if self._membership() is None:
                    continue
                try:
                    kept = await self._ask("/keep", KeepRequest(self._places(), self._held()), Kept)
                except ShoalError as error:
                    log.info("the managers don't answer", extra={"reason": str(error)})
                    continue
                pause = _TELL
                for container_id, network_id in kept.lost:
                    await self._leave(container_id, network_id)

    async def _leave(self, container_id: str, network_id: str) -> None:
        """Two with one address disturb each other: the one that the managers don't know goes."""
        log.error(
            "a container is taken out of a network: its address was given to another. Start it again",
            extra={"container": container_id, "network": network_id},
        )
        self._asked.discard((container_id, network_id))
        try:
            await disconnect_running(self._engine, container_id, network_id)
        except ShoalError as error:  # it ended meanwhile
            log.info("it was not there any more", extra={"reason": str(error)})

    def _held(self) -> tuple[Held, ...]:
        """The places of running containers, with their addresses."""
        sandboxes = self._engine.network.sandboxes()
        held = []
        for container_id, network_id in sorted(self._used()):
            config = self._engine.runtime.get(container_id)[0]
            record = record_of(config)
            endpoints = record.endpoints if record is not None else {}
            settings = endpoints.get(network_id) or endpoints.get(self._engine.network_name(network_id))
            aliases = _further_names(config, settings or EndpointSettings())
            address = sandboxes[container_id].addresses[network_id]
            held.append(Held(container_id, network_id, address, config.name, aliases))
        return tuple(held)

    @contextlib.asynccontextmanager
    async def _alone(self, container_id: str) -> AsyncGenerator[None]:
        """One request of a container after the other; those of others don't wait for it."""
        while container_id in self._busy:
            await asyncio.wait((self._busy[container_id],))
        done = self._busy[container_id] = asyncio.get_running_loop().create_future()
        try:
            yield
        finally:
            del self._busy[container_id]
            done.set_result(None)

    def _places(self) -> tuple[Place, ...]:
        there = {config.id for config, _ in self._engine.runtime.list()}
        self._asked = {place for place in self._asked if place[0] in there}
        return tuple(sorted(self._asked | self._used()))

    def _used(self) -> set[Place]:
        """The places that running containers have in cluster networks."""
        return {place for id in self._engine.network.sandboxes() for place in self._used_by(id)}

    def _used_by(self, id: str) -> set[Place]:
        """Those of one container."""
        sandbox = self._engine.network.sandboxes().get(id)
        try:
            of_user = sandbox is not None and bool(self._engine.runtime.get(id)[0].record)
        except NotFound:  # it is being taken down, or a task's that is being made
            return set()
        if sandbox is None or not of_user:
            return set()
        return {(id, each) for each in sandbox.addresses.keys() - self._engine.network.networks().keys()}

    async def _ask(self, path: str, request: msgspec.Struct, kind: type[T]) -> T:
        return await self._managers.ask("attachments", path, request, kind)


def _further_names(config: ContainerConfig, endpoint: EndpointSettings) -> tuple[str, ...]:
    """A container's aliases and its host name, with and without its domain. Nodes know its short id."""
    names = list(endpoint.aliases or ())
    if (record := record_of(config)) is not None:
        host, domain = record.settings.hostname, record.settings.domainname
        if host and host != config.id[:SHORT_ID_LENGTH]:
            names.append(host)
        if host and domain:
            names.append(f"{host}.{domain}")
    return tuple(dict.fromkeys(names))
