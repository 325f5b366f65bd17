"""Updates of the host and of Shoal reach a real HAProxy and real relays, and fail no request."""

import asyncio
import json
import os
import shutil
import tempfile
from collections import Counter
from pathlib import Path

import pytest
from msgspec.structs import replace

from cluster.extensions.http import HttpRoute
from cluster.objects.ingress import Edge, NodeIngress
from cluster.protocol.dataplane import PublishedPort
from cluster.values.ports import Protocol
from netplane.model import Attachment, HostPort, Routed, SandboxSpec
from netplane.relays.http_launch import PROGRAM, program
from netplane.relays.renewal import ATTEMPTS, Renewal
from netplane.relays.supervisor import end_all
from tests.host.netplane.lab_cluster import PORT, Cluster
from tests.support.cluster import eventually
from tests.support.ingress import Node, Task, ask, run_alone, until
from tests.support.network_lab import Lab, await_file
from tests.support.releases import SIXTH, code_of

pytestmark = pytest.mark.host

UFW = Path(__file__).parents[2] / "unit/netplane/recorded_firewalls/ufw.iptables"
TASK = "127.0.1.1"


class Package:
    """This HAProxy, first on the PATH, has a library that a test may replace."""

    def __init__(self, folder: Path) -> None:
        folder.chmod(0o755)  # it runs as another user
        self._script, self._library, self._real = folder / PROGRAM, folder / "libupdated.so", program()
        os.environ["PATH"] = f"{folder}:{os.environ['PATH']}"

    def install(self, *, broken: bool = False) -> None:
        """Rename a new library over the old one, as dpkg does."""
        small = next(Path("/usr/lib").glob("*/libutil.so.1"))
        os.replace(shutil.copy(small, self._library.with_suffix(".new")), self._library)
        start = "exit 127" if broken else f'LD_PRELOAD={self._library} exec {self._real} "$@"'
        self._script.write_text(f"#!/bin/sh\n{start}\n")
        self._script.chmod(0o755)


async def the_proxy_is_replaced(run_dir: Path) -> None:
    with tempfile.TemporaryDirectory() as folder:
        package = Package(Path(folder))
        package.install()
        await Task(TASK).start()
        node = Node(run_dir)
        await node.ingress.configure(NodeIngress(edge=Edge(access_log=True)))
        await node.join(Routed("web", HttpRoute(hosts=("web",), port=8080), (TASK,), "web"))
        renewal = Renewal(PROGRAM, node.ingress.outdated, node.ingress.renew)
        first, done, answers = node.pid, asyncio.Event(), Counter[int]()

        async def visit() -> None:
            while not done.is_set():
                answers[(await ask("web"))[0]] += 1
                await asyncio.sleep(0.01)

        visiting = asyncio.create_task(visit())
        assert await node.ingress.outdated() == ()
        package.install(broken=True)
        for _ in range(ATTEMPTS + 1):
            await renewal.look()
        assert renewal.stuck is not None
        assert renewal.stuck.files == ("libupdated.so",)
        assert node.pid == first
        assert node.ingress.trouble == ""

        package.install()
        await renewal.look()
        assert node.pid != first
        assert await node.ingress.outdated() == ()
        await node.ingress.access_log.renew()

        async def ended() -> bool:
            return not Path(f"/proc/{first}").exists()

        await until(ended)
        done.set()
        await visiting
        assert set(answers) == {200}, answers

        async def all_logged() -> bool:
            return len(await node.ingress.access_log.last_lines(10_000)) == answers[200]

        await until(all_logged)
        await node.stop()


def test_the_proxy_is_replaced_and_serves_while_no_new_one_starts(tmp_path: Path) -> None:
    assert "exited: restarting" not in run_alone(the_proxy_is_replaced, tmp_path)


def test_the_relays_of_the_previous_version_make_room_behind_a_firewall(lab: Lab) -> None:
    cluster = Cluster(lab, 1)
    (host,) = cluster.hosts
    cluster.await_relay()
    host.kill_plane()
    end_all(host.directory / "run")
    eventually("no relay is left", lambda: not host.left("netplane.relays"))
    host.run(f"iptables-nft-restore < {UFW}")
    host.start_plane(code_of(SIXTH))
    host.call("join", "node1", host.address, 4789)
    web, *others = cluster.base.services
    port = PublishedPort(protocol=Protocol.TCP, published=PORT, target=80, proxy="v1")
    cluster.tell(replace(cluster.base, services=(replace(web, ports=(port,)), *others)))
    cluster.task("t1", 1, 10)
    ports = tuple(HostPort(protocol, 9000, 80) for protocol in (Protocol.TCP, Protocol.UDP))
    box = host.create(SandboxSpec(id="box", attachments=(Attachment("bridge"),), host_ports=ports))
    lab.serve(host.pid, "box", str(box["netns"]))
    ways = [(cluster.client, host.address, PORT), (host.pid, "::1", 9000)]
    for pid, address, number in ways:
        eventually("it answers", lambda: " " in lab.peer(pid, "ask", address, number, 1, "tcp", 0)[0])  # noqa: B023

    def datagram() -> str:
        return str(lab.peer(host.pid, "ask", "::1", 9000, 1, "udp", 5555)[0]).split()[0]

    assert datagram() == "box"
    old = set(host.left("netplane.relays"))
    assert len(old) == 2
    stops = [lab.directory / name for name in ("proxied", "ipv6", "held")]
    loads = [lab.begin(way[0], "load", *way[1:], stop) for way, stop in zip(ways, stops, strict=False)]
    held = lab.begin(host.pid, "hold", "::1", 9000, stops[2])
    for stop in stops:
        await_file(stop.with_suffix(".started"))

    host.kill_plane()
    host.start_plane()
    for _ in range(3):
        assert host.call("look_for_updates") == []
    new = set(host.left("netplane.relays")) - old
    assert len(new) == 2
    assert datagram() == "box"
    eventually("only the one with a client is left", lambda: len(old & set(host.left("netplane."))) == 1)
    for stop in stops:
        stop.touch()
    assert [json.loads(each.communicate()[0])["bad"] for each in loads] == [[], []]
    assert not json.loads(held.communicate()[0])["broken"]
    eventually("the old ones have ended", lambda: set(host.left("netplane.relays")) == new)
