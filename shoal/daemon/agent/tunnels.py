"""Dials the manager that has a client for a task of this node, when the leader asks over the session."""

import asyncio
import logging
import socket
import struct
from asyncio.trsock import TransportSocket
from collections.abc import Callable
from contextlib import suppress
from functools import partial

import aiohttp
import msgspec

from cluster.cancellation import cancel_and_wait
from cluster.errors import ShoalError
from cluster.pki.tls import MANAGER_NAME, client_context
from cluster.protocol.membership import Membership
from cluster.protocol.messages import TunnelWanted
from cluster.protocol.tunnels import Refusal
from manager.replicated_volumes.transfers import notice_loss
from shoal.daemon.agent.volume_managers import Frames
from shoal.daemon.membership import MembershipStore
from worker.tunnels.serve import TunnelServer

log = logging.getLogger("shoal.tunnels")

_TIMEOUT = aiohttp.ClientTimeout(total=None, sock_connect=5)
_OPENS_WITHIN_SECONDS = 20.0
_REPORT_TIMEOUT = aiohttp.ClientTimeout(total=10)
LOST_AFTER_SECONDS = 10
_UNANSWERED = 2
_TCP_INFO = struct.Struct("2xBB52xI")  # <linux/tcp.h>: retransmits, probes, last_ack_recv in ms


class NodeTunnels:
    """This class owns the node's open tunnels, which do not depend on its session."""

    def __init__(
        self, server: TunnelServer, store: MembershipStore, membership: Callable[[], Membership | None]
    ) -> None:
        self._server, self._store, self._membership = server, store, membership
        self._open: set[asyncio.Task[None]] = set()

    def wanted(self, message: TunnelWanted) -> None:
        """Begin to serve a tunnel."""
        serving = asyncio.create_task(self._serve(message), name=f"tunnel to {message.task_id}")
        self._open.add(serving)
        serving.add_done_callback(self._ended)

    async def close(self) -> None:
        """End all tunnels and their commands."""
        await cancel_and_wait(*self._open)

    def _ended(self, serving: "asyncio.Task[None]") -> None:
        self._open.discard(serving)
        if not serving.cancelled() and (error := serving.exception()) is not None:
            log.error("a tunnel failed", exc_info=error)

    async def _serve(self, wanted: TunnelWanted) -> None:
        if (membership := self._membership()) is None:
            return
        tunnels = f"https://{membership.nearest(wanted.address)}/tunnels"
        url = f"{tunnels}/{wanted.tunnel}/{wanted.task_id}"
        try:
            connector = aiohttp.TCPConnector(ssl=client_context(self._store.identity()))
            async with aiohttp.ClientSession(connector=connector, timeout=_TIMEOUT) as http:
                async with asyncio.timeout(_OPENS_WITHIN_SECONDS):
                    socket = await http.ws_connect(
                        url, server_hostname=MANAGER_NAME, timeout=aiohttp.ClientWSTimeout(ws_close=1.0)
                    )
                async with socket:
                    notice_loss(socket.get_extra_info("socket"))
                    watch = asyncio.create_task(end_when_lost(socket.get_extra_info("socket")))
                    try:
                        report = partial(_report, http, tunnels, wanted)
                        await self._server.serve(wanted, Frames(socket), report)
                    finally:
                        await cancel_and_wait(watch)
        except (aiohttp.ClientError, OSError, ShoalError) as error:
            log.warning("can't open a tunnel", extra={"manager": wanted.address, "error": str(error)})


async def _report(http: aiohttp.ClientSession, tunnels: str, wanted: TunnelWanted, reason: str) -> None:
    """Tell the tunnel's manager of a refusal. If that fails, this node's log has it."""
    reason = reason.encode(errors="replace").decode()  # a file's name need not be UTF-8
    refusal = msgspec.to_builtins(Refusal(wanted.tunnel, wanted.task_id, reason))
    try:
        async with http.post(
            f"{tunnels}/refused", json=refusal, server_hostname=MANAGER_NAME, timeout=_REPORT_TIMEOUT
        ) as response:
            response.raise_for_status()
    except (aiohttp.ClientError, OSError) as error:
        extra = {"task": wanted.task_id, "refusal": reason, "error": str(error)}
        log.warning("can't add a refusal to the audit log", extra=extra)


def is_lost(tcp_info: bytes) -> bool:
    """Return whether a connection's peer has long been silent, although it was asked again and again."""
    retransmits, probes, silent_ms = _TCP_INFO.unpack_from(tcp_info)
    return bool(max(retransmits, probes) >= _UNANSWERED and silent_ms >= LOST_AFTER_SECONDS * 1000)


async def end_when_lost(sock: TransportSocket | None) -> None:
    """Shut down a connection with keepalive once its peer is lost, although a slow reader is waited for.

    TCP_USER_TIMEOUT can't tell the two apart (tcp(7)). A slow reader's kernel still answers every probe.
    """
    with suppress(OSError):  # it has ended otherwise
        while sock is not None:
            if is_lost(sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size)):
                return sock.shutdown(socket.SHUT_RDWR)
            await asyncio.sleep(1)
