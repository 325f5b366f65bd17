"""Serves this node's cluster images to other nodes, and fetches theirs, by mutual TLS.

The managers say where an image is, and confirm to the serving node that the asking one may have it.
"""

import logging
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager

import aiohttp
import msgspec
from aiohttp import web
from yarl import URL

from cluster.errors import ShoalError, Unavailable
from cluster.pki.tls import client_context
from cluster.protocol.images import Contents, ImageRequest, Source, Sources
from cluster.seams import SECOND, Clock
from shoal.daemon.agent.node_port import NodePort
from shoal.daemon.manager.client import Managers
from shoal.daemon.membership import MembershipStore
from worker.images.background import SharedWork
from worker.images.cluster_copies import ClusterCopies
from worker.images.holders import Holders

log = logging.getLogger("shoal.daemon.images")

_TIMEOUT = aiohttp.ClientTimeout(total=None, connect=3, sock_read=20)
_GRANT = 10 * SECOND
"""The managers' confirmation of a claim holds this long, so that not every layer needs one."""
_MAX_CONTENTS = 16 << 20


class ImageLost(Unavailable):
    """No node that is ready has the image."""


class Exchange:
    """The exchange is both ends of an image's way from node to node."""

    def __init__(
        self, copies: ClusterCopies, managers: Managers, store: MembershipStore, port: NodePort, clock: Clock
    ) -> None:
        self._copies = copies
        self._managers = managers
        self._store = store
        self._port = port
        self._clock = clock
        self._granted: dict[ImageRequest, int] = {}
        self._fetches = SharedWork()
        port.app.router.add_get("/images/contents", self._contents)
        port.app.router.add_get("/images/layer", self._layer)

    async def fetch(self, reference: str) -> None:
        """Get an image from the nodes that have it. Raises ImageLost, another ShoalError, or OSError."""
        await self._fetches.do(reference, lambda _: self._fetch(reference))

    async def _fetch(self, reference: str) -> None:
        sources = await self._managers.ask("images", "/sources", ImageRequest(reference), Sources)
        connector = aiohttp.TCPConnector(ssl=client_context(self._store.identity()))
        async with aiohttp.ClientSession(
            connector=connector, timeout=_TIMEOUT, auto_decompress=False
        ) as http:
            holders = {
                f"{each.name} at {each.address}": _Node(http, each, reference) for each in sources.nodes
            }
            try:
                await self._copies.receive(reference, sources.stack, Holders(holders))
            except Unavailable as error:
                if sources.lost:
                    raise ImageLost("it is on no node that is ready") from error
                raise
        log.info("fetched a cluster image", extra={"image": reference})

    async def _claimed(self, request: web.Request) -> str:
        """Return the reference that is asked for. Raises ShoalError unless the peer may have the image."""
        claim = ImageRequest(request.query.get("reference", ""), self._port.peer(request).node_id)
        now = self._clock.monotonic()
        self._granted = {each: until for each, until in self._granted.items() if until > now}
        if claim not in self._granted:
            await self._managers.ask("images", "/claim", claim, dict[str, object])
            self._granted[claim] = now + _GRANT
        return claim.reference

    async def _contents(self, request: web.Request) -> web.Response:
        contents = await self._copies.contents(await self._claimed(request))
        return web.Response(body=msgspec.msgpack.encode(contents))

    async def _layer(self, request: web.Request) -> web.StreamResponse:
        reference, response = await self._claimed(request), web.StreamResponse()

        async def write(piece: bytes) -> None:
            await response.prepare(request)
            await response.write(piece)

        try:
            await self._copies.send(reference, request.query.get("layer", ""), write)
        except (ShoalError, OSError) as error:
            if not response.prepared:
                raise
            log.info("sending a layer broke off", extra={"image": reference, "reason": str(error)})
            if request.transport is not None:
                request.transport.abort()
        return response


class _Node:
    """Another node, as the holder of one image."""

    def __init__(self, http: aiohttp.ClientSession, source: Source, reference: str) -> None:
        self._http, self._source, self._reference = http, source, reference

    async def contents(self) -> Contents:
        """Return what the image's manifest is made of."""
        content = bytearray()
        async for chunk in self._get("contents"):
            content += chunk
            if len(content) > _MAX_CONTENTS:
                raise Unavailable("its manifest is too large")
        with _as_unavailable():
            return msgspec.msgpack.decode(content, type=Contents)

    def layer(self, diff_id: str) -> AsyncIterator[bytes]:
        """Yield a layer, compressed."""
        return self._get("layer", layer=diff_id)

    async def _get(self, what: str, **query: str) -> AsyncIterator[bytes]:
        url = URL(f"https://{self._source.address}/images/{what}").with_query(
            reference=self._reference, **query
        )
        with _as_unavailable():
            async with self._http.get(
                url, server_hostname=self._source.node_id, allow_redirects=False
            ) as answer:
                if answer.status != 200:
                    said = msgspec.json.decode(await answer.content.read(4096), type=dict[str, str])
                    raise Unavailable(said.get("message", f"status {answer.status}"))
                async for chunk in answer.content.iter_any():
                    yield chunk


@contextmanager
def _as_unavailable() -> Iterator[None]:
    """Turn the errors of a connection and of its content into one after which the next holder is asked."""
    try:
        yield
    except aiohttp.ClientConnectorError as error:
        raise Unavailable(f"no connection: {error.strerror or error}") from error
    except TimeoutError as error:
        raise Unavailable("no answer") from error
    except (aiohttp.ClientError, OSError, msgspec.DecodeError) as error:
        raise Unavailable(str(error) or type(error).__name__) from error
