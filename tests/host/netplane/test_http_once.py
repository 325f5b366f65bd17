"""A request that has reached a task is not multiplied by a real HAProxy or its clients, and counts once."""

import asyncio
import contextlib
import os
import signal
import socket
import struct
import subprocess
from collections import Counter
from collections.abc import AsyncIterator, Iterator
from itertools import product
from pathlib import Path
from typing import NamedTuple

import pytest
from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.events import DataReceived, RequestReceived, ResponseReceived, StreamReset

from cluster.extensions.http import H2C, HttpRoute
from cluster.protocol.usage import Trial
from netplane.model import Routed
from netplane.relays import http_backends, http_config, http_counts
from netplane.relays.http_unanswered import ANSWER_SECONDS
from tests.support.ingress import DATE, Client, Node, Story, ask, run_alone, until

pytestmark = pytest.mark.host

REPLICAS = tuple(f"127.0.1.{number}" for number in (1, 2, 3))
READ_AT_MOST = 1000


class Request(NamedTuple):
    """The path says how the task ends. The body is announced with `length` bytes, and `sent` of them come."""

    method: str
    path: str
    length: int = 0
    sent: int = 0
    headers: tuple[tuple[str, str], ...] = ()


FINE = Request("GET", "/")


class Replicas:
    """These servers answer the path `/`. For any other they end the connection, as a dying program does."""

    def __init__(self, *, date: str = DATE) -> None:
        self.answer = f"HTTP/1.1 200 OK\r\n{date}Content-Length: 0\r\n\r\n".encode()
        self.received: Counter[str] = Counter()
        self.open = self.reuses = 0
        self.gate: asyncio.Barrier | None = None
        """Answers wait here, so that each request needs a connection of its own."""

    async def start(self) -> "Replicas":
        await asyncio.start_server(self._serve, REPLICAS, 8080, backlog=500)
        return self

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.open += 1
        with contextlib.suppress(asyncio.IncompleteReadError, ConnectionError, asyncio.CancelledError):
            reused = False
            while await self._take(reader, writer, reused=reused):
                reused = True
        self.open -= 1
        writer.close()

    async def _take(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, *, reused: bool
    ) -> bool:
        head = (await reader.readuntil(b"\r\n\r\n")).decode().lower()
        path, length = head.split()[1], (head.partition("content-length: ")[2] or "0").split()[0]
        self.received[path] += 1
        self.reuses += reused
        if "expect:" in head:
            writer.write(b"HTTP/1.1 100 Continue\r\n\r\n")
        if "hints" in path:
            writer.write(b"HTTP/1.1 103 Early Hints\r\nLink: </a.css>; rel=preload\r\n\r\n")
        if path == "/malformed":
            writer.write(b"SSH-2.0\r\n\r\n")
            await reader.read()
        await reader.readexactly(min(int(length), READ_AT_MOST))
        if path in ("/", "/hints"):
            if self.gate is not None:
                await self.gate.wait()
            writer.write(self.answer)
            return True
        if path == "/half":
            writer.write(b"HTTP/1.1 200 OK\r\nA: b")
        elif path == "/reset":
            linger = struct.pack("ii", 1, 0)
            writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, linger)
        elif path == "/hang":
            await reader.read()
        return False


def by_http1(*requests: Request) -> list[str]:
    """Send requests on one connection; return the status of each, or what the client got instead."""
    with socket.create_connection(("127.0.0.1", 80), 30) as connection, connection.makefile("rb") as answers:

        def status(request: Request) -> str:
            headers = (("Host", "web"), ("Content-Length", request.length), *request.headers)
            lines = (f"{request.method} {request.path} HTTP/1.1", *(f"{k}: {v}" for k, v in headers), "", "")
            connection.sendall("\r\n".join(lines).encode() + b"x" * request.sent)
            while first := answers.readline():
                while answers.readline().strip():
                    pass
                if not (found := first.split()[1].decode()).startswith("1"):
                    return found
            return "hung up"

        return [status(each) for each in requests]


