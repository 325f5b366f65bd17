"""A session is a connection on which a build's client serves its files, secrets and credentials."""

import asyncio
import hashlib
import logging
import socket
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager, suppress
from pathlib import Path
from typing import IO, Any
from urllib.parse import urlsplit
from uuid import uuid4

from aiohttp import web
from grpclib.client import Channel
from grpclib.const import Cardinality, Status
from grpclib.exceptions import GRPCError, StreamTerminatedError
from h2.exceptions import StreamClosedError

from cluster.cancellation import cancel_and_wait
from cluster.errors import InvalidArgument, Unavailable
from worker.build.options import BuildClient
from worker.build.sources.context_cache import CachedContext
from worker.build.workspace import in_thread
from worker.buildkit.connection import Client, TunnelClient
from worker.buildkit.filesend import send
from worker.buildkit.filesync import Receiver, asked
from worker.buildkit.messages import wire
from worker.http.hijack import Hijacked
from worker.images.distribution.auth import RegistryAuth
from worker.images.tar.piped import piped

log = logging.getLogger("shoal.build")

_TIMEOUT_SECONDS = 20.0
"""Seconds for a session that a build names, and that has not come yet."""
_HUB = "registry-1.docker.io"
"""What clients know Docker Hub's credentials by."""
_PIECE = 32 << 10
_RESULT = "buildkit-attachable-exporter-id"
"""The metadata that says which of a build's results comes: a build may have several."""


