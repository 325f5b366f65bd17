"""Nodes without containers: `python -m bench.session_holder MANAGER TOKEN [CERTIFICATES …]`.

Each joins the cluster, or has its certificate in one of these folders, and keeps a real session. It says of
each task that it runs, and of each that is to stop that it has stopped. Each line on standard input is a
command as JSON, `[operation, arguments]`, and is answered by a line.
"""

import asyncio
import inspect
import json
import random
import sys
import time
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any

import msgspec

from cluster.errors import Unavailable
from cluster.objects import EngineDescription, NodeDescription, TaskStatus
from cluster.objects.formats import NEWEST_FORMAT
from cluster.pki.identity import Identity, create_csr
from cluster.pki.tls import client_context
from cluster.protocol import peer_digests as peer_sums
from cluster.protocol.dataplane import DataplaneChanges, PeerRecord
from cluster.protocol.join import JoinAnswer, JoinRequest
from cluster.protocol.messages import (
    Applied,
    Assignments,
    Hello,
    ManagerAddress,
    ManagerMessage,
    StatusReport,
    TaskStatusUpdate,
    manager_messages,
)
from cluster.seams import SECOND, SystemClock
from cluster.spec import Platform, Resources
from cluster.states import TaskState
from manager import gc_tuning
from manager.certificates import load_identity
from manager.rpc.join import Post, posting
from manager.serving.guard import frugal_tls
from shoal.daemon.swarm.join import join
from worker.agent.find_leader import Channel
from worker.agent.session import Session
from worker.agent.transport import TLSConnector, WebSocketChannel

GROUPS = 512
"""Of peers, as an agent has them among 5,000 nodes."""
AT_ONCE = 5
PAUSE = 0.5
"""Seconds between nodes that join: the managers take so many connections from one address."""
AT_ONCE_HERE = 16
"""Nodes that join at a time by a manager on loopback. They share connections: handshakes take most of it."""


class _Status(msgspec.Struct, frozen=True):
    state: TaskState = TaskState.NEW


class _Task(msgspec.Struct):
    id: str
    desired_state: TaskState = TaskState.NEW
    status: _Status = _Status()


class _Assignments(msgspec.Struct):
    """What these nodes read of an assignment: the rest would cost them more than the managers."""

    t: str
    sequence: int = 0
    tasks: tuple[_Task, ...] = ()
    removed_tasks: tuple[str, ...] = ()


_assignments, _others = msgspec.msgpack.Decoder(_Assignments), manager_messages()


class Work:
    """What all nodes together do and hear."""

    def __init__(self) -> None:
        self.at: dict[str, str] = {}
        """Tasks that run, and where."""
        self.begun: dict[str, str] = {}
        self.twice = 0
        self.messages = 0
        self.bytes = 0
        self.sessions = 0
        self.peers: dict[str, PeerRecord] = {}
        self._sums = peer_sums.PeerDigests(self.peers)

    def learn(self, changes: DataplaneChanges) -> None:
        """All nodes are told of the same peers, so one reads that for all. None is ever removed here."""
        for each in changes.peers:
            self._sums.changed(each.node_id, self.peers.get(each.node_id), each)
            self.peers[each.node_id] = each

    def peer_sums(self) -> bytes:
        """What a node says that had a session before."""
        return self._sums.lacking(bytes(8 * GROUPS))[1]

    def begin(self, task_id: str, node: str) -> None:
        """A node starts a task."""
        self.twice += task_id in self.begun
        self.begun[task_id] = self.at[task_id] = node


class _Channel(WebSocketChannel):
    """Reads only what is needed of an assignment. One of a lost node hears and says nothing."""

    connector: "_Connector"

    async def send(self, message: Any) -> None:
        if not self.connector.lost:
            await super().send(message)

    async def receive(self) -> Any:
        frame = await self._frame()
        if self.connector.lost:
            await asyncio.Event().wait()
        self.connector.work.messages += 1
        self.connector.work.bytes += len(frame)
        found = _assignments.decode(frame)
        if self.connector.reads_peers and isinstance(whole := _others.decode(frame), Assignments):
            self.connector.work.learn(whole.dataplane)
        return found if found.t == "assignments" else _others.decode(frame)


