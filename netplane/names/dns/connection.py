"""Serves DNS over one TCP connection (RFC 7766). A client may pipeline any number of queries, and
each is answered as soon as its answer is ready."""

import asyncio
import contextlib
import socket
from collections.abc import Awaitable, Callable

IDLE = 10.0
"""A client may be idle for this many seconds while no answer is pending."""
PENDING = 32
"""At most this many queries of a connection are pending; more are read later."""


async def serve(connection: socket.socket, respond: Callable[[bytes], Awaitable[bytes]]) -> None:
    """Answer queries until the client closes the connection or is idle for too long."""
    loop = asyncio.get_running_loop()
    sending = asyncio.Lock()
    places = asyncio.Semaphore(PENDING)

    async def answer(query: bytes) -> None:
        try:
            reply = await respond(query)
            if reply:
                async with sending, asyncio.timeout(IDLE):
                    await loop.sock_sendall(connection, len(reply).to_bytes(2, "big") + reply)
        except OSError:  # the client is gone, or takes nothing: TimeoutError is an OSError
            with contextlib.suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)
        finally:
            places.release()

    async def receive() -> bytes:
        try:
            async with asyncio.timeout(IDLE):
                return await loop.sock_recv(connection, 65537)
        except OSError:
            return b""

    received = b""
    async with asyncio.TaskGroup() as answering:
        while part := await receive():
            received += part
            while len(received) >= 2 and len(received) >= (end := 2 + int.from_bytes(received[:2], "big")):
                query, received = received[2:end], received[end:]
                await places.acquire()
                answering.create_task(answer(query))
        # The answers that are under way are still sent.
