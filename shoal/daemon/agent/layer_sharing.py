"""Distributes image layers peer to peer between a cluster's nodes (`worker.images.transfer.peers`).

The managers say who gets a layer from whom, and each node gives one only to those who were sent to it. The
connection is TLS with the certificates of both nodes.
"""

import asyncio
import contextlib
import logging
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager

import aiohttp
from aiohttp import web
from yarl import URL

from cluster.errors import InvalidArgument, NotFound, ShoalError
from cluster.pki.identity import Identity
from cluster.pki.tls import client_context
from cluster.protocol.layers import ClaimAnswer, LayerClaim, LayerEnd, LayerRequest, LayerSource
from cluster.protocol.membership import Membership
from cluster.seams import SECOND, Clock
from shoal.daemon.agent.node_port import NodePort
from shoal.daemon.manager.client import Managers
from shoal.daemon.membership import MembershipStore
from worker.images.distribution.transport import HttpResponse, Response, translated
from worker.images.errors import TransportError
from worker.images.store import ImageStore
from worker.images.transfer.peers import LayerPeer

log = logging.getLogger("shoal.daemon.agent.layer_sharing")

_ASK_SECONDS = 3.0
"""The registry is used when the managers don't answer within this time."""
_TIMEOUT = aiohttp.ClientTimeout(total=None, sock_connect=1, sock_read=30)
_MISSES = 2
"""After this many unreachable peers in a row, none is tried for a while: a firewall is likely."""
_REST = 3600 * SECOND


class Sharing:
    """Sharing downloads layers from peers, and serves them on `port` while the node is in a cluster."""

    def __init__(
        self,
        images: ImageStore,
        store: MembershipStore,
        membership: Callable[[], Membership | None],
        port: NodePort,
        clock: Clock,
    ) -> None:
        self._images = images
        self._store = store
        self._port = port
        self._clock = clock
        self._managers = Managers(store, membership)
        port.app.router.add_get("/layers/{digest}", self._give)
        port.users.append(lambda: True)
        self._telling: set[asyncio.Task[None]] = set()
        self._misses = 0
        self._rests_until = 0

    # --- to others ----------------------------------------------------------------------------------------

    async def _give(self, request: web.Request) -> web.StreamResponse:
        """GET /layers/{digest}?from=BYTES."""
        peer, digest = self._port.peer(request), request.match_info["digest"]
        claim = LayerClaim(digest, peer.node_id)
        if not (await self._managers.ask("layers", "/claim", claim, ClaimAnswer)).sent:
            raise NotFound(f"node {peer.node_id} was not sent here for {digest}")
        if (given := self._images.offered(digest)) is None:
            raise NotFound(f"{digest} is not here")
        with given:
            start = request.query.get("from", "0")
            if not start.isdecimal() or int(start) >= given.size:
                raise InvalidArgument(f"from={start}: expected a number below {given.size}")
            response = web.StreamResponse()
            response.content_length = given.size - int(start)
            await response.prepare(request)
            try:
                async for piece in given.pieces(int(start)):
                    await response.write(piece)
            except (TransportError, OSError) as error:
                log.info(
                    "sending a layer to a peer broke off", extra={"node": peer.node_id, "reason": str(error)}
                )
                if request.transport is not None:
                    request.transport.abort()
            return response

    # --- from others: worker.images.neighbours.Neighbours -------------------------------------------------

    async def find(self, digest: str, failed: Sequence[str]) -> LayerPeer | None:
        """Return the peer to download a layer from, or None for the registry."""
        if not self._port.listening or self._clock.monotonic() < self._rests_until:
            return None
        wanted = LayerRequest(digest, self._port.port, tuple(failed))
        try:
            async with asyncio.timeout(_ASK_SECONDS):
                source = await self._managers.ask("layers", "", wanted, LayerSource)
            return _Node(source, self._store.identity(), self._reached) if source.node_id else None
        except (ShoalError, OSError, TimeoutError) as error:
            log.info("no peer is asked for a layer", extra={"reason": str(error) or type(error).__name__})
            return None

    def _reached(self, well: bool) -> None:
        self._misses = 0 if well else self._misses + 1
        if self._misses == _MISSES:
            self._misses, self._rests_until = 0, self._clock.monotonic() + _REST
            log.warning(
                "layers of images come from the registry alone: other nodes can't be reached at port %d/tcp. "
                "Open it between the nodes, or set image-port to 0",
                self._port.port,
            )

    def end(self, digest: str, *, whole: bool) -> None:
        """Report the end of a download to the managers, in the background."""
        if self._port.listening:
            task = asyncio.create_task(self._tell(LayerEnd(digest, whole)))
            self._telling.add(task)
            task.add_done_callback(self._telling.discard)

    async def _tell(self, said: LayerEnd) -> None:
        with contextlib.suppress(ShoalError, OSError):  # what they don't know costs a request to the registry
            await self._managers.ask("layers", "/end", said, dict[str, object])


class _Node:
    """Another node, asked once."""

    def __init__(self, source: LayerSource, identity: Identity, reached: Callable[[bool], None]) -> None:
        self.name = source.node_id
        self._reached = reached
        self._address = source.address
        self._identity = identity

    @asynccontextmanager
    async def layer(self, digest: str, offset: int) -> AsyncIterator[Response]:
        """Stream a layer from `offset` on. Raises TransportError, also during the stream."""
        url = URL(f"https://{self._address}/layers/{digest}?from={offset}", encoded=True)
        connector = aiohttp.TCPConnector(ssl=client_context(self._identity))
        async with aiohttp.ClientSession(
            connector=connector, timeout=_TIMEOUT, auto_decompress=False
        ) as http:
            try:
                with translated("GET", url):
                    response = await http.get(url, server_hostname=self.name)
            except TransportError:
                self._reached(False)
                raise
            self._reached(True)
            async with response:
                if response.status != 200:
                    raise TransportError(f"node {self.name} does not give {digest}: {response.status}")
                log.debug("a layer comes from another node", extra={"node": self.name, "digest": digest})
                yield HttpResponse(response)
