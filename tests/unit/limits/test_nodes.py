"""The limits of what nodes send each other and keep: images, volumes, probes and builds' files."""

import asyncio
import io
import socket
import ssl
from collections.abc import AsyncIterator
from hashlib import sha256
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import aiohttp
import msgspec
import pytest
from aiohttp import web
from aiohttp.test_utils import TestClient, TestServer

from cluster.api.builds import FILE_HEADER, Entry, Order
from cluster.cancellation import cancel_and_wait
from cluster.errors import InvalidArgument, Unavailable
from cluster.objects import ClusterImage, NodeStatus
from cluster.protocol.images import ImageRequest, Sources
from cluster.protocol.messages import DiagnosisRequest
from cluster.seams import SECOND, SystemClock
from cluster.states import NodeState
from cluster.volumes.replicated import options
from manager.api.access import ACCESS
from manager.api.app import errors
from manager.rpc import images
from shoal.daemon.agent import node_port
from shoal.daemon.api import builds
from shoal.daemon.images import exchange
from tests.fakes.clock import ManualClock, settle
from tests.fakes.dispatching import Cluster, running
from tests.suite.limits import ROOT
from tests.unit.api.manager import Api
from tests.unit.containers.tls import tls_context
from tests.unit.limits.loop_time import LoopTime, until
from worker.build.sources import context, stack_files
from worker.build.syntax import dockerfile
from worker.replicated_volumes.copying.link import Link, LinkBroken