class Session(BuildClient):
    """A Session calls the gRPC services of one client."""

    def __init__(self, channel: Channel, shared_key: str, methods: Iterable[str]) -> None:
        self._channel = channel
        self.shared_key = shared_key
        """Builds of the same directory share this key, so their files may be cached already."""
        self._methods = {method.lower() for method in methods}

    def _offers(self, method: str) -> bool:
        return method.lower() in self._methods

    async def _ask(self, method: str, message: Any, kind: Any) -> Any:
        """The answer to a message; None when the client has none."""
        if not self._offers(method):
            return None
        try:
            async with self._channel.request(method, Cardinality.UNARY_UNARY, type(message), kind) as stream:
                await stream.send_message(message, end=True)
                return await stream.recv_message()
        except GRPCError as error:
            if error.status in (Status.NOT_FOUND, Status.UNIMPLEMENTED):
                return None
            raise Unavailable(f"the build's client can't answer: {error.message}") from error
        except StreamTerminatedError as error:
            raise Unavailable("the build's client has gone") from error

    async def files(
        self,
        name: str,
        folder: Path,
        before: CachedContext | None,
        *,
        follow: Sequence[str] = (),
        leave_out: Sequence[str] = (),
    ) -> CachedContext:
        """Sync one of the client's directories into the empty `folder`; return `before` if unchanged."""
        metadata = asked(name, followpaths=follow, exclude_patterns=leave_out)
        receiver = Receiver(folder, *((before.path, before.listing) if before is not None else (None,)))
        method = "/moby.filesync.v1.FileSync/DiffCopy"
        try:
            async with self._channel.request(
                method, Cardinality.STREAM_STREAM, wire.Packet, wire.Packet, metadata=metadata
            ) as stream:
                await stream.send_request()
                await receiver.receive(stream)
                await stream.end()
        except GRPCError as error:
            raise InvalidArgument(f"the client can't send {name}: {error.message}") from error
        except (StreamTerminatedError, StreamClosedError) as error:
            if not receiver.finished:
                raise Unavailable("the build's client has gone") from error
        if before is not None and receiver.unchanged:
            return before
        return CachedContext(folder, receiver.listing, uuid4().hex)

    async def upload(self, url: str, path: Path) -> None:
        """Download a file from the client, by the URL that the client gave for it."""
        method, parts = "/moby.upload.v1.Upload/Pull", urlsplit(url)
        metadata = [("urlhost", parts.netloc), ("urlpath", parts.path)]
        try:
            async with self._channel.request(
                method, Cardinality.STREAM_STREAM, wire.Bytes, wire.Bytes, metadata=metadata
            ) as stream:
                await stream.send_request(end=True)
                with path.open("wb") as file:
                    async for piece in stream:
                        await asyncio.to_thread(file.write, piece.data)
        except GRPCError as error:
            raise InvalidArgument(f"the client can't send the context: {error.message}") from error
        except StreamTerminatedError as error:
            raise Unavailable("the build's client has gone") from error

    async def take_folder(self, folder: Path, number: int, epoch: int | None = None) -> None:
        """Send a directory to the client as the result with this number. Raises InvalidArgument."""
        async with self._taking(wire.Packet, number) as stream:
            await send(stream, folder, epoch)

    async def take_file(self, write: Callable[[IO[bytes]], object], number: int) -> None:
        """Send a file, which `write` writes in a thread, to the client as the result with this number."""
        async with self._taking(wire.Bytes, number) as stream:
            with piped(write) as read:
                while data := await in_thread(read, _PIECE):
                    await stream.send_message(wire.Bytes(data=data))

    @asynccontextmanager
    async def _taking(self, kind: Any, number: int) -> AsyncIterator[Any]:
        method, metadata = "/moby.filesync.v1.FileSend/DiffCopy", [(_RESULT, str(number))]
        if not self._offers(method):
            raise InvalidArgument("the build's client takes no files")
        try:
            async with self._channel.request(
                method, Cardinality.STREAM_STREAM, kind, kind, metadata=metadata
            ) as stream:
                await stream.send_request()
                yield stream
                await stream.end()
                await stream.recv_message()
        except GRPCError as error:
            raise InvalidArgument(f"the client can't take the files: {error.message}") from error
        except StreamTerminatedError as error:
            raise Unavailable("the build's client has gone") from error

    async def secret(self, name: str) -> bytes | None:
        """Return a secret's value from the client, or None."""
        answer = await self._ask(
            "/moby.buildkit.secrets.v1.Secrets/GetSecret", wire.WantSecret(id=name), wire.Secret
        )
        return None if answer is None else bytes(answer.data)

    async def credentials(self, domain: str) -> RegistryAuth | None:
        """Return the client's credentials for a registry, or None."""
        host = _HUB if domain == "docker.io" else domain
        answer = await self._ask(
            "/moby.filesync.v1.Auth/Credentials", wire.WantCredentials(host=host), wire.Credentials
        )
        if answer is None or not answer.secret:
            return None
        if not answer.username:
            return RegistryAuth(identity_token=answer.secret)
        return RegistryAuth(username=answer.username, password=answer.secret)

    @asynccontextmanager
    async def agent(self, name: str, path: Path) -> AsyncIterator[bool]:
        """Forward the client's SSH agent to a socket; yield False if it offers none."""
        check = wire.CheckAgent(id=name)
        if await self._ask("/moby.sshforward.v1.SSH/CheckAgent", check, wire.Nothing) is None:
            yield False
            return
        talks: set[asyncio.Task[None]] = set()

        def accepted(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            talk = asyncio.create_task(self._talk(name, reader, writer))
            talks.add(talk)
            talk.add_done_callback(talks.discard)

        server = await asyncio.start_unix_server(accepted, path)
        try:
            yield True
        finally:
            server.close()
            await cancel_and_wait(*talks)

    async def _talk(self, name: str, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Pass one program's words to the agent and back."""
        method, metadata = "/moby.sshforward.v1.SSH/ForwardAgent", [("buildkit.ssh.id", name)]
        try:
            async with self._channel.request(
                method, Cardinality.STREAM_STREAM, wire.Bytes, wire.Bytes, metadata=metadata
            ) as stream:
                await stream.send_request()
                await relay(stream, reader, writer, stream.end)
        except (GRPCError, StreamTerminatedError, ConnectionError) as error:
            log.info("an SSH agent's client ended", extra={"reason": str(error)})
        finally:
            writer.close()


class Sessions:
    """This registry holds the open sessions by id."""

    def __init__(self) -> None:
        self._sessions: dict[str, Session] = {}
        self._waiting: defaultdict[str, asyncio.Event] = defaultdict(asyncio.Event)

    async def serve(self, request: web.Request) -> None:
        """Keep a client's session as long as its connection lasts."""
        headers = request.headers
        name = headers.get("X-Docker-Expose-Session-Uuid", "")
        if not name or headers.get("Upgrade", "").lower() != "h2c":
            raise InvalidArgument("a session needs an id and an upgrade to h2c")
        methods = headers.getall("X-Docker-Expose-Session-Grpc-Method", [])
        key = headers.get("X-Docker-Expose-Session-Sharedkey", "")
        async with Hijacked(request, {}) as connection, Client(connection) as channel:
            await channel.__connect__()
            with self._there(name, Session(channel, key, methods)):
                await connection.closed()

    async def serve_within(self, stream: Any) -> None:
        """Keep a session whose connection is tunnelled in the messages of a Control.Session call."""
        about = stream.metadata
        name = about.get("x-docker-expose-session-uuid", "")
        if not name:
            raise GRPCError(Status.INVALID_ARGUMENT, "a session needs an id")
        methods = about.getall("x-docker-expose-session-grpc-method", [])
        key = about.get("x-docker-expose-session-sharedkey", "")
        ours, theirs = socket.socketpair()
        reader, writer = await asyncio.open_connection(sock=theirs)
        try:
            async with TunnelClient(ours) as channel:
                await channel.__connect__()
                with self._there(name, Session(channel, key, methods)):
                    await relay(stream, reader, writer)
        finally:
            writer.close()

    @contextmanager
    def _there(self, name: str, session: Session) -> Iterator[None]:
        self._sessions[name] = session
        self._waiting[name].set()
        try:
            yield
        finally:
            del self._sessions[name]
            del self._waiting[name]

    async def get(self, name: str) -> Session | None:
        """Return a session, waiting for it to open; None for an empty name. Raises InvalidArgument."""
        if not name:
            return None
        with suppress(TimeoutError):
            async with asyncio.timeout(_TIMEOUT_SECONDS):
                await self._waiting[name].wait()
                return self._sessions[name]
        self._waiting.pop(name, None)
        raise InvalidArgument(f"no active session for {name}")


async def relay(
    stream: Any,
    reader: asyncio.StreamReader,
    writer: asyncio.StreamWriter,
    end: Callable[[], Awaitable[None]] | None = None,
) -> None:
    """Pass a connection's bytes on as a call's messages, and back, until the other side ends the call."""

    async def forth() -> None:
        while data := await reader.read(_PIECE):
            await stream.send_message(wire.Bytes(data=data))
        if end is not None:
            await end()

    sending = asyncio.create_task(forth())
    try:
        async for piece in stream:
            writer.write(piece.data)
            await writer.drain()
    finally:
        await cancel_and_wait(sending)


def folder_name(*parts: str) -> str:
    """Return the cache key of a client's directory."""
    return hashlib.sha256("\0".join(parts).encode()).hexdigest()[:32]
