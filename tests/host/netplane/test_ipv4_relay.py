"""Published ports answer by IPv6, also at ::1, where containers have none of it."""

import json
import os
import signal
import subprocess

import pytest
from msgspec.structs import replace

from cluster.children import python
from cluster.protocol.dataplane import DataplaneChanges
from cluster.values.ports import Protocol
from netplane.model import Attachment, HostPort, SandboxSpec
from netplane.relays.datagrams import DATAGRAMS, REDIRECT_SUBNET, redirect_address
from netplane.relays.supervisor import end_all
from tests.host.netplane.lab_cluster import INGRESS, PORT, Cluster
from tests.support.cluster import eventually
from tests.support.network_lab import Host, Lab

pytestmark = pytest.mark.host


def said(lab: Lab, pid: int, address: str, port: int = PORT, kind: str = "tcp") -> str:
    """Who answers to a client in a namespace."""
    (answer,) = lab.peer(pid, "ask", address, port, 1, kind, 0)
    return str(answer).partition(" ")[0]


def relays(host: Host) -> list[int]:
    """The processes that pass connections on."""
    return host.left("netplane.relays.ipv4_relay")


def published(host: Host, name: str, address: str = "", port: int = 9000) -> dict[str, object]:
    """A container on the default bridge, which has no IPv6, with a port of the host."""
    ports = (HostPort(Protocol.TCP, port, 80, address),)
    return host.create(SandboxSpec(id=name, attachments=(Attachment("bridge"),), host_ports=ports))


def test_a_containers_port(lab: Lab) -> None:
    host = lab.host("host1", "192.0.2.1")
    client = lab.namespace()
    lab.plug(client, "192.0.2.99/24")
    host.run("ip addr add 2001:db8::1/64 dev eth0 nodad")
    lab.run(client, "ip addr add 2001:db8::99/64 dev eth0 nodad")
    box = published(host, "web")
    (port,) = box["ports"]  # type: ignore[misc]
    assert port["relayed"]
    lab.serve(host.pid, "web", str(box["netns"]))
    for address in ("::1", "2001:db8::1", "127.0.0.1"):
        assert said(lab, host.pid, address, 9000) == "web"
    assert said(lab, client, "2001:db8::1", 9000) == "web"
    assert said(lab, host.pid, "::1", 9001) == "ConnectionRefusedError"
    (pid,) = relays(host)
    host.kill_plane()
    assert said(lab, host.pid, "::1", 9000) == "web"
    host.start_plane()
    assert relays(host) == [pid]
    os.kill(pid, signal.SIGKILL)
    eventually("another one answers", lambda: said(lab, host.pid, "::1", 9000) == "web")
    published(host, "elsewhere", "192.0.2.1", 9002)
    assert said(lab, host.pid, "::1", 9002) == "ConnectionRefusedError"
    host.call("look_often", 1)
    host.call("remove", "web")
    eventually("nothing is left", lambda: not relays(host))
    assert said(lab, host.pid, "::1", 9000) == "ConnectionRefusedError"


def test_a_containers_datagrams(lab: Lab) -> None:
    host = lab.host("host1", "192.0.2.1")
    client = lab.namespace()
    lab.plug(client, "192.0.2.99/24")
    host.run("ip addr add 2001:db8::1/64 dev eth0 nodad")
    lab.run(client, "ip addr add 2001:db8::99/64 dev eth0 nodad")
    ports = tuple(HostPort(Protocol.UDP, number, 80) for number in (9000, 9001))
    box = host.create(SandboxSpec(id="dns", attachments=(Attachment("bridge"),), host_ports=ports))
    assert all(port["relayed"] for port in box["ports"])
    lab.serve(host.pid, "dns", str(box["netns"]))
    script = "ip -6 addr show dev eth0 scope link | sed -n 's,.*inet6 \\([^/]*\\)/.*,\\1,p'"
    near = f"{host.run(script).strip()}%eth0"
    for pid, address in (
        (host.pid, "::1"),
        (host.pid, "2001:db8::1"),
        (client, "2001:db8::1"),
        (client, near),
    ):
        for port in (9000, 9001):
            assert said(lab, pid, address, port, "udp") == "dns", (address, port)

    def same_client(port: int) -> str:
        (answer,) = lab.peer(host.pid, "ask", "::1", port, 1, "udp", 5555)
        return str(answer).partition(" ")[0]

    assert [same_client(port) for port in (9000, 9001)] == ["dns", "dns"], "told apart by where they went"
    (pid,) = relays(host)
    host.kill_plane()
    assert said(lab, host.pid, "::1", 9000, "udp") == "dns"
    host.start_plane()
    os.kill(pid, signal.SIGKILL)
    eventually("another one answers who asked the first", lambda: same_client(9000) == "dns")
    host.call("look_often", 1)
    host.call("remove", "dns")
    eventually("nothing is left", lambda: not relays(host))
    assert "fd53:" not in host.run("ip -6 route show table local")


