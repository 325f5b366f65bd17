"""A real HAProxy believes only trusted proxies, and logs each request, in namespaces of their own."""

import asyncio
import json
import socket
import struct
from pathlib import Path
from typing import Any

import pytest

from cluster.extensions.http import ACME, HttpRoute
from cluster.objects.ingress import Edge, NodeIngress
from netplane.model import Routed
from netplane.relays.http_edge import UNKNOWN
from tests.support.ingress import Client, Node, Story, Task, ask, run_alone, until

pytestmark = pytest.mark.host

TASK, HERE, CLIENT = "127.0.1.1", "127.0.0.1", "203.0.113.9"
SITES = [
    Routed(host, HttpRoute(hosts=(host,), port=8080, tls=tls), (TASK,), host)
    for host, tls in (("web", ""), ("safe.example.org", ACME))
]
OFFICE = HttpRoute(hosts=("office",), path="/b/", port=8080, strip_prefix=True, allow=(CLIENT,))
SITES.append(Routed("office", OFFICE, (TASK,), "office"))
INNER = HttpRoute(hosts=("inner",), port=8080, allow=(HERE, "192.0.2.0/24"))
SITES.append(Routed("inner", INNER, (TASK,), "inner"))
UNREADABLE = (
    "unknown",
    "",
    "_hidden",
    "[::1",
    "[]",
    "1:2",
    ":::",
    "192.0.2.7x",
    "192.0.2.7.1",
    "192.0.2.777",
)
NEVER = (
    "X-Real-IP: 10.6.6.6\r\nForwarded: for=10.6.6.6\r\nX_Real_IP: 10.6.6.6\r\nX_Forwarded_For: 10.6.6.6\r\n"
)
CLAIMS = (
    f"X-Forwarded-For: 10.6.6.6, {CLIENT}\r\nX-Forwarded-For: 192.0.2.7\r\nX-Forwarded-Proto: HTTPS\r\n"
    "X-Forwarded-Host: front\r\nX-Forwarded-Port: 8443\r\nX-Forwarded-Prefix: /a\r\nX-Forwarded-Ssl: on\r\n"
    + NEVER
)


async def serving(run_dir: Path) -> tuple[Node, Task]:
    task, node = await Task(TASK).start(), Node(run_dir)
    await node.join(*SITES)
    return node, task


async def configure(node: Node, **settings: Any) -> None:
    former = node.pid
    await node.ingress.configure(NodeIngress(edge=Edge(**settings)))
    await node.replaced(former)


def told(task: Task) -> list[str]:
    """Return the headers of the task's latest request that tell of the client."""
    return sorted(line for line in task.heads[-1].split("\r\n") if line.startswith(("x", "forwarded")))


def usual(client: str, scheme: str = "http", host: str = "web") -> list[str]:
    named = {"for": client, "host": host, "proto": scheme}
    return [*(f"x-forwarded-{name}: {value}" for name, value in named.items()), f"x-real-ip: {client}"]


async def headers_count_from_trusted_proxies_only(run_dir: Path) -> None:
    node, task = await serving(run_dir)
    many = tuple(f"198.51.100.{number}" for number in range(200))
    for others in ((), ("192.0.2.0/24", "2001:db8::7")):
        if others:
            await configure(node, trusted_proxies=others)
        await ask("web", headers=CLAIMS)
        assert told(task) == usual(HERE)
        assert (await ask("safe.example.org", headers=CLAIMS))[0] == 308
        assert (await ask("office", "/b/", headers=CLAIMS))[0] == 403

    await configure(node, trusted_proxies=(*many, "192.0.2.0/24", HERE))
    proxy = Client()  # it sends all clients' requests over one connection
    await proxy.ask("web", headers=CLAIMS)
    passed = ["x-forwarded-port: 8443", "x-forwarded-prefix: /a", "x-forwarded-ssl: on"]
    assert told(task) == sorted([*usual(CLIENT, "https", "front"), *passed])
    for chain, client in (
        ("2001:db8::1", "2001:db8::1"),
        (f"{CLIENT}:4711", CLIENT),
        ("[2001:db8::1]", "2001:db8::1"),
        ("[2001:DB8::1]:44, 192.0.2.7:80", "2001:db8::1"),
        *((f"10.6.6.6, {entry}", UNKNOWN) for entry in UNREADABLE),
        ("10.6.6.6, unknown, 192.0.2.7", UNKNOWN),
        (f"{CLIENT}, 192.0.2.5, 192.0.2.6, 192.0.2.7", CLIENT),
        ("192.0.2.5, 192.0.2.6", "192.0.2.5"),
        (f"{CLIENT}, 192.0.2.4, 192.0.2.5, 192.0.2.6, 192.0.2.7", UNKNOWN),
        ("", UNKNOWN),
    ):
        await proxy.ask("web", headers=f"X-Forwarded-For: {chain}\r\nX-Forwarded-Proto: gopher\r\n")
        assert told(task) == usual(client), (chain, told(task))
        answer = await proxy.ask("inner", headers=f"X-Forwarded-For: {chain}\r\n")
        assert answer[0] == (200 if client == "192.0.2.5" else 403), chain
    for chain, said, scheme in (
        (CLIENT, "wss", "https"),
        (CLIENT, "WS", "http"),
        (CLIENT, "https, http", "http"),
        (f"10.6.6.6, {CLIENT}", "https\r\nX-Forwarded-Proto: http", "http"),
        (f"{CLIENT}, 192.0.2.7", "http, https, http", "https"),
    ):
        headers = f"X-Forwarded-For: {chain}\r\nX-Forwarded-Proto: {said}\r\n"
        await proxy.ask("web", headers=headers)
        assert told(task) == usual(CLIENT, scheme), said
        answer = await proxy.ask("safe.example.org", headers=headers)
        assert answer[0] == (200 if scheme == "https" else 308), said
    assert await proxy.ask("inner") == (200, TASK), "the proxy asks for itself"
    assert told(task) == usual(HERE, host="inner")
    assert await proxy.ask("safe.example.org", headers=CLAIMS) == (200, TASK)
    assert (await proxy.ask("safe.example.org"))[0] == 308
    assert await proxy.ask("office", "/b/", headers=CLAIMS) == (200, TASK)
    assert "x-forwarded-prefix: /a/b" in told(task)
    await proxy.ask("office", "/b/", headers=f"X-Forwarded-For: {CLIENT}\r\n")
    assert "x-forwarded-prefix: /b" in told(task)
    assert (await proxy.ask("office", "/b/"))[0] == 403


