"""Runs a service's dump or load command in one of the service's tasks, as `shoal exec` does."""

from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from contextlib import aclosing, suppress

import aiohttp

from cluster.databases.scripts import LOAD_POSTGRES, REFUSED
from cluster.errors import Unavailable
from cluster.protocol.frames import MAX_PAYLOAD, WINDOW, Frame, FrameParser, Kind
from cluster.protocol.tunnels import TunnelRequest
from cluster.values.task_output import QuotingError, quoted
from shoal.backup.node import Manager
from shoal.backup.psql_errors import LoadErrors
from shoal.backup.psql_scripts import staged

_ERROR_BYTES = 200


class CommandFailed(QuotingError, Unavailable):
    """A dump or load command has exited with a non-zero code, or could not run."""


class LoginRefused(CommandFailed):
    """A built-in database script has reached the running server, but the server has refused the login."""


async def write_dump(
    proxy: Manager, task: str, command: tuple[str, ...], dump: AsyncIterator[bytes]
) -> list[str]:
    """Run a load command in a task with `dump` as its standard input, and return the warnings for the user.

    Raises ShoalError if the command or any of the dump's SQL statements fails.
    """
    request, errors = TunnelRequest("exec", task, wait=True, command=command, dump=True), LoadErrors()
    # A restore fills empty volumes, where a command of the user's may rely on psql going on after errors.
    edited = staged(dump, stops_at_errors=LOAD_POSTGRES in command)
    try:
        async with aclosing(tunnel_output(proxy, request, edited, errors.feed)) as output:
            async for _ in output:
                pass
    except CommandFailed:
        errors.check()  # the SQL errors say more than the exit code
        raise
    errors.check()
    return errors.notes


async def read_dump(
    proxy: Manager,
    target: str,
    command: tuple[str, ...],
    stdin: AsyncIterator[bytes] | None = None,
    *,
    own: bool = False,
) -> AsyncGenerator[bytes, None]:
    """Run a command in a task, and yield its standard output. `target` identifies a task or its service.

    Set `own` if `command` is a script built into Shoal. Without `own`, the managers accept only the dump or
    load command in the service's labels. Raises ShoalError unless all output has arrived and the exit code
    is 0.
    """
    request = TunnelRequest("exec", target, wait=True, command=command, dump=not own)
    async with aclosing(tunnel_output(proxy, request, stdin)) as pieces:
        async for piece in pieces:
            yield piece


async def tunnel_output(
    proxy: Manager,
    request: TunnelRequest,
    stdin: AsyncIterator[bytes] | None = None,
    on_stderr: Callable[[bytes], None] = lambda _: None,
) -> AsyncGenerator[bytes, None]:
    """Open a tunnel that runs a command or attaches to a one-off task, and yield the standard output.

    Raises ShoalError unless the process exits with 0.
    """
    async with proxy.tunnel(request) as (link, _):

        async def send(data: bytes) -> None:
            with suppress(ConnectionError):  # the rest of the output may have arrived already
                await link.send_bytes(data)

        received = (each.data async for each in link if each.type is aiohttp.WSMsgType.BINARY)
        async with aclosing(command_output(received, send, stdin, on_stderr)) as pieces:
            async for piece in pieces:
                yield piece


class _Input:
    """Sends a command's standard input, but never more bytes than the node has allowed (the *credit*)."""

    def __init__(self, chunks: AsyncIterator[bytes] | None, send: Callable[[bytes], Awaitable[None]]) -> None:
        self._chunks, self._send = chunks, send
        self._rest, self._credit = b"", 0
        self.ended = False

    async def credited(self, size: int) -> None:
        """Add `size` bytes of credit, and send as much input as the credit allows.

        After the last byte, send the end frame.
        """
        self._credit += size
        while not self.ended:
            if self._rest and not self._credit:
                return
            if self._rest:
                piece = self._rest[: min(self._credit, MAX_PAYLOAD)]
                self._rest, self._credit = self._rest[len(piece) :], self._credit - len(piece)
                await self._send(Frame(Kind.DATA, 0, piece).encoded())
            elif self._chunks is not None and (chunk := await anext(self._chunks, None)) is not None:
                self._rest = chunk
            else:
                self.ended = True
                await self._send(Frame(Kind.END).encoded())


async def command_output(
    received: AsyncIterator[bytes],
    send: Callable[[bytes], Awaitable[None]],
    stdin: AsyncIterator[bytes] | None = None,
    on_stderr: Callable[[bytes], None] = lambda _: None,
) -> AsyncGenerator[bytes, None]:
    """Start the command of an open tunnel, send it `stdin`, and yield its standard output.

    `received` and `send` are the tunnel's two directions, which carry encoded frames. Raises ShoalError if
    the command fails, exits before all of `stdin` was sent, or the connection is lost.
    """
    await send(Frame(Kind.OPEN).encoded())
    await (sending := _Input(stdin, send)).credited(WINDOW)
    parser, errors, consumed = FrameParser(), b"", 0
    async for data in received:
        for kind, _, payload in parser.feed(data):
            if kind == Kind.CLOSE:
                raise Unavailable(payload.decode(errors="replace"))
            if kind == Kind.EXIT:
                if code := int.from_bytes(payload):
                    failure = LoginRefused if code == REFUSED else CommandFailed
                    raise failure(f"its command exited with code {code}", quoted("it", errors))
                if not sending.ended:
                    raise Unavailable("the load command exited before it had read the whole dump")
                return
            if kind == Kind.DATA:
                yield payload
            elif kind == Kind.STDERR:
                on_stderr(payload)
                errors = (errors + payload)[-_ERROR_BYTES:]
            else:
                if kind == Kind.CREDIT:
                    await sending.credited(int.from_bytes(payload))
                continue
            consumed += len(payload)
            if consumed >= WINDOW // 4:
                await send(Frame(Kind.CREDIT, 0, consumed.to_bytes(4)).encoded())
                consumed = 0
    raise Unavailable("the connection to the service's task was lost")