class Http2:
    """This is one HTTP/2 connection to the proxy; it never repeats a request."""

    def __init__(self) -> None:
        self.socket, self._state = socket.create_connection(("127.0.0.1", 80), 30), H2Connection()
        self._state.initiate_connection()
        self._outcomes: dict[int, str] = {}
        self.headers: list[tuple[bytes, bytes]] = []
        self.body = b""

    def send(self, request: Request) -> int:
        stream = self._state.get_next_available_stream_id()
        target = {":method": request.method, ":path": request.path, ":scheme": "http", ":authority": "web"}
        headers = [*target.items(), ("content-length", str(request.length)), *request.headers]
        self._state.send_headers(stream, headers, end_stream=not request.length)
        if request.sent:
            self._state.send_data(stream, b"x" * request.sent, end_stream=request.sent == request.length)
        self.socket.sendall(self._state.data_to_send())
        return stream

    def send_body(self, stream: int, length: int, *, end: bool = False) -> None:
        self._state.send_data(stream, b"x" * length, end_stream=end)
        self.socket.sendall(self._state.data_to_send())

    def cancel(self, stream: int) -> None:
        self._state.reset_stream(stream)
        self.socket.sendall(self._state.data_to_send())

    def status(self, stream: int) -> str:
        while stream not in self._outcomes and (data := self.socket.recv(1 << 16)):
            for event in self._state.receive_data(data):
                if isinstance(event, ResponseReceived):
                    self._outcomes[event.stream_id] = dict(event.headers)[b":status"].decode()
                    self.headers = list(event.headers)
                elif isinstance(event, DataReceived):
                    self.body += event.data
                elif isinstance(event, StreamReset):
                    self._outcomes.setdefault(event.stream_id, repr(event.error_code))
        return self._outcomes.get(stream, "hung up")


def by_http2(*requests: Request) -> list[str]:
    client = Http2()
    with client.socket:
        return [client.status(client.send(each)) for each in requests]


def site(tasks: tuple[str, ...] = REPLICAS, *, sleeps: bool = False, **options: object) -> Routed:
    route = HttpRoute(hosts=("web",), port=8080, **options)
    return Routed("web", route, tasks, "web", sleeps=sleeps, on_trial=tasks)


async def on_trial(run_dir: Path, route: Routed) -> Node:
    node = Node(run_dir)
    node.records.trials = {"web": Trial()}
    await node.join(route)
    return node


async def open_requests(node: Node) -> int:
    told = await node.proxy._running.asked(http_counts.COMMAND)
    return sum(int(row["scur"]) for row in http_counts.rows(told))


async def failures(node: Node) -> tuple[int, int]:
    """Wait until the proxy has ended all requests. Return the 5xx of the service, and those of its trial."""

    async def is_idle() -> bool:
        return not await open_requests(node)

    await until(is_idle)
    return (await node.proxy.counts())["web", "5xx"], (await node.proxy.trial_counts())["web"]["failed"]


def fatal_requests() -> Iterator[Request]:
    for path in ("/close", "/reset", "/half"):
        yield from (Request(method, path) for method in ("GET", "HEAD", "DELETE"))
        yield from (Request(method, path, 3, 3) for method in ("POST", "PATCH"))
        yield from (Request(method, path, 90_000, READ_AT_MOST) for method in ("POST", "GET"))
    yield Request("POST", "/close", 3, 3, (("expect", "100-continue"),))


async def each_gets_502_and_reaches_one_task(node: Node, replicas: Replicas, requests: list[Request]) -> None:
    counted, _ = await failures(node)
    for request, client, used in product(requests, (by_http1, by_http2), (False, True)):
        replicas.received.clear()
        before = [FINE._replace(method=request.method)] * len(REPLICAS) * used
        statuses = await asyncio.to_thread(client, *before, request)
        seen = statuses, replicas.received[request.path]
        assert seen == (["200"] * len(before) + ["502"], 1), (request, client.__name__, seen)
        counted += 1
        assert (found := await failures(node)) == (counted, counted), (request, client.__name__, used, found)


async def a_request_that_ends_its_task_gets_502(run_dir: Path) -> None:
    replicas, node = await Replicas().start(), await on_trial(run_dir, site())
    fatal = list(fatal_requests())
    for route, requests in ((site(), fatal), (site(keep_alive=True), fatal), (site(sleeps=True), fatal[:4])):
        await node.route(route)
        await each_gets_502_and_reaches_one_task(node, replicas, requests)
    await node.route(site())
    for method in ("GET", "POST"):
        with socket.create_connection(("127.0.0.1", 80), 30) as connection:  # it stops sending, as `nc` does
            connection.sendall(f"{method} /close HTTP/1.1\r\nHost: web\r\n\r\n".encode())
            connection.shutdown(socket.SHUT_WR)
            assert (await asyncio.to_thread(connection.recv, 12)).endswith(b"502")
    assert replicas.reuses, "some of them came on connections that were kept"


