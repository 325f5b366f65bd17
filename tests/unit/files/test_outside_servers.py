"""Servers outside the cluster are believed as docker believes them, also from Python 3.13 on."""

import ssl
from http.server import BaseHTTPRequestHandler, HTTPServer
from threading import Thread

import pytest

from cluster.objects.notifications import Channel
from cluster.pki.identity import create_csr
from cluster.pki.tls_files import load_chain, system_context
from manager.acme.errors import Refused, Unanswered
from manager.acme.session import Session
from manager.notifications.decide import NO_CHANGE
from manager.notifications.send import send
from tests.support.cfssl import CertificateAuthority, pem


class Directory(BaseHTTPRequestHandler):
    def do_GET(self):
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(b'{"newNonce": "https://localhost/nonce"}')

    def do_POST(self):
        self.do_GET()


@pytest.fixture
def server(tmp_path, monkeypatch):
    """A server's URL, and its CA, which has no key identifier and is among the system's."""
    authority, (key, csr) = CertificateAuthority(identifier=None), create_csr()
    certificate = authority.sign({"certificate_request": csr.decode(), "hosts": ["localhost"]})
    serving = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    load_chain(serving, certificate.encode(), key)
    (trusted := tmp_path / "ca.pem").write_text(pem(authority.certificate))
    monkeypatch.setenv("SSL_CERT_FILE", str(trusted))
    system_context.cache_clear()

    with HTTPServer(("127.0.0.1", 0), Directory) as running:
        running.socket = serving.wrap_socket(running.socket, server_side=True)
        (thread := Thread(target=running.serve_forever, args=(0.01,))).start()
        yield f"https://localhost:{running.server_port}/", trusted.read_text()
        running.shutdown()
        thread.join()
    system_context.cache_clear()


async def test_a_webhook(server):
    assert await send(Channel(name="a", type="webhook", url=server[0]), "cluster", NO_CHANGE) == ""


async def test_an_acme_server_by_its_own_ca_only(server):
    url, ca = server
    async with Session(url, ca) as session:
        assert session.client.directory["newNonce"] == "https://localhost/nonce"
    with pytest.raises((Refused, Unanswered), match="is not trusted"):
        await Session(url, pem(CertificateAuthority().certificate)).__aenter__()