def test_nobody_asks_a_program_of_the_host_by_the_ways_of_datagrams(lab: Lab) -> None:
    """It may listen for the host itself only; what is led there has asked for a published port."""
    host = lab.host("host1", "192.0.2.1")
    client = lab.namespace()
    lab.plug(client, "192.0.2.99/24")
    host.run("ip addr add 2001:db8::1/64 dev eth0 nodad")
    lab.run(
        client,
        f"ip addr add 2001:db8::99/64 dev eth0 nodad; ip -6 route add {REDIRECT_SUBNET} via 2001:db8::1",
    )
    ports = (HostPort(Protocol.UDP, 9000, 80),)
    host.create(SandboxSpec(id="dns", attachments=(Attachment("bridge"),), host_ports=ports))
    lab.serve(host.pid, "own", port=7000)
    taken = json.loads((host.directory / "run" / "ipv4-relay.json").read_text())["ports"][DATAGRAMS]
    for pid in (client, host.pid):
        assert said(lab, pid, redirect_address(7000), taken, "udp") == "TimeoutError"


def leavings(host: Host) -> list[str]:
    """What there is of the process, and of the way to it."""
    rules = host.run("nft list chain ip6 shoal relaying").splitlines()
    files = (host.directory / "run").glob("*relay*")
    return [
        *map(str, relays(host)),
        *(each.strip() for each in rules if "redirect" in each),
        *map(str, files),
    ]


def test_a_plane_that_stops_leaves_it_to_containers_only(lab: Lab) -> None:
    host = lab.host("host1", "192.0.2.1")
    box = published(host, "web")
    lab.serve(host.pid, "web", str(box["netns"]))
    host.call("stop")
    assert said(lab, host.pid, "::1", 9000) == "web"
    host.kill_plane()
    host.start_plane()
    host.call("remove", "web")
    assert leavings(host), "another container may be about to start"
    host.call("stop")
    eventually("nothing is left", lambda: not leavings(host))


def test_a_way_to_one_that_is_gone_is_closed_at_the_start(lab: Lab) -> None:
    host = lab.host("host1", "192.0.2.1")
    published(host, "web")
    host.call("remove", "web")
    host.kill_plane()
    (pid,) = relays(host)
    os.kill(pid, signal.SIGKILL)
    (host.directory / "run" / "ipv4-relay.json").write_text("")  # as a power loss leaves it
    host.start_plane()
    assert "redirect" not in host.run("nft list chain ip6 shoal relaying")


def test_one_whose_daemon_ended_before_it_listened_ends(lab: Lab) -> None:
    host = lab.host("host1", "192.0.2.1")
    state = host.directory / "run" / "ipv4-relay.json"
    command = lab.inside(host.pid, list(python("netplane.relays.ipv4_relay", str(state))))
    process = lab.spawn(command, stdin=subprocess.PIPE)
    assert process.stdin is not None
    process.stdin.close()
    assert process.wait(30) == 0
    assert not state.exists()


def test_a_client_of_a_removed_container_does_not_keep_it(lab: Lab) -> None:
    host = lab.host("host1", "192.0.2.1")
    host.call("look_often", 1)
    box = published(host, "web")
    listener = "import socket, time; s = socket.create_server(('', 80)); print(1, flush=True); c = s.accept()"
    script = f"{listener}; time.sleep(600)"
    server = lab.spawn(
        lab.inside(host.pid, ["python3", "-c", script], str(box["netns"])), stdout=subprocess.PIPE
    )
    assert server.stdout is not None
    assert server.stdout.readline()
    script = "import socket; s = socket.create_connection(('::1', 9000)); print(1, flush=True); s.recv(1)"
    client = lab.spawn(lab.inside(host.pid, ["python3", "-c", script]), stdout=subprocess.PIPE)
    assert client.stdout is not None
    assert client.stdout.readline()
    host.call("remove", "web")
    eventually("nothing is left", lambda: not leavings(host), seconds=30)


def test_an_uninstall_ends_it_at_once(lab: Lab) -> None:
    host = lab.host("host1", "192.0.2.1")
    published(host, "web")
    host.kill_plane()
    assert relays(host)
    end_all(lab.directory / "host2" / "run")
    assert relays(host)
    end_all(host.directory / "run")
    eventually("it is gone", lambda: not relays(host))


def test_a_program_that_has_the_port_by_ipv6_keeps_it(lab: Lab) -> None:
    host = lab.host("host1", "192.0.2.1")
    script = "import socket; s = socket.create_server(('::1', 9000), family=socket.AF_INET6)\n"
    script += "print(1, flush=True)\n"
    script += "while True: c, _ = s.accept(); c.sendall(b'own own'); c.close()"
    program = lab.spawn(lab.inside(host.pid, ["python3", "-c", script]), stdout=subprocess.PIPE)
    assert program.stdout is not None
    assert program.stdout.readline()
    box = published(host, "web")
    lab.serve(host.pid, "web", str(box["netns"]))
    assert said(lab, host.pid, "::1", 9000) == "own"
    assert said(lab, host.pid, "127.0.0.1", 9000) == "web"


def test_ports_of_the_mesh(lab: Lab) -> None:
    cluster = Cluster(lab, 2)
    cluster.task("t2", 2, 11)
    for host in cluster.hosts:
        host.call("look_often", 1)
        eventually("it answers", lambda host=host: said(lab, host.pid, "::1") == "t2")
    (service,) = (each for each in cluster.base.services if each.network_id == INGRESS)
    ports = tuple(replace(port, at=("192.0.2.0/24",)) for port in service.ports)
    cluster.tell(DataplaneChanges(services=(replace(service, ports=ports),)))
    for host in cluster.hosts:
        assert said(lab, host.pid, "::1") == "ConnectionRefusedError"
        eventually("nothing is left", lambda host=host: not relays(host))
