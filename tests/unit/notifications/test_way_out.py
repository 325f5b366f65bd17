"""Webhooks and mail take the proxy and the CAs of image pulls."""

import asyncio
import ssl
from contextlib import AsyncExitStack, closing, suppress
from types import SimpleNamespace

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from cluster.objects.notifications import Channel
from cluster.pki.identity import create_csr
from cluster.pki.tls_files import load_chain
from manager.notifications.decide import NO_CHANGE
from manager.notifications.outbox import Outbox
from manager.notifications.send import send
from tests.support.cfssl import CertificateAuthority, pem
from tests.unit.notifications.chats import Chats, news

smtp = pytest.importorskip("aiosmtpd.smtp", reason="make setup installs it")
SCHEMES = ("http", "https", "smtp", "smtps", "smtp+plain")


async def pipe(reader, writer):
    with suppress(OSError):
        while data := await reader.read(65536):
            writer.write(data)
    writer.close()


@pytest.fixture
async def world(tmp_path, monkeypatch):
    """A server for each scheme, whose CA has no keyUsage, and a proxy that asks for a login."""
    authority, (key, csr) = CertificateAuthority(identifier=None), create_csr()
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    load_chain(
        tls, authority.sign({"certificate_request": csr.decode(), "hosts": ["localhost"]}).encode(), key
    )
    (ca := tmp_path / "ca.crt").write_text(pem(authority.certificate))
    arrived, proxied, ports = [], [], {}

    async def hook(request):
        arrived.append(await request.text())
        return web.Response()

    async def take(server, session, envelope):
        if b"poison" in envelope.content:
            return "554 5.7.1 looks like spam"
        arrived.append(envelope)
        return "250 OK"

    async def proxy(reader, writer):
        head = await reader.readuntil(b"\r\n\r\n")
        method, target, _ = head.decode().split(" ", 2)
        if b"Basic dTpwQHNzd29yZA==" not in head:
            writer.write(b"HTTP/1.1 407 Who is there\r\nContent-Length: 0\r\n\r\n")
            with closing(writer), suppress(OSError):
                await reader.read()
            return
        proxied.append(method)
        back, forth = await asyncio.open_connection("127.0.0.1", target.rpartition(":")[2].partition("/")[0])
        writer.write(b"HTTP/1.1 200 OK\r\n\r\n") if method == "CONNECT" else forth.write(head)
        await asyncio.gather(pipe(reader, forth), pipe(back, writer))

    def use_proxy(password):
        monkeypatch.setattr("cluster.protocol.proxies._exempt", lambda *_: False)  # all is on loopback here
        for name in ("HTTP_PROXY", "HTTPS_PROXY"):
            monkeypatch.setenv(name, f"http://u:{password}@127.0.0.1:{ports['proxy']}")

    def channel(scheme, **fields):
        mail = scheme.startswith("smtp")
        url = f"{scheme}://localhost:{ports[scheme]}/" + "?from=a@a.example&to=b@a.example" * mail
        return Channel(name="ops", type="mail" if mail else "webhook", url=url, **fields)

    def session(starttls):
        return lambda: smtp.SMTP(
            SimpleNamespace(handle_DATA=take), hostname="localhost", tls_context=starttls
        )

    async with AsyncExitStack() as stack:
        for scheme, context in (("http", None), ("https", tls)):
            await (server := RawTestServer(hook)).start_server(ssl=context)
            stack.push_async_callback(server.close)
            ports[scheme] = server.port
        create = asyncio.get_running_loop().create_server
        for name, listener in {
            "smtp": await create(session(tls), "127.0.0.1", 0),
            "smtps": await create(session(None), "127.0.0.1", 0, ssl=tls),
            "smtp+plain": await create(session(None), "127.0.0.1", 0),
            "proxy": await asyncio.start_server(proxy, "127.0.0.1", 0),
        }.items():
            ports[name] = (await stack.enter_async_context(listener)).sockets[0].getsockname()[1]
        monkeypatch.setenv("SSL_CERT_FILE", str(ca))
        yield SimpleNamespace(**locals())


@pytest.mark.parametrize("scheme", SCHEMES)
async def test_a_message_goes_through_the_proxy(world, scheme):
    world.use_proxy("p%40ssword")
    assert await send(world.channel(scheme), "c1", NO_CHANGE) == ""
    assert (world.proxied, len(world.arrived)) == (["POST" if scheme == "http" else "CONNECT"], 1)


@pytest.mark.parametrize("scheme", SCHEMES)
async def test_only_mail_goes_on_without_a_proxy_that_refuses(world, scheme):
    world.use_proxy("wrong-hush")
    error = await send(world.channel(scheme), "c1", NO_CHANGE)
    if scheme.startswith("http"):
        assert error.startswith("through the proxy: ")
        assert "407" in error
        assert "hush" not in error
        assert world.arrived == []
    else:
        assert (error, len(world.arrived)) == ("", 1)


@pytest.mark.parametrize("scheme", ["https", "smtp"])
async def test_a_ca_in_certs_d_counts_without_a_restart(world, scheme, tmp_path, monkeypatch):
    monkeypatch.delenv("SSL_CERT_FILE")
    for module in ("post", "mail"):
        monkeypatch.setattr(f"manager.notifications.{module}.CERTIFICATES", tmp_path)
    assert "certificate verify failed" in await send(world.channel(scheme), "c1", NO_CHANGE)
    (folder := tmp_path / f"localhost:{world.ports[scheme]}").mkdir()
    world.ca.rename(folder / "ca.crt")
    assert await send(world.channel(scheme), "c1", NO_CHANGE) == ""


async def test_a_mail_that_is_refused_holds_up_no_other(world):
    delivery = await Outbox(Chats()).deliver(world.channel("smtp+plain"), "c1", [news("poison"), news("a")])
    assert (delivery.keys, len(world.arrived)) == ({"service/poison", "service/a"}, 2)
    assert delivery.remark.endswith("SMTP status 554: 5.7.1 looks like spam")
