"""A manager runs a service's dump command in one of its tasks, as `shoal exec` does, and reads the output."""

from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from contextlib import aclosing, suppress

import aiohttp

from cluster.errors import Unavailable
from cluster.protocol.frames import WINDOW, Frame, FrameParser, Kind
from cluster.protocol.tunnels import TunnelRequest
from shoal.daemon.manager.proxy import ManagerProxy
from shoal.daemon.manager.tunnel import opened_tunnel

_ERROR_BYTES = 200


async def read_dump(
    proxy: ManagerProxy, service: str, command: tuple[str, ...]
) -> AsyncGenerator[bytes, None]:
    """Yield a command's output. Raises ShoalError unless all of it has come and the exit code is 0."""
    request = TunnelRequest("exec", service, wait=True, command=command, dump=True)
    async with opened_tunnel(proxy, request) as (link, _):

        async def send(data: bytes) -> None:
            with suppress(ConnectionError):  # the rest of the output may have arrived already
                await link.send_bytes(data)

        received = (each.data async for each in link if each.type is aiohttp.WSMsgType.BINARY)
        async with aclosing(command_output(received, send)) as pieces:
            async for piece in pieces:
                yield piece


async def command_output(
    received: AsyncIterator[bytes], send: Callable[[bytes], Awaitable[None]]
) -> AsyncGenerator[bytes, None]:
    """Start a tunnel's command without input, and yield its standard output. Raises ShoalError."""
    await send(Frame(Kind.OPEN).encoded() + Frame(Kind.END).encoded())
    parser, errors, consumed = FrameParser(), b"", 0
    async for data in received:
        for kind, _, payload in parser.feed(data):
            if kind == Kind.CLOSE:
                raise Unavailable(payload.decode(errors="replace"))
            if kind == Kind.EXIT:
                if code := int.from_bytes(payload):
                    said = " ".join(errors.decode(errors="replace").split())
                    raise Unavailable(f"its command exited with code {code}" + (f": {said}" if said else ""))
                return
            if kind == Kind.DATA:
                yield payload
            elif kind == Kind.STDERR:
                errors = (errors + payload)[-_ERROR_BYTES:]
            else:
                continue
            consumed += len(payload)
            if consumed >= WINDOW // 4:
                await send(Frame(Kind.CREDIT, 0, consumed.to_bytes(4)).encoded())
                consumed = 0
    raise Unavailable("the connection to its task broke off")
