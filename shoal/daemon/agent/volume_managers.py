"""Connects this node's replicated volumes to the managers and to other nodes."""

import asyncio
import logging
from collections.abc import AsyncGenerator, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from typing import TypeVar

import aiohttp
import msgspec
from aiohttp import web
from yarl import URL

from cluster import docker_messages
from cluster.errors import Conflict, Unavailable
from cluster.pki.tls import MANAGER_NAME, client_context
from cluster.protocol.membership import Membership
from cluster.seams import SECOND, Clock
from cluster.volumes import calls
from cluster.volumes.leases import Holder, Promise
from cluster.volumes.replicated import Named
from manager.api.routes import NOT_DONE
from manager.replicated_volumes.transfers import notice_loss
from shoal.daemon.manager.client import Managers
from shoal.daemon.manager.proxy import RemoteError
from shoal.daemon.membership import MembershipStore
from worker.api.caller import ASKS

log = logging.getLogger("shoal.volumes")

T = TypeVar("T")
_LEADER_TIMEOUT = 20 * SECOND
"""A request waits this long for a leader."""
_FOR_USERS = (calls.LOCATE.path, calls.REPLACE.path)
"""The errors of these requests reach users with their own status."""
_REFUSALS = {
    403: "the managers don't want this node to have the data",
    404: "the data is not on that node any more",
    503: "the node that has the data is not connected to the managers at present",
}
"""A refused WebSocket has no message."""
_PAUSE = SECOND // 4
_TIMEOUT = aiohttp.ClientTimeout(total=None, sock_connect=3)
_CLOSE = aiohttp.ClientWSTimeout(ws_close=1.0)
_DIRECT_TIMEOUT_SECONDS = 5.0
_DIRECT_RETRY = 60 * SECOND
"""After a node could not be reached directly, it is reached through the leader for so long."""


