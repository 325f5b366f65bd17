"""Managers that pass agents' sessions on to the one that leads, on virtual time."""

import asyncio
import random
from contextlib import suppress
from types import SimpleNamespace
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from cluster.errors import Unavailable
from cluster.objects import ManagerStatus, Node, NodeDescription
from cluster.pki.identity import create_csr, create_root_ca, issue_certificate
from cluster.protocol.messages import Hello, LeaderChanged, ManagerMessage, agent_messages
from cluster.seams import SECOND
from cluster.spec import NodeSpec
from cluster.states import Role
from manager.dispatcher import Dispatcher, PeerIdentity
from manager.dispatcher.relay.passing import Relay
from manager.dispatcher.relay.relays import Relays
from manager.dispatcher.relay.streams import StreamClosed
from manager.rpc.relay import take_sessions
from manager.store import Store
from tests.fakes.agent import MemoryChannel
from tests.fakes.clock import ManualClock, settle
from tests.fakes.proposer import LocalProposer

CLUSTER = "c1"


class MemoryWire:
    """One end of a connection between two managers."""

    def __init__(self) -> None:
        self.arrived: asyncio.Queue[bytes | None] = asyncio.Queue()
        self.other: MemoryWire
        self.sent = 0

    async def send(self, data: bytes) -> None:
        """To the other end."""
        self.sent += 1
        self.other.arrived.put_nowait(data)

    async def receive(self) -> bytes:
        """From the other end."""
        data = await self.arrived.get()
        if data is None:
            self.arrived.put_nowait(None)
            raise StreamClosed("closed")
        return data

    async def close(self) -> None:
        """Both ends are told."""
        for end in (self, self.other):
            end.arrived.put_nowait(None)


class Manager:
    """One of the cluster's."""

    def __init__(self, name: str, managers: "Spread") -> None:
        self.name = name
        self.managers = managers
        self.clock = managers.clock
        self.cluster_id = CLUSTER
        self.store = Store(self.clock, random.Random(name))
        self.relays = Relays(self.clock)
        self.relay = Relay(name, lambda: True, managers.known, self._dial, self.clock)
        address = lambda: (managers.known() or ("", ""))[1]  # noqa: E731
        self.dispatcher = Dispatcher(
            self.store,
            self.clock,
            random.Random(name),
            name,
            address,
            self.relay,
            self.relays,
            confirm=lambda: asyncio.sleep(0),
        )
        self.running: list[asyncio.Task[None]] = [asyncio.create_task(self.relay.run())]
        self.leading: asyncio.Task[None] | None = None
        self.takes_no_relays = False
        """Of a version that takes no sessions from other managers."""
        self.wires: list[MemoryWire] = []

    async def _dial(self, address: str) -> MemoryWire:
        return await self.managers.dial(self.name, address)

    def sessions(self) -> Dispatcher:
        """As the cluster port asks for it."""
        return self.dispatcher

    async def end(self) -> None:
        """The process ends, and the kernel closes its connections."""
        tasks = [*self.running, *([self.leading] if self.leading else [])]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


class _Channel(MemoryChannel):
    """One whose agent may send anything."""

    async def receive_frame(self) -> bytes:
        message: Any = await self.receive()
        return message if isinstance(message, bytes) else agent_messages().encode(message)


class Agent:
    """An agent that says hello again when it is asked to."""

    def __init__(
        self, manager: Manager, node_id: str, *, stays: bool = True, certificate: bytes = b"", lost: str = ""
    ) -> None:
        self.node_id = node_id
        self.channel = _Channel()
        self.stays = stays
        self.lost = lost
        self.messages: list[ManagerMessage] = []
        self.hello()
        certificate = certificate or manager.managers.certificate(node_id)
        who = PeerIdentity(node_id, Role.WORKER, "10.0.0.9", certificate)
        self.serving = asyncio.create_task(manager.dispatcher.serve(who, self.channel))
        manager.running.append(self.serving)

    def hello(self) -> None:
        """Introduce the node."""
        description = NodeDescription(hostname=self.node_id)
        self.channel.to_manager.put_nowait(
            Hello(description=description, stays=self.stays, unreachable=self.lost)
        )

    def listen(self) -> list[ManagerMessage]:
        """What has come since this was last asked."""
        fresh = []
        while not self.channel.to_agent.empty():
            fresh.append(self.channel.to_agent.get_nowait())
            if isinstance(fresh[-1], LeaderChanged):
                self.hello()
        self.messages += fresh
        return fresh


class Spread:
    """Three managers, a, b and c, of which one leads."""

    def __init__(self) -> None:
        self.clock = ManualClock()
        self.leader = ""
        self._ca = create_root_ca(self.clock.now())
        self._csr = create_csr()[1]
        self.all = {name: Manager(name, self) for name in "abc"}
        self.proposer = LocalProposer(*(manager.store for manager in self.all.values()))

    def certificate(self, node_id: str, cluster_id: str = CLUSTER) -> bytes:
        """A node's, in DER."""
        pem = issue_certificate(
            self._ca,
            self._csr,
            node_id=node_id,
            role=Role.WORKER,
            cluster_id=cluster_id,
            now=self.clock.now(),
            lifetime=90 * 24 * 3600 * SECOND,
        )
        return x509.load_pem_x509_certificate(pem).public_bytes(Encoding.DER)

    def known(self) -> tuple[str, str] | None:
        """Who leads, as all managers know it."""
        return (self.leader, f"{self.leader}:2377") if self.leader else None

    async def dial(self, asking: str, address: str) -> MemoryWire:
        """A connection from one manager to another."""
        manager = self.all[address.partition(":")[0]]
        if manager.takes_no_relays:
            raise Unavailable("404")
        mine, theirs = MemoryWire(), MemoryWire()
        mine.other, theirs.other = theirs, mine
        manager.wires.append(theirs)

        async def take() -> None:
            with suppress(Unavailable):
                await manager.relays.expect()
                port: Any = SimpleNamespace(**vars(manager), sessions=manager.sessions)
                await take_sessions(port, asking, theirs)
            await theirs.close()

        manager.running.append(asyncio.create_task(take()))
        return mine

    async def lead(self, name: str) -> None:
        """Let this manager lead."""
        for manager in self.all.values():
            if manager.leading is not None:
                manager.leading.cancel()
                await asyncio.gather(manager.leading, return_exceptions=True)
                manager.leading = None
        self.leader = name
        self.all[name].leading = asyncio.create_task(self.all[name].dispatcher.run())
        await settle()

    async def nodes(self, *ids: str, managers: str = "") -> None:
        """Nodes join, these managers' own among them."""

        def create(tx: Any) -> None:
            for id in ids:
                tx.create(Node(id=id, spec=NodeSpec()))
            for name in managers:
                spec, status = NodeSpec(role=Role.MANAGER), ManagerStatus(address=f"{name}:2377")
                tx.create(Node(id=name, spec=spec, role=Role.MANAGER, manager_status=status))

        await self.all["a"].store.update(create)

    async def pass_time(self, nanoseconds: int) -> None:
        """In steps, as agents would answer."""
        for _ in range(10):
            await self.clock.advance(nanoseconds // 10)
            await settle()
