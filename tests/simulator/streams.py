"""What a node asks others about volumes and moves: the real code, on simulated connections."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import replace
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any
from urllib.parse import urlencode

import msgspec

from cluster.errors import Conflict, Unavailable
from cluster.volumes.leases import Holder, Leases, Promise
from cluster.volumes.replicated import CopyAssignments
from shoal.daemon.agent.volume_managers import _DIRECT_TIMEOUT_SECONDS, VolumeManagers
from tests.simulator.http import Caller, Request, Socket
from tests.simulator.loop import Process
from tests.simulator.volume_port import SERVICE
from worker.replicated_volumes.copying.pipes import CopyFailed

if TYPE_CHECKING:
    from tests.simulator.node import SimNode

_TAKEN = b"taken"


class Memberships:
    """In place of a node's membership files."""

    def __init__(self, node: "SimNode", process: Process) -> None:
        self._node, self._process = node, process

    def load(self) -> Any:
        node = self._node
        return SimpleNamespace(node_id=node.node_id, cluster_id=node.world.cluster_id, managers=node.managers)

    def identity(self) -> Caller:
        node = self._node
        return Caller(node.world.network, self._process, node.host, node.certificate())


@asynccontextmanager
async def posting(identity: Caller) -> AsyncIterator[Callable[..., Any]]:
    """Stands in for manager.rpc.join.posting."""
    yield identity.post


class SimManagers(VolumeManagers):
    """The real one, but for its connections."""

    async def ask(self, path: str, request: msgspec.Struct, kind: Any, *, patient: bool = True) -> Any:
        answer = await super().ask(path, request, kind, patient=patient)
        machine = self._store.identity().process.machine
        if isinstance(answer, CopyAssignments):
            machine.folders.duties = answer.duties
        for grant in answer.grants if isinstance(answer, Leases) else ():
            if grant.volume in machine.folders.by_name:
                machine.folders.get(grant.volume).grant = grant
        return answer

    def _to(self, node_id: str) -> Caller:
        return replace(self._store.identity(), service=SERVICE, server=node_id)

    async def promise(self, holder: Holder, asked: Promise) -> None:
        if not holder.address:
            raise Unavailable("it has no volume-port open")
        content = msgspec.json.encode(asked)
        if (await self._to(holder.node_id).post(holder.address, "/volumes/promise", content)).status != 200:
            raise Conflict("it makes no promise")

    @asynccontextmanager
    async def _direct(self, node_id: str, address: str, volume: str) -> AsyncIterator[Socket]:
        request = Request("GET", f"/volumes/order?{urlencode({'volume': volume})}", {}, b"")
        try:
            async with asyncio.timeout(_DIRECT_TIMEOUT_SECONDS):
                socket = await self._to(node_id).upgrade(address, request)
        except OSError as error:
            raise Unavailable(f"{address}: {error}") from error
        try:
            yield socket
        finally:
            await socket.close()

    @asynccontextmanager
    async def _connected(self, path: str, query: dict[str, str]) -> AsyncIterator[Socket]:
        membership, reason = self._membership(), "no manager is known"
        request = Request("GET", f"/following/{membership.node_id}/{path}?{urlencode(query)}", {}, b"")
        for manager in membership.managers:
            try:
                socket = await self._store.identity().upgrade(manager.address, request)
            except OSError as error:
                reason = f"{manager.address}: {error}"
                continue
            try:
                yield socket
            finally:
                await socket.close()
            return
        raise Unavailable(f"the other node can't be reached through the managers: {reason}")


async def give(source: Any, stream: Socket) -> None:
    """Stands in for rsync's server: the source has `read`, which takes its time."""
    await stream.send(await source.read())
    await anext(aiter(stream), b"")


async def take(stream: Socket, target: Any, like: object, *, changing: bool) -> None:
    """Stands in for rsync: the target has `write`."""
    try:
        async with asyncio.timeout(60):  # as rsync is told
            content = await anext(stream, b"")
    except TimeoutError:
        content = b""
    if not content:
        raise CopyFailed("the connection to the other node broke off")
    target.write(content)
    await stream.send(_TAKEN)