class VolumeManagers:
    """This client uses the managers' cluster port. It implements
    `worker.replicated_volumes.managers.Managers`."""

    def __init__(
        self, store: MembershipStore, membership: Callable[[], Membership | None], clock: Clock
    ) -> None:
        self._store = store
        self._membership = membership
        self._managers = Managers(store, membership)
        self._clock = clock
        self._unreached: dict[str, int] = {}

    @property
    def present(self) -> bool:
        """Return whether this node is in a cluster."""
        membership = self._membership()
        return membership is not None and bool(membership.cluster_id)

    async def ask(self, path: str, request: msgspec.Struct, kind: type[T], *, patient: bool = True) -> T:
        """Send POST /following/{this node}PATH, waiting for a new leader. Raises Conflict, Unavailable."""
        if isinstance(request, Named) and path == calls.REMOVE.path:
            request = msgspec.structs.replace(request, user=ASKS.get())
        until = self._clock.monotonic() + (_LEADER_TIMEOUT if patient and self.present else 0)
        while True:
            try:
                return await self._managers.ask("following", path, request, kind)
            except RemoteError as error:
                refusal = Conflict(docker_messages.without_rpc_prefix(str(error)))
                refusal.status = error.status if path in _FOR_USERS else refusal.status
                raise refusal from error
            except Unavailable:
                if self._clock.monotonic() >= until:
                    raise
            await self._clock.sleep(_PAUSE)

    @asynccontextmanager
    async def copy(self, volume: str, source: str, *, address: str = "") -> AsyncGenerator["Frames"]:
        """Connect to a node about a volume: at its address, or else through the leader."""
        async with AsyncExitStack() as stack:
            frames = None
            if address and self._unreached.get(address, 0) <= self._clock.monotonic():
                try:
                    frames = await stack.enter_async_context(self._direct(source, address, volume))
                except Unavailable as error:
                    self._unreached[address] = self._clock.monotonic() + _DIRECT_RETRY
                    log.info("a volume goes through the leader", extra={"node": source, "reason": str(error)})
            if frames is None:
                query = {"volume": volume, "from": source, "orders": "1"}  # a leader of 0.5.0 needs `orders`
                frames = await stack.enter_async_context(self._connected("copy", query))
            yield frames

    async def promise(self, holder: Holder, asked: Promise) -> None:
        """Get the promise of a node with a copy. Raises Unavailable, Conflict."""
        if not holder.address:
            raise Unavailable("it has no volume-port open")
        url, content = f"https://{holder.address}/volumes/promise", msgspec.json.encode(asked)
        try:
            async with (
                self._http() as http,
                http.post(url, data=content, server_hostname=holder.node_id) as said,
            ):
                if said.status != 200:
                    raise Conflict("it makes no promise")
        except aiohttp.ClientError as error:
            raise Unavailable(getattr(error, "strerror", "") or type(error).__name__) from error

    def _http(self) -> aiohttp.ClientSession:
        connector = aiohttp.TCPConnector(ssl=client_context(self._store.identity()))
        return aiohttp.ClientSession(connector=connector, timeout=_TIMEOUT)

    @asynccontextmanager
    async def _direct(self, node_id: str, address: str, volume: str) -> AsyncGenerator["Frames"]:
        """Connect to a node's own port. Raises Unavailable."""
        url = URL(f"https://{address}/volumes/order").with_query(volume=volume)
        async with self._http() as http:
            try:
                async with asyncio.timeout(_DIRECT_TIMEOUT_SECONDS):
                    socket = await http.ws_connect(url, server_hostname=node_id, timeout=_CLOSE)
            except (aiohttp.ClientError, OSError) as error:
                raise Unavailable(f"{address}: {str(error) or 'timeout'}") from error
            try:
                notice_loss(socket.get_extra_info("socket"))
                yield Frames(socket)
            finally:
                await socket.close()

    @asynccontextmanager
    async def give(self, transfer: str) -> AsyncGenerator["Frames"]:
        """Open a stream to the node that waits for a volume."""
        async with self._connected("give", {"transfer": transfer}) as frames:
            yield frames

    @asynccontextmanager
    async def memory(self, task: str) -> AsyncGenerator["Frames"]:
        """Open a stream from the node that has a migrating task's memory."""
        query = {"task": task, "connections": "1"}  # without it, a node of 0.5.0 leaves them out
        async with self._connected("memory", query) as frames:
            yield frames

    @asynccontextmanager
    async def _connected(self, path: str, query: dict[str, str]) -> AsyncGenerator["Frames"]:
        """To the leader: others say that they don't lead."""
        reason, refusal, membership = "no manager takes the connection", "", self._membership()
        if membership is None:
            raise Unavailable("this node is in no cluster")
        async with self._http() as http:
            for manager in membership.managers:
                url = URL(f"https://{manager.address}/following/{membership.node_id}/{path}")
                try:
                    socket = await http.ws_connect(
                        url.with_query(query),
                        server_hostname=MANAGER_NAME,
                        timeout=_CLOSE,
                    )
                except aiohttp.WSServerHandshakeError as error:
                    if path != "give" and NOT_DONE not in (error.headers or {}):
                        refusal = _REFUSALS.get(error.status, error.message)
                    continue  # any manager but the one where a transfer waits refuses to be given it
                except (aiohttp.ClientError, OSError, TimeoutError) as error:
                    reason = f"{manager.address}: {error}"
                    continue
                try:
                    notice_loss(socket.get_extra_info("socket"))
                    yield Frames(socket)
                finally:
                    await socket.close()
                return
        raise Unavailable(refusal or f"the other node can't be reached through the managers: {reason}")


class Frames:
    """This adapter makes a WebSocket a `worker.replicated_volumes.copying.pipes.Stream`."""

    def __init__(self, socket: aiohttp.ClientWebSocketResponse | web.WebSocketResponse) -> None:
        self._socket = socket

    def __aiter__(self) -> "Frames":
        return self

    async def __anext__(self) -> bytes:
        frame = await self._socket.receive()
        if frame.type is not aiohttp.WSMsgType.BINARY:
            raise StopAsyncIteration
        data: bytes = frame.data
        return data

    async def send(self, data: bytes) -> None:
        """Send one frame."""
        try:
            await self._socket.send_bytes(data)
        except (RuntimeError, aiohttp.ClientError) as error:
            raise ConnectionError(f"the connection to the other node is gone: {error}") from error