class _Connector(TLSConnector):
    """A node's way to the managers, until it is lost."""

    work: Work
    lost = reads_peers = False

    async def connect(self, address: str) -> WebSocketChannel:
        if self.lost:
            await asyncio.Event().wait()
        channel = await super().connect(address)
        channel.__class__ = _Channel
        assert isinstance(channel, _Channel)
        channel.connector = self
        return channel


class Node:
    """What an agent does, but for its work."""

    def __init__(self, name: str, address: str, work: Work) -> None:
        self._name, self._address, self._work = name, address, work
        self._channel: Channel | None = None
        self._reports = 0
        self._known: dict[str, TaskState] = {}

    def hello(self) -> Hello:
        """Eight CPUs, 32 GB."""
        description = NodeDescription(
            hostname=self._name,
            platform=Platform(architecture="x86_64", os="linux"),
            resources=Resources(nano_cpus=8 * 10**9, memory_bytes=32 << 30),
            engine=EngineDescription(),
        )
        sums = peer_sums.sums({}) if self._channel is None else self._work.peer_sums()
        return Hello(description=description, address=self._address, stays=True, peer_sums=sums)

    async def opened(self, channel: Channel) -> None:
        """Tasks run on."""
        self._channel = channel
        self._work.sessions += 1

    async def received(self, message: ManagerMessage | _Assignments) -> None:
        """Answer at once."""
        if not isinstance(message, _Assignments) or self._channel is None:
            return
        await self._channel.send(Applied(sequence=message.sequence))
        updates = []
        for task in message.tasks:
            state = self._follow(task)
            if task.status.state < state:
                updates.append(TaskStatusUpdate(task.id, TaskStatus(state=state, timestamp=time.time_ns())))
        for task_id in message.removed_tasks:
            self._known.pop(task_id, None)
            self._work.at.pop(task_id, None)
        if updates:
            self._reports += 1
            await self._channel.send(StatusReport(number=self._reports, updates=tuple(updates)))

    def _follow(self, task: _Task) -> TaskState:
        """Do with a task what is wanted; its state then."""
        known = self._known.get(task.id, task.status.state)
        if known.terminal:
            return known
        if task.desired_state.stops:
            self._work.at.pop(task.id, None)
            known = TaskState.SHUTDOWN
        elif task.desired_state >= TaskState.RUNNING and known < TaskState.RUNNING:
            self._work.begin(task.id, self._name)
            known = TaskState.RUNNING
        elif known < TaskState.READY:
            known = TaskState.READY
        self._known[task.id] = known
        return known

    def managers_changed(self, managers: Sequence[ManagerAddress]) -> None:
        """They stay."""

    def peers(self) -> int:
        """All."""
        return len(self._work.peers)

    def other_places(self, ports: Iterable[str]) -> Sequence[str]:
        """None."""
        return ()


