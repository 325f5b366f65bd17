"""Serves a TCP port at which a cluster's nodes reach each other, by mutual TLS."""

import asyncio
import logging
import ssl
from collections.abc import Callable

from aiohttp import web

from cluster.cancellation import race
from cluster.errors import ShoalError
from cluster.pki.identity import Peer
from cluster.pki.tls import server_context
from cluster.protocol.membership import Membership
from cluster.seams import SECOND, Clock
from manager.rpc.peers import require_node
from shoal.daemon.membership import MembershipStore
from worker.api.http import errors_middleware

log = logging.getLogger("shoal.daemon.nodes")

_LOOK = 2 * SECOND
"""The node's certificate is checked for a renewal this often."""
_HANDSHAKE_SECONDS = 5.0


class NodePort:
    """This server runs `app` on `port` (0: never) while the node is in a cluster and one of `users` needs
    it."""

    def __init__(
        self,
        port: int,
        store: MembershipStore,
        membership: Callable[[], Membership | None],
        clock: Clock,
        changed: Callable[[], None],
    ) -> None:
        """`changed` is called when the port starts or stops listening."""
        self.port = port
        self.app = web.Application(middlewares=[errors_middleware])
        self.users: list[Callable[[], bool]] = []
        self._store, self._membership, self._clock, self._changed = store, membership, clock, changed
        self._server: asyncio.Server | None = None
        self._hurry = asyncio.Event()
        self._waiting: list[asyncio.Event] = []

    @property
    def listening(self) -> bool:
        """Tell whether other nodes can connect."""
        return self._server is not None

    async def opened(self) -> int:
        """Listen at once if a user needs it; return the port, or 0 if other nodes can't connect."""
        if self.port and not self.listening:
            self._waiting.append(looked := asyncio.Event())
            self._hurry.set()
            await looked.wait()
        return self.port if self.listening else 0

    def peer(self, request: web.Request) -> Peer:
        """Return the node that asks. Raises ShoalError unless it is of this cluster."""
        membership = self._membership()
        return require_node(request, membership.cluster_id if membership else "", None, self._clock.now())

    async def run(self) -> None:
        """Serve until cancelled, always with the node's current certificate."""
        if not self.port:
            await asyncio.Event().wait()
        runner = web.AppRunner(self.app, access_log=None, shutdown_timeout=1.0)
        await runner.setup()
        served, refusal = b"", ""
        try:
            while True:
                waiting, self._waiting = self._waiting, []
                self._hurry.clear()
                certificate = self._certificate() if any(needs() for needs in self.users) else b""
                if certificate != served or (certificate and self._server is None):
                    listened = self.listening
                    self._close()
                    served = certificate
                    if certificate and (error := await self._serve(runner)) != refusal:
                        refusal = error
                        if error:
                            log.warning("other nodes can't reach this one at port %d: %s", self.port, error)
                    if listened != self.listening:
                        self._changed()
                for looked in waiting:
                    looked.set()
                await race(self._clock.sleep(_LOOK), self._hurry.wait())
        finally:
            self._close()
            await runner.cleanup()

    async def _serve(self, runner: web.AppRunner) -> str:
        """Listen; return why that is not possible."""
        try:
            context = server_context(self._store.identity())
            context.verify_mode = ssl.CERT_REQUIRED
            assert runner.server is not None, "the runner is set up"
            self._server = await asyncio.get_running_loop().create_server(
                runner.server, port=self.port, ssl=context, ssl_handshake_timeout=_HANDSHAKE_SECONDS
            )
        except (ShoalError, OSError) as error:
            return str(error)
        return ""

    def _close(self) -> None:
        if self._server is not None:
            self._server.close()
            self._server = None

    def _certificate(self) -> bytes:
        """Return the node's, or nothing while it is in no cluster."""
        membership = self._membership()
        if membership is None or not membership.cluster_id:
            return b""
        try:
            return (self._store.certificates / "node.crt").read_bytes()
        except OSError:  # it is joining, or leaving
            return b""
