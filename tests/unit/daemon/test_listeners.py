"""Who may talk to the API: the socket's mode, and TLS with client certificates."""

import os
import socket
import ssl
import stat
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from pathlib import Path

import aiohttp
import pytest
from aiohttp import web

from cluster.errors import InvalidArgument, Unavailable
from manager.serving.guard import Bounds, Guard
from shoal.daemon.api.listeners import serve
from shoal.daemon.settings.config import DaemonConfig
from tests.unit.daemon.listening import CertificateAuthority, free_port
from worker.api.image.buildkit import SERVICE
from worker.buildkit.connection import Service


def application() -> web.Application:
    async def ping(_: web.Request) -> web.Response:
        return web.Response(text="OK")

    app = web.Application()
    app[SERVICE] = lambda: Service({})
    app.router.add_get("/_ping", ping)
    return app


@pytest.fixture
async def stack() -> AsyncIterator[AsyncExitStack]:
    async with AsyncExitStack() as stack:
        yield stack


async def ask(port: int, context: ssl.SSLContext) -> str:
    connector = aiohttp.TCPConnector(ssl=context)
    async with (
        aiohttp.ClientSession(connector=connector) as http,
        http.get(f"https://127.0.0.1:{port}/_ping") as answer,
    ):
        return await answer.text()


async def test_clients_must_prove_themselves(tmp_path: Path, stack: AsyncExitStack) -> None:
    ours, other = CertificateAuthority(tmp_path, "ours"), CertificateAuthority(tmp_path, "other")
    certificate, key = ours.issue("server")
    port = free_port()
    config = DaemonConfig(
        hosts=(f"tcp://127.0.0.1:{port}",),
        tlsverify=True,
        tlscacert=str(ours.file),
        tlscert=certificate,
        tlskey=key,
    )
    await serve(application(), config, stack, Guard(Bounds()))
    known = ssl.create_default_context(cafile=str(ours.file))
    known.load_cert_chain(*ours.issue("client"))
    assert await ask(port, known) == "OK"
    nobody = ssl.create_default_context(cafile=str(ours.file))
    stranger = ssl.create_default_context(cafile=str(ours.file))
    stranger.load_cert_chain(*other.issue("stranger"))
    for context in (nobody, stranger):
        with pytest.raises(aiohttp.ClientError):
            await ask(port, context)


async def test_certificates_that_are_not_there(tmp_path: Path, stack: AsyncExitStack) -> None:
    config = DaemonConfig(
        hosts=(f"tcp://127.0.0.1:{free_port()}",), tlsverify=True, tlscert=str(tmp_path / "none.pem")
    )
    with pytest.raises(InvalidArgument, match=r"can't load the TLS files: .*none\.pem"):
        await serve(application(), config, stack, Guard(Bounds()))


async def test_the_socket_is_for_root_and_its_group(tmp_path: Path, stack: AsyncExitStack) -> None:
    path = tmp_path / "run" / "x.sock"
    config = DaemonConfig(hosts=(f"unix://{path}",))
    await serve(application(), config, stack, Guard(Bounds()))
    assert stat.S_IMODE(path.stat().st_mode) == 0o660
    with pytest.raises(
        Unavailable, match=rf"\(pid {os.getpid()}\) listens on {path}\. .*pass another --host"
    ):
        await serve(application(), config, stack, Guard(Bounds()))
    assert path.exists()
    await stack.aclose()
    assert not path.exists()


async def test_a_socket_that_a_crash_left_is_replaced(tmp_path: Path, stack: AsyncExitStack) -> None:
    path = tmp_path / "x.sock"
    with socket.socket(socket.AF_UNIX) as dead:
        dead.bind(str(path))
    await serve(application(), DaemonConfig(hosts=(f"unix://{path}",)), stack, Guard(Bounds()))
    connector = aiohttp.UnixConnector(path=str(path))
    async with (
        aiohttp.ClientSession(connector=connector) as http,
        http.get("http://shoal/_ping") as answer,
    ):
        assert answer.status == 200