class Holder:
    """All nodes of this process."""

    def __init__(self, manager: str, token: str) -> None:
        self._manager, self._token = manager, token
        self._clock = SystemClock()
        self._work = Work()
        self._connectors: dict[str, _Connector] = {}
        self._sessions: list[Session] = []
        self._running: list[asyncio.Task[None]] = []

    async def join(self, count: int) -> dict[str, int]:
        """Let so many nodes join; returns when all have a session."""
        if self._manager.startswith("127."):
            await self._join_here(count)
        else:
            for first in range(0, count, AT_ONCE):
                await asyncio.gather(*map(self._join, range(first, min(first + AT_ONCE, count))))
                await asyncio.sleep(PAUSE)
        while not all(session.connected for session in self._sessions):
            await asyncio.sleep(0.1)
        return self.state()

    async def _join_here(self, count: int) -> None:
        first = await join([self._manager], self._token, clock=self._clock, address=_address(0))
        self.keep(first.identity, "n0", _address(0), first.answer.managers)
        numbers = iter(range(1, count))

        async def join_some(post: Post) -> None:
            for number in numbers:
                key, csr = create_csr()
                wanted = JoinRequest(
                    token=self._token, csr=csr.decode(), address=_address(number), format=NEWEST_FORMAT
                )
                answered = await post(self._manager, "/join", msgspec.json.encode(wanted))
                while answered.status != 200:
                    await asyncio.sleep(1)
                    answered = await post(self._manager, "/join", msgspec.json.encode(wanted))
                answer = msgspec.json.decode(answered.text, type=JoinAnswer)
                identity = Identity(answer.certificate.encode(), key, answer.root_ca.encode())
                self.keep(identity, f"n{number}", _address(number), answer.managers)
                await self._sessions[-1].connected_within(60 * SECOND)  # as `swarm join` does

        async with posting(first.identity) as post:
            await asyncio.gather(*(join_some(post) for _ in range(AT_ONCE_HERE)))

    async def _join(self, number: int) -> None:
        address = _address(number)
        while True:
            try:
                joined = await join([self._manager], self._token, clock=self._clock, address=address)
                break
            except Unavailable:  # too many at once
                await asyncio.sleep(1)
        self.keep(joined.identity, f"n{number}", address, joined.answer.managers)

    def keep(
        self, identity: Identity, name: str, address: str, managers: Sequence[ManagerAddress] = ()
    ) -> None:
        """Keep a session of a node that has joined."""
        context = client_context(identity)
        context.check_hostname = False
        cluster_id = identity.peer.cluster_id
        connector = _Connector(lambda: context, lambda: cluster_id)
        connector.work, connector.reads_peers = self._work, not self._sessions
        known = managers or (ManagerAddress("", self._manager),)
        node = Node(name, address, self._work)
        session = Session(connector, node, known, self._clock, random.Random(name))
        self._connectors[name] = connector
        self._sessions.append(session)
        self._running.append(asyncio.create_task(session.run()))

    def state(self) -> dict[str, int]:
        """What there is, and what was done so far."""
        work = self._work
        return {
            "connected": sum(session.connected for session in self._sessions),
            "sessions": work.sessions,
            "running": len(work.at),
            "begun": len(work.begun),
            "twice": work.twice,
            "messages": work.messages,
            "bytes": work.bytes,
        }

    def lose(self, count: int) -> dict[str, int]:
        """The newest nodes that are left lose their power: they say nothing more, and close nothing."""
        names = [name for name, connector in self._connectors.items() if not connector.lost][-count:]
        for name in names:
            self._connectors[name].lost = True
        gone = [task_id for task_id, name in self._work.at.items() if self._connectors[name].lost]
        for task_id in gone:
            del self._work.at[task_id]
        return {"nodes": len(names), "tasks": len(gone)}

    async def obey(self) -> None:
        """Carry out commands until there are no more."""
        reader = asyncio.StreamReader()
        await asyncio.get_running_loop().connect_read_pipe(
            lambda: asyncio.StreamReaderProtocol(reader), sys.stdin
        )
        while line := await reader.readline():
            operation, arguments = json.loads(line)
            answer = getattr(self, operation)(**arguments)
            print(json.dumps(await answer if inspect.isawaitable(answer) else answer), flush=True)


def _address(number: int) -> str:
    return f"10.{77 + (number >> 16)}.{number >> 8 & 255}.{number & 255}"


async def main(manager: str, token: str, *certificates: str) -> None:
    """Do as one is told."""
    frugal_tls()
    gc_tuning.keep_collections_short()
    holder = Holder(manager, token)
    for number, folder in enumerate(certificates, 1):
        holder.keep(load_identity(Path(folder)), f"m{number}", f"127.0.77.{number}")
    await holder.obey()


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
