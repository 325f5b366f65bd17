"""Forwards cluster requests to this node's manager process, over its private unix socket."""

import asyncio
import contextlib
import io
import logging
from collections.abc import AsyncGenerator, Iterator, Mapping
from typing import Any

import aiohttp
import msgspec
from aiohttp import web
from multidict import CIMultiDict

from cluster import docker_messages
from cluster.errors import ERROR_CODE, ErrorCode, ShoalError, Unavailable
from cluster.protocol.codec import error_message
from cluster.protocol.tunnels import Opened, TunnelRequest
from cluster.rbac import CALLER
from cluster.telemetry.tracing import TRACEPARENT
from manager.rpc.once import once
from shoal.daemon.manager.link import ManagerAnswer, ManagerLink
from shoal.daemon.request_traces import CURRENT
from worker.api.caller import ASKS

log = logging.getLogger("shoal.daemon.manager.proxy")

NOT_IN_SWARM = (
    'This node is not a swarm manager. Use "docker swarm init" or "docker swarm join" to connect this '
    "node to swarm and try again."
)
NOT_A_MANAGER = (
    "This node is not a swarm manager. Worker nodes can't be used to view or modify cluster state. Please "
    "run this command on a manager node or promote the current node to a manager."
)
_HOP_BY_HOP = frozenset(
    (
        "connection",
        "content-length",
        "expect",
        "host",
        "keep-alive",
        "te",
        "trailer",
        "transfer-encoding",
        "upgrade",
    )
)


class NoManagerHere(Unavailable):
    """This node runs no manager, so nothing was carried out, and the client may ask another node."""

    error_code = ErrorCode.NO_MANAGER_HERE


class RemoteError(ShoalError):
    """The manager refused a request; the error has the manager's status."""

    def __init__(self, status: int, message: str) -> None:
        super().__init__(message)
        self.status = status


def remote_error(status: int, content: bytes | str, error_code: str | None) -> RemoteError:
    """Return the error for a manager's response. `error_code` is its header's, if it has one."""
    message = error_message(content) or f"the manager answers with status {status}"
    return RemoteError(status, message).coded(docker_messages.error_code(error_code, message))