async def early_hints_change_nothing(run_dir: Path) -> None:
    replicas, node = await Replicas().start(), await on_trial(run_dir, site(compress=True))
    assert await asyncio.to_thread(by_http1, Request("GET", "/hints")) == ["200"]
    fatal = [Request("GET", "/hints-and-close"), Request("POST", "/hints-and-close", 3, 3)]
    await each_gets_502_and_reaches_one_task(node, replicas, fatal)


@contextlib.asynccontextmanager
async def paused(pid: int) -> AsyncIterator[None]:
    """Let a process find everything that happens meanwhile at once, as on a busy machine."""
    os.kill(pid, signal.SIGSTOP)
    threads = list(Path(f"/proc/{pid}/task").glob("*/status"))
    await until(lambda: asyncio.sleep(0, all("(stopped)" in each.read_text() for each in threads)))
    yield
    os.kill(pid, signal.SIGCONT)


async def an_upload_that_a_task_refuses_is_not_repeated(run_dir: Path) -> None:
    """The task closes just as more of the body arrives. With a part unread, that resets the connection."""
    listener, node = socket.create_server((REPLICAS[0], 8080)), Node(run_dir)
    await node.join(site(REPLICAS[:1], headers=(("X-Route", "web"),)))

    async def upload(answer: bytes, *, resets: bool) -> tuple[int, str, Http2]:
        """Try again without a status, as curl does. Return how often the task saw it, and the outcome."""
        seen, status = 0, ""
        while seen < 3 and not status.isdigit():
            client = Http2()
            client.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            stream = client.send(Request("POST", "/", 90_000, READ_AT_MOST))
            task, _ = await asyncio.to_thread(listener.accept)
            while not task.recv(1 << 16, socket.MSG_PEEK).endswith(b"x" * READ_AT_MOST):
                await asyncio.sleep(0.01)
            seen += task.recv(4 if resets else 1 << 16).startswith(b"POST")
            await asyncio.sleep(0.05)
            async with paused(node.pid):
                task.sendall(answer)
                task.close()
                for _ in range(3):
                    client.send_body(stream, 15_000)
            status = await asyncio.to_thread(client.status, stream)
            client.socket.close()
        return seen, status, client

    head = b"HTTP/1.1 401 No\r\nSet-Cookie: a\r\nSet-Cookie: b\r\nTransfer-Encoding: chunked\r\n\r\n"
    grpc_error = b"HTTP/1.1 200 OK\r\nGrpc-Status: 16\r\nContent-Length: 0\r\n\r\n"
    begun = head + b"6\r\ndenied\r\n"
    for resets in (True, False):
        seen, status, client = await upload(begun + b"0\r\n\r\n", resets=resets)
        assert (seen, status, client.body) == (1, "401", b"denied"), (resets, seen, status, client.body)
        assert [value for name, value in client.headers if name == b"set-cookie"] == [b"a", b"b"]
        assert (b"x-route", b"web") in client.headers
        assert (await upload(grpc_error, resets=resets))[:2] == (1, "200")
        assert (await upload(b"", resets=resets))[:2] == (1, "502")
        seen, status, client = await upload(begun, resets=resets)
        assert seen == 1
        assert status == "502" or b"content-length" not in dict(client.headers), "a part passes for the whole"


async def a_malformed_head_gets_502_while_the_task_stays(run_dir: Path) -> None:
    replicas, node = await Replicas().start(), await on_trial(run_dir, site())
    requests = [Request("POST", "/malformed", length, 3) for length in (3, 90)]
    await each_gets_502_and_reaches_one_task(node, replicas, requests)


async def a_stream_that_a_task_resets_harms_no_other(run_dir: Path) -> None:
    paths: list[bytes] = []

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        state = H2Connection(H2Configuration(client_side=False))
        state.initiate_connection()
        while data := await reader.read(1 << 16):
            for event in state.receive_data(data):
                if isinstance(event, RequestReceived):
                    paths.append(dict(event.headers)[b":path"])
                    if paths[-1] == b"/reset":
                        state.reset_stream(event.stream_id)
                elif isinstance(event, DataReceived):
                    state.send_headers(event.stream_id, [(":status", "200")], end_stream=True)
            writer.write(state.data_to_send())

    await asyncio.start_server(serve, REPLICAS[0], 8080)
    await Node(run_dir).join(site(REPLICAS[:1], protocol=H2C))
    client = Http2()
    slow = client.send(Request("POST", "/", 3))
    await until(lambda: asyncio.sleep(0, paths))
    assert await asyncio.to_thread(client.status, client.send(Request("POST", "/reset", 3))) == "502"
    client.send_body(slow, 3, end=True)
    assert await asyncio.to_thread(client.status, slow) == "200"
    assert paths == [b"/", b"/reset"]


