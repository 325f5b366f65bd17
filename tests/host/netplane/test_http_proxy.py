"""HAProxy as shoald runs it, in a namespace of its own: what is open stays open."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from cluster.errors import Unavailable
from tests.support.haproxy import path_with_haproxy

pytestmark = pytest.mark.host

PROGRAM = """
import asyncio, csv, subprocess, sys
from pathlib import Path

import aiohttp
from aiohttp import web
from grpclib.client import Channel
from grpclib.health.service import Health
from grpclib.health.v1.health_grpc import HealthStub
from grpclib.health.v1.health_pb2 import HealthCheckRequest
from grpclib.server import Server

from cluster.extensions.http import HttpRoute
from netplane.errors import NetworkError
from netplane.model import Routed
from netplane.relays.http_config import Configuration
from netplane.relays.http_proxy import HttpProxy
from netplane.relays.supervisor import end_all
from tests.support.netplane_texts import http_configuration as configuration

PORTS = {"HTTP": 80}
URL = "http://127.0.0.1/"


async def echo(request):
    answer = web.WebSocketResponse()
    await answer.prepare(request)
    async for message in answer:
        await answer.send_str(message.data)
    return answer


def known(*hosts):
    route = HttpRoute(hosts=hosts, port=8080)
    return configuration({"127.0.0.1": Routed("s1", route, ("127.0.0.1",))})


async def main(run_dir):
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    app = web.Application()
    app.router.add_get("/", echo)
    runner = web.AppRunner(app)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 8080).start()
    first = HttpProxy(run_dir)
    assert not first.adopt(PORTS)
    await first.run(known("a.example"), PORTS)

    async def status(host):
        async with http.get(URL, headers={"Host": host}) as answer:
            return answer.status

    async def becomes(host, wanted):
        # A former process may take a connection more until it is told.
        while await status(host) != wanted:
            await asyncio.sleep(0.05)

    async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(force_close=True)) as http:
        async with http.ws_connect(URL, headers={"Host": "a.example"}) as socket:
            await first.run(known("a.example", "b.example"), PORTS)
            try:
                await first.run(Configuration("nonsense", ""), PORTS)
            except NetworkError as error:
                assert "unknown keyword 'nonsense'" in str(error), error
            else:
                raise AssertionError("it takes nonsense")
            await becomes("b.example", 400)  # the service wants a WebSocket
            first.close()
            second = HttpProxy(run_dir)
            assert second.adopt(PORTS)
            assert await status("b.example") == 400
            await second.run(known("c.example"), PORTS)
            await becomes("b.example", 404)
            await becomes("c.example", 400)
            counted = await second.counts()
            assert counted["s1", "4xx"] >= 2, counted
            await socket.send_str("still there")
            assert await socket.receive_str(timeout=5) == "still there"
        second.close()
        third = HttpProxy(run_dir)
        assert not third.adopt({}), "it is not wanted any more"
        while True:
            try:
                await status("c.example")
            except aiohttp.ClientError:
                break
            await asyncio.sleep(0.05)
    await runner.cleanup()


async def grpc(run_dir):
    server = Server([Health()])
    await server.start("127.0.0.1", 8080)
    route = HttpRoute(hosts=("localhost",), port=8080, protocol="h2c")
    proxy = HttpProxy(run_dir)
    await proxy.run(configuration({"127.0.0.1": Routed("s1", route, ("127.0.0.1",))}), PORTS)
    async with Channel("localhost", 80) as channel:
        for _ in range(9):
            assert (await HealthStub(channel).Check(HealthCheckRequest())).status == 1
    told = (await proxy._running.asked("show stat -1 4 -1")).removeprefix("# ").splitlines()
    assert sum(int(row["connect"]) for row in csv.DictReader(told)) <= 3, "connections are kept"
    pid = proxy._running.pid
    proxy.close()
    end_all(run_dir)  # as when Shoal is uninstalled
    while Path(f"/proc/{pid}").exists():
        await asyncio.sleep(0.05)
    server.close()
    await server.wait_closed()


asyncio.run(main(Path(sys.argv[1])))
asyncio.run(grpc(Path(sys.argv[1])))
"""


def test_connections_live_through_changes_and_restarts(tmp_path: Path) -> None:
    alone = ["unshare", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"]
    try:
        with path_with_haproxy() as path:
            done = subprocess.run(
                [*alone, sys.executable, "-c", PROGRAM, str(tmp_path)],
                capture_output=True,
                text=True,
                check=False,
                timeout=60,
                env=os.environ | {"PATH": path, "PYTHONPATH": os.getcwd()},
            )
    except Unavailable as error:
        pytest.skip(str(error))
    assert done.returncode == 0, done.stderr