class ManagerProxy:
    """The proxy is a client of the manager process. `attach` it while one runs, `detach` it otherwise."""

    def __init__(self) -> None:
        self._http: aiohttp.ClientSession | None = None
        self._link: ManagerLink | None = None
        self._attached = asyncio.Event()
        self.refusal = NOT_IN_SWARM

    @property
    def attached(self) -> bool:
        """Return whether this node has a manager."""
        return self._http is not None

    def attach(self, socket: str) -> None:
        """Send requests to the manager process on this unix socket from now on."""
        self._http = once(
            aiohttp.ClientSession(
                connector=aiohttp.UnixConnector(path=socket, limit=0),
                timeout=aiohttp.ClientTimeout(total=None, sock_connect=5),
                auto_decompress=False,
            )
        )
        self._link = ManagerLink(socket)
        self._attached.set()

    async def wait_attached(self) -> None:
        """Wait until this node has a manager."""
        await self._attached.wait()

    async def detach(self, refusal: str = NOT_IN_SWARM) -> None:
        """Forget the manager, and refuse requests with this message from now on."""
        self.refusal = refusal
        self._attached.clear()
        if self._http is not None:
            http, self._http = self._http, None
            await http.close()
        if self._link is not None:
            self._link.close()
            self._link = None

    async def forward(self, request: web.Request, body: bytes | None = None) -> web.StreamResponse:
        """Forward a request, optionally with another body, and stream the answer back."""
        if body is None:
            body = await request.read()  # small; and it can be read once only, which a handler may have done
        with _as_unavailable():
            try:
                answer = await self._send(request, body)
            except (aiohttp.ServerDisconnectedError, OSError):
                if request.method != "GET":
                    raise  # it may have been carried out
                answer = await self._send(request, body)  # a manager that has restarted, most likely
        try:
            return await _passed_on(request, answer)
        finally:
            answer.close()

    async def _send(self, request: web.Request, body: bytes) -> ManagerAnswer:
        if self._link is None:
            raise NoManagerHere(self.refusal)
        headers = _end_to_end(request.headers)
        headers[CALLER] = ASKS.get().header()  # in place of whatever the client says
        if (trace := CURRENT.get()) is not None:
            headers[TRACEPARENT] = str(trace)
        return await self._link.ask(request.method, request.raw_path, headers, body)

    @contextlib.asynccontextmanager
    async def open(self, request: web.Request) -> AsyncGenerator[aiohttp.ClientResponse]:
        """Send a GET to the manager, and return the answer as a stream. Raises RemoteError, Unavailable."""
        http = self._require()
        with _as_unavailable():
            answer = await http.get(
                f"http://manager{request.raw_path}", headers={CALLER: ASKS.get().header()}
            )
        async with answer:
            if answer.status >= 400:
                raise await _refusal(answer)
            yield answer

    @contextlib.asynccontextmanager
    async def websocket(self, path: str) -> AsyncGenerator[aiohttp.ClientWebSocketResponse]:
        """Open a WebSocket to the manager, on behalf of the caller. Raises Unavailable."""
        with _as_unavailable():
            socket = await self._require().ws_connect(
                f"http://manager{path}",
                headers={CALLER: ASKS.get().header()},
                timeout=aiohttp.ClientWSTimeout(ws_close=1.0),
            )
        async with socket:
            yield socket

    @contextlib.asynccontextmanager
    async def tunnel(
        self, wanted: TunnelRequest
    ) -> AsyncGenerator[tuple[aiohttp.ClientWebSocketResponse, Opened]]:
        """Ask the manager for a tunnel to a task. Raises RemoteError, Unavailable."""
        async with self.websocket("/internal/tunnel") as manager:
            await manager.send_bytes(msgspec.json.encode(wanted))
            answer = await manager.receive()
            if answer.type is not aiohttp.WSMsgType.BINARY:
                raise Unavailable("the manager of this node has stopped: try again shortly")
            opened = msgspec.json.decode(answer.data, type=Opened)
            if opened.error:
                raise RemoteError(opened.status, opened.error)
            yield manager, opened

    async def call(self, method: str, path: str, body: Any = None, *, timeout: float = 30) -> Any:
        """Send shoald's own request to the manager, and decode its JSON answer. Raises RemoteError,
        Unavailable."""
        return (await self.ask(method, path, body, timeout=timeout))[0]

    async def ask(
        self,
        method: str,
        path: str,
        body: Any = None,
        *,
        headers: Mapping[str, str] | None = None,
        timeout: float = 30,
    ) -> tuple[Any, Mapping[str, str]]:
        """Send a request like `call`, and return the answer's headers too. `timeout` is in seconds."""
        http = self._require()
        headers = {**(headers or {}), CALLER: ASKS.get().header()}
        if (trace := CURRENT.get()) is not None:
            headers[TRACEPARENT] = str(trace)
        with _as_unavailable():
            async with (
                asyncio.timeout(timeout),
                http.request(method, f"http://manager{path}", json=body, headers=headers) as answer,
            ):
                if answer.status >= 400:
                    raise await _refusal(answer)
                content = await answer.json(content_type=None) if answer.status != 204 else None
        return content, answer.headers

    async def post_bytes(self, path: str, body: bytes, *, timeout: float) -> bytes:
        """Send a POST like `call`, where neither the body nor the answer is JSON."""
        http, headers = self._require(), {CALLER: ASKS.get().header()}
        with _as_unavailable():
            async with (
                asyncio.timeout(timeout),
                http.post(f"http://manager{path}", data=io.BytesIO(body), headers=headers) as answer,
            ):
                if answer.status >= 400:
                    raise await _refusal(answer)
                return await answer.read()

    async def download(self, path: str, body: Any) -> AsyncGenerator[bytes]:
        """Yield the answer to a POST. Raises RemoteError, and Unavailable if the answer is not whole."""
        with _as_unavailable():
            async with self._require().post(f"http://manager{path}", json=body) as answer:
                if answer.status >= 400:
                    raise await _refusal(answer)
                async for piece in answer.content.iter_any():
                    yield piece

    async def text(self, path: str, *, timeout: float) -> bytes:
        """Return the undecoded body of a GET to the manager. `timeout` is in seconds. Raises Unavailable."""
        http = self._require()
        with _as_unavailable():
            async with asyncio.timeout(timeout), http.get(f"http://manager{path}") as answer:
                answer.raise_for_status()
                return await answer.read()

    def _require(self) -> aiohttp.ClientSession:
        if self._http is None:
            raise NoManagerHere(self.refusal)
        return self._http


async def _refusal(answer: aiohttp.ClientResponse) -> RemoteError:
    return remote_error(answer.status, await answer.read(), answer.headers.get(ERROR_CODE))


async def _passed_on(request: web.Request, answer: ManagerAnswer) -> web.StreamResponse:
    headers, content = _end_to_end(answer.headers), answer.content
    if content.is_eof():  # all of it has come: it goes out in one piece, too
        return web.Response(status=answer.status, headers=headers, body=content.read_nowait())
    response = web.StreamResponse(status=answer.status, headers=headers)
    if (length := answer.headers.get("Content-Length")) is not None:
        response.content_length = int(length)
    await response.prepare(request)
    try:
        async for chunk in content.iter_any():
            await response.write(chunk)
    except aiohttp.ClientError as error:
        log.warning("the manager broke off an answer", extra={"path": request.path, "error": str(error)})
        if request.transport is not None:
            request.transport.abort()
        return response
    await response.write_eof()
    return response


def _end_to_end(headers: Mapping[str, str]) -> CIMultiDict[str]:
    return CIMultiDict([item for item in headers.items() if item[0].lower() not in _HOP_BY_HOP])


@contextlib.contextmanager
def _as_unavailable() -> Iterator[None]:
    """Raise Unavailable for a connection that fails or times out: the manager is most likely restarting."""
    try:
        yield
    except (aiohttp.ClientError, OSError) as error:
        why = str(error) or type(error).__name__
        raise Unavailable(f"the manager of this node does not answer ({why}): try again shortly") from error