def version_1(port: int) -> bytes:
    return f"PROXY TCP4 {CLIENT} 192.0.2.1 4711 {port}\r\n".encode()


def version_2(port: int) -> bytes:
    addresses = socket.inet_aton(CLIENT) + socket.inet_aton("192.0.2.1")
    return b"\r\n\r\n\0\r\nQUIT\n\x21\x11" + struct.pack("!H8sHH", 12, addresses, 4711, port)


async def status(first: bytes, host: str = "web", source: str = HERE) -> int:
    """Return the status of a request that follows these bytes; 0 if the connection is closed."""
    reader, writer = await asyncio.open_connection(HERE, 80, local_addr=(source, 0))
    try:
        writer.write(first + f"GET / HTTP/1.1\r\nHost: {host}\r\n{CLAIMS}\r\n".encode())
        return int((await reader.readline())[9:12] or 0)
    except ConnectionResetError:
        return 0
    finally:
        writer.close()


async def a_proxy_header_counts_from_trusted_proxies_only(run_dir: Path) -> None:
    node, task = await serving(run_dir)
    await configure(node, trusted_proxies=(HERE,), proxy_protocol=True)
    for header in (version_1, version_2):
        assert (await status(header(80)), told(task)) == (200, usual(CLIENT))
        assert (await status(header(443)), told(task)) == (200, usual(CLIENT, "https"))
        assert [await status(header(port), "safe.example.org") for port in (80, 443)] == [308, 200]
        assert await status(header(80), source="127.0.0.2") in (0, 400)
    assert await status(b"") == 0
    assert (await status(b"", source="127.0.0.2"), told(task)) == (200, usual("127.0.0.2"))


async def the_log_has_each_request_also_without_the_daemon(run_dir: Path) -> None:
    node, _ = await serving(run_dir)
    await configure(node, trusted_proxies=(HERE, "192.0.2.7"), access_log=True)
    await ask("web", "/a?token=hidden", headers=f'{CLAIMS}User-Agent: "a\\b, {"é" * 900}\r\n')
    await ask("other", method="POST")
    await node.stop()
    await ask("web", "/alone")
    node = Node(run_dir)
    await node.join(*SITES)
    await ask("safe.example.org")

    async def written() -> bool:
        return len(await node.ingress.access_log.last_lines(9)) == 4

    await until(written)
    entries = [json.loads(line) for line in await node.ingress.access_log.last_lines(9)]
    fields = ("client", "scheme", "method", "host", "path", "status")
    assert {tuple(entry[name] for name in fields) for entry in entries} == {
        (CLIENT, "https", "GET", "web", "/a", 200),
        (HERE, "http", "POST", "other", "/", 404),
        (HERE, "http", "GET", "web", "/alone", 200),
        (HERE, "http", "GET", "safe.example.org", "/", 308),
    }, entries
    assert any(entry["agent"].encode("latin-1") == f'"a\\b, {"é" * 67}'.encode() for entry in entries), (
        entries
    )


@pytest.mark.parametrize(
    "story",
    [
        headers_count_from_trusted_proxies_only,
        a_proxy_header_counts_from_trusted_proxies_only,
        the_log_has_each_request_also_without_the_daemon,
    ],
)
def test_the_edge(story: Story, tmp_path: Path) -> None:
    run_alone(story, tmp_path)