async def a_slow_task_and_a_client_that_leaves_are_no_502(run_dir: Path) -> None:
    http_config._GLOBAL = http_config._GLOBAL.replace(f"server {ANSWER_SECONDS}s", "server 2s")
    http_backends.ACTION = http_backends.ACTION.replace(f"{ANSWER_SECONDS - 1}s", "1s")
    replicas, node = await Replicas().start(), await on_trial(run_dir, site())
    hanging = (Request("GET", "/hang"), Request("POST", "/hang", 3, 3))
    client, left = Http2(), (*hanging, Request("POST", "/hang", 90_000, READ_AT_MOST))
    streams = [client.send(each) for each in left]
    await until(lambda: asyncio.sleep(0, replicas.received["/hang"] == len(left)))
    for each in streams:
        client.cancel(each)
    await until(lambda: asyncio.sleep(0, not replicas.open))
    assert await failures(node) == (0, 0)
    asking = (asyncio.to_thread(by, FINE, each) for by in (by_http1, by_http2) for each in hanging)
    assert await asyncio.gather(*asking) == [["200", "504"]] * 4
    assert await failures(node) == (4, 4)


async def a_client_that_leaves_before_a_task_connects_is_no_error(run_dir: Path) -> None:
    rule = "table ip t { chain c { type filter hook prerouting priority 0; tcp dport 8080 drop; }; }"
    subprocess.run(["nft", rule], check=True)
    node, client = await on_trial(run_dir, site()), Http2()
    streams = [client.send(each) for each in (FINE, Request("DELETE", "/"), Request("POST", "/", 3, 3))]
    with socket.create_connection(("127.0.0.1", 80)) as upload:
        upload.sendall(b"PUT / HTTP/1.1\r\nHost: web\r\nContent-Length: 9\r\n\r\nhalf")

        async def all_wait() -> bool:
            return await open_requests(node) == len(streams) + 1

        await until(all_wait)
    for each in streams:
        client.cancel(each)
    assert await failures(node) == (0, 0)


async def no_connection_is_idle_when_a_server_would_close_it(run_dir: Path) -> None:
    """A burst leaves many idle connections. Servers close those after 2 s or more; the proxy is first."""
    replicas, node = await Replicas().start(), Node(run_dir)
    await node.join(site(keep_alive=True))
    replicas.gate = asyncio.Barrier(150)
    answers = await asyncio.gather(*(ask("web", method=each) for each in ("GET", "POST") * 75))
    assert set(answers) == {(200, "")}
    for _ in range(90):  # Counting pauses, rather than seconds, allows for a busy machine.
        await node.proxy.responds()
        await asyncio.sleep(0.02)
        if not replicas.open:
            break
    assert replicas.open == 0


async def a_server_without_dates_gets_new_connections(run_dir: Path) -> None:
    """uWSGI closes each connection after the answer, and has no header that says so."""
    replicas, node, client = await Replicas(date="").start(), Node(run_dir), Client()
    await node.join(site())
    for _ in range(2):
        assert {await client.ask("web") for _ in range(30)} == {(200, "")}
        await node.route(site(REPLICAS[:2]))
    assert replicas.reuses == 0


@pytest.mark.parametrize(
    "story",
    [
        a_request_that_ends_its_task_gets_502,
        early_hints_change_nothing,
        an_upload_that_a_task_refuses_is_not_repeated,
        a_malformed_head_gets_502_while_the_task_stays,
        a_stream_that_a_task_resets_harms_no_other,
        a_slow_task_and_a_client_that_leaves_are_no_502,
        a_client_that_leaves_before_a_task_connects_is_no_error,
        no_connection_is_idle_when_a_server_would_close_it,
        a_server_without_dates_gets_new_connections,
    ],
)
def test_once(story: Story, tmp_path: Path) -> None:
    assert "refuses a change" not in run_alone(story, tmp_path)