async def test_a_handshake_on_a_port_for_nodes(
    time: LoopTime, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(node_port, "server_context", lambda _: tls_context(tmp_path))
    port = node_port.NodePort(0, Mock(), Mock(), ManualClock(), Mock())
    assert await port._serve(Mock(server=asyncio.Protocol)) == ""
    (listener,) = (each for each in port._server.sockets if each.family == socket.AF_INET)
    reader, writer = await asyncio.open_connection("127.0.0.1", listener.getsockname()[1])
    await time.timer(5)
    await time.ends_after(5, lambda: reader.at_eof() or reader.exception())
    writer.close()
    port._close()


@pytest.mark.parametrize(("connects", "seconds"), [(False, 3), (True, 20)])
async def test_a_silent_holder_of_an_image(
    time: LoopTime, tmp_path: Path, connects: bool, seconds: int
) -> None:
    accepted: list[asyncio.StreamWriter] = []
    holder = await asyncio.start_server(
        lambda _, writer: accepted.append(writer),
        "127.0.0.1",
        0,
        ssl=tls_context(tmp_path) if connects else None,
    )
    source = Mock(address=f"127.0.0.1:{holder.sockets[0].getsockname()[1]}", node_id="n1")
    context = ssl.create_default_context(cafile=tmp_path / "server.pem" if connects else None)
    context.check_hostname = False
    connector = aiohttp.TCPConnector(ssl=context)
    async with holder, aiohttp.ClientSession(connector=connector, timeout=exchange._TIMEOUT) as http:
        asking = asyncio.create_task(exchange._Node(http, source, "a").contents())
        await until(lambda: accepted)
        await time.timer(seconds)
        await time.ends_after(seconds, asking.done)
        accepted[0].transport.abort()
    with pytest.raises(Unavailable, match="no answer"):
        await asking


@pytest.mark.parametrize(("count", "asked"), [(6, 6), (7, 6)])
async def test_the_holders_that_are_asked(
    api: Api, monkeypatch: pytest.MonkeyPatch, count: int, asked: int
) -> None:
    copies = {f"n{number}": 1 for number in range(count)}
    for id in copies:
        await api.node(id, id, status=NodeStatus(state=NodeState.READY, address="192.0.2.1"))
    monkeypatch.setattr(images, "_granted", lambda *_: ClusterImage(id="a", copies=copies))
    app = web.Application(middlewares=[errors])
    app[ACCESS] = api.manager
    images.routes(app, lambda handler: handler, "/forward")
    async with TestClient(TestServer(app)) as client:
        answer = await client.post("/images/founder/sources", data=msgspec.json.encode(ImageRequest("a")))
        assert len(msgspec.json.decode(await answer.read(), type=Sources).nodes) == asked


@pytest.mark.parametrize(
    ("option", "taken", "refused", "limit"),
    [("size", str(15 << 40), str((15 << 40) + 1), "to 15t"), ("copies", "10", "11", "to 10")],
)
def test_the_options_of_a_volume(option: str, taken: str, refused: str, limit: str) -> None:
    options({"replication": "async", option: taken})
    with pytest.raises(InvalidArgument, match=limit):
        options({"replication": "async", option: refused})


async def test_silence_during_a_copy(time: LoopTime) -> None:
    async def frames() -> AsyncIterator[bytes]:
        await asyncio.sleep(50)
        yield b"k"
        await asyncio.Event().wait()

    reading = asyncio.create_task(Link(AsyncMock(), frames()).hear(dict))
    await time.advance(50)
    await time.ends_after(60, reading.done)
    with pytest.raises(LinkBroken):
        await reading


async def test_the_nodes_that_are_probed_at_a_join() -> None:
    cluster, names = Cluster(), [f"n{number}" for number in range(22)]
    await cluster.nodes(*names)
    async with running(cluster):
        agents = [await cluster.agent(name) for name in names]
        asking = asyncio.create_task(cluster.dispatcher.diagnose("n0", brief=True))
        await settle()
        agents[0].listen()
        (question,) = (each for each in agents[0].messages if isinstance(each, DiagnosisRequest))
        assert len(question.nodes) == 20
        await cancel_and_wait(asking)


@pytest.mark.parametrize(("count", "size"), [(4, 0), (1, 4 << 30)])
def test_the_files_that_a_build_reads(monkeypatch: pytest.MonkeyPatch, count: int, size: int) -> None:
    monkeypatch.setattr(stack_files, "MAX_FILES", 4)
    entries = [Entry(f"f{number}", "file", 0o644, size, "0" * 64) for number in range(count)]
    stack_files.check_listings({"": entries})
    with pytest.raises(InvalidArgument, match="files and 4 GiB at most"):
        stack_files.check_listings({"": entries, "other": [Entry("f", "file", 0o644, 1, "0" * 64)]})


async def test_the_list_of_a_builds_files(monkeypatch: pytest.MonkeyPatch) -> None:
    async def order(request: web.Request) -> web.Response:
        await builds._order(request)
        return web.json_response({"message": ""})

    monkeypatch.setattr(builds, "MAX_ORDER", 1 << 20)
    app = web.Application(middlewares=[errors])
    app.router.add_post("/", order)
    async with TestClient(TestServer(app)) as client:
        for size, refused in ((1 << 20, False), ((1 << 20) + 1, True)):
            answer = await client.post("/", data=io.BytesIO(b"{}".ljust(size)))
            assert ("larger than 1 MiB" in (await answer.json())["message"]) is refused


def upload(files: stack_files.StackFiles, stack: str, scratch: Path, *contents: bytes) -> list[Entry]:
    entries = []
    for content in contents:
        digest = sha256(content)
        with files.receiving(stack, scratch) as receiver:
            receiver.feed(FILE_HEADER.pack(digest.digest(), len(content), 0o644) + content)
            receiver.end()
        entries.append(Entry(content.decode(), "file", 0o644, len(content), digest.hexdigest()))
    return entries


def test_the_number_of_files_that_a_stack_keeps(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(stack_files, "MAX_FILES", 3)
    files = stack_files.StackFiles(tmp_path / "kept", ManualClock(0))
    files.open()
    entries = upload(files, "shop", tmp_path, b"a", b"b", b"c")
    assert not files.missing("shop", entries)
    assert len(files.missing("shop", entries + upload(files, "shop", tmp_path, b"d"))) == 1


@pytest.mark.parametrize(("hours", "missing"), [(14 * 24 - 1, 0), (14 * 24 + 1, 1)])
async def test_the_time_that_a_stack_keeps_its_files(tmp_path: Path, hours: int, missing: int) -> None:
    clock = ManualClock(SystemClock().now())
    files = stack_files.StackFiles(tmp_path / "kept", clock)
    files.open()
    entries = upload(files, "shop", tmp_path, b"a")
    expiring = asyncio.create_task(files.run())
    clock.jump((hours - 1) * 3600 * SECOND)
    await clock.advance(3600 * SECOND)
    await until(lambda: clock._sleepers)
    await cancel_and_wait(expiring)
    assert len(files.missing("shop", entries)) == missing


def test_a_removal_ends_the_files_of_that_stack_alone(tmp_path: Path) -> None:
    files = stack_files.StackFiles(tmp_path / "kept", ManualClock(0))
    files.open()
    entries = {stack: upload(files, stack, tmp_path, b"a") for stack in ("shop", "shop-staging")}
    for stack in ("shop", "unknown", ".."):
        files.forget(stack)
    assert [len(files.missing(*each)) for each in entries.items()] == [1, 0]


def test_a_reboot_ends_the_files_that_a_stack_keeps(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for boot in ("first", "second"):
        monkeypatch.setattr(stack_files, "boot_id", lambda boot=boot: boot)
        files = stack_files.StackFiles(tmp_path / "kept", ManualClock(0))
        files.open()
        upload(files, "shop", tmp_path, boot.encode())
    assert [each.name for each in (tmp_path / "kept").iterdir()] == ["second"]


def test_systemd_restarts_a_shoald_that_hangs() -> None:
    unit = (ROOT / "shoal/tools/install/shoald.service").read_text().splitlines()
    assert {"WatchdogSec=60", "Restart=always"} <= set(unit)


async def test_the_size_of_a_dockerfile(tmp_path: Path) -> None:
    async def ordered(text: str) -> None:
        async def pieces(_: int) -> AsyncIterator[bytes]:
            yield msgspec.json.encode(Order(services=("web",), dockerfile=text))

        await builds._order(Mock(content=Mock(iter_chunked=pieces)))

    async def in_a_context(text: str) -> None:
        (tmp_path / "Dockerfile").write_text(text)
        assert context.prepare(tmp_path, "")[0] == text

    async def alone(text: str) -> None:
        (path := tmp_path / str(len(text))).write_text(text)
        assert context.prepare(context.unpack_file(path), "")[0] == text

    async def parsed(text: str) -> None:
        dockerfile.read(text)

    text = "FROM a\n#".ljust(16 << 20, "x")
    for route in (ordered, in_a_context, alone, parsed):
        await route(text)
        with pytest.raises(InvalidArgument, match=r"16 MiB|16777216 bytes"):
            await route(text + "x")
