"""A port of the routing mesh and one of the host's own programs or containers: who had it first keeps it."""

import subprocess

import pytest
from msgspec.structs import replace

from cluster.protocol.dataplane import DataplaneChanges
from cluster.values.ports import Protocol
from netplane.model import Attachment, HostPort, SandboxSpec
from tests.host.netplane.lab_cluster import INGRESS, PORT, Cluster
from tests.support.cluster import eventually
from tests.support.network_lab import Host, Lab, PlaneError

pytestmark = pytest.mark.host


def published(name: str, address: str = "") -> SandboxSpec:
    """A container of the node alone, with the mesh's port."""
    return SandboxSpec(
        id=name,
        hostname=name,
        attachments=(Attachment("bridge"),),
        host_ports=(HostPort(Protocol.TCP, PORT, 80, address),),
    )


def own(lab: Lab, host: Host, address: str) -> str:
    """Who answers on the host itself."""
    (answer,) = lab.peer(host.pid, "ask", address, PORT, 1, "tcp", 0)
    return str(answer).partition(" ")[0]


def test_a_program_keeps_its_port_until_it_is_gone(lab: Lab) -> None:
    cluster = Cluster(lab, 2)
    first, second = cluster.hosts
    cluster.task("t2", 2, 11)
    cluster.tell(DataplaneChanges(removed_services=((INGRESS, "web"),)))
    first.call("look_often", 0.2)
    program = lab.begin(first.pid, "serve", "program", PORT)
    assert program.stdout is not None
    assert program.stdout.readline()
    cluster.tell(DataplaneChanges(services=cluster.base.services))
    assert cluster.through(1)[0].startswith("program ")
    assert own(lab, first, "127.0.0.1") == "program"
    assert cluster.through(2)[0].startswith("t2 ")
    (tcp, udp) = first.call("taken")
    assert (tcp["protocol"], tcp["port"], tcp.get("address", "")) == ("tcp", PORT, "")
    assert tcp["holder"].endswith(f"(process {program.pid})")
    assert udp["protocol"] == "udp"  # the server answers by both
    assert second.call("taken") == []
    program.kill()
    program.wait()
    first.kill_plane()  # as with the machine: the mesh is back before the program
    first.start_plane()
    first.call("look_often", 3600)
    first.call("join", "node1", first.address, 4789)
    first.apply(replace(cluster.base, endpoints=tuple(cluster.endpoints.values())))
    lab.serve(first.pid, "program", port=PORT)
    assert cluster.through(1)[0].startswith("program ")
    first.call("look_often", 0.2)
    first.run(f"kill $(ss -Hltnp sport = {PORT} | grep -o 'pid=[0-9]*' | cut -d= -f2)")
    eventually("the mesh takes the port", lambda: cluster.through(1)[0].startswith("t2 "))
    eventually("the managers are told", lambda: first.call("taken") == [])


def test_a_program_on_loopback_keeps_that_alone(lab: Lab) -> None:
    """As systemd-resolved does on 127.0.0.53."""
    cluster = Cluster(lab, 1)
    (host,) = cluster.hosts
    cluster.task("t1", 1, 10)
    cluster.tell(DataplaneChanges(removed_services=((INGRESS, "web"),)))
    listener = "import socket; s = socket.create_server(('127.0.0.53', 8080)); print('ready', flush=True)\n"
    listener += "while True: c, _ = s.accept(); c.sendall(b'stub stub'); c.close()"
    program = lab.spawn(lab.inside(host.pid, ["python3", "-c", listener]), stdout=subprocess.PIPE)
    assert program.stdout is not None
    assert program.stdout.readline() == b"ready\n"
    cluster.tell(DataplaneChanges(services=cluster.base.services))
    assert cluster.through(1)[0].startswith("t1 ")
    assert own(lab, host, "127.0.0.53") == "stub"
    assert own(lab, host, "127.0.0.1") == "t1"
    assert [each["address"] for each in host.call("taken")] == ["127.0.0.53"]


def test_no_program_listens_on_a_port_of_the_mesh(lab: Lab) -> None:
    cluster = Cluster(lab, 1)
    refused = cluster.hosts[0].run(
        f"python3 -c 'import socket; socket.create_server((\"\", {PORT}))' 2>&1", check=False
    )
    assert "Address already in use" in refused
    cluster.hosts[0].call("leave")
    cluster.hosts[0].run(f"python3 -c 'import socket; socket.create_server((\"\", {PORT}))'")


def test_a_container_and_the_mesh(lab: Lab) -> None:
    """Neither takes the other's port."""
    cluster = Cluster(lab, 2)
    first, second = cluster.hosts
    cluster.task("t2", 2, 11)
    for address in ("", "192.0.2.1", "127.0.0.1"):
        with pytest.raises(PlaneError, match=r"already allocated \(a service publishes it on every node\)"):
            first.create(published("late", address))
    cluster.tell(DataplaneChanges(removed_services=((INGRESS, "web"),)))
    first.call("look_often", 0.2)
    lab.serve(first.pid, "early", first.create(published("early"))["netns"])
    second_box = second.create(published("partly", "127.0.0.1"))
    lab.serve(second.pid, "partly", second_box["netns"])
    cluster.tell(DataplaneChanges(services=cluster.base.services))
    assert cluster.through(1)[0].startswith("early ")
    assert cluster.through(2)[0].startswith("t2 ")
    assert own(lab, second, "127.0.0.1") == "partly"
    assert [(each["holder"], each.get("address", "")) for each in first.call("taken")] == [
        ("container early", "")
    ]
    first.call("remove", "early")
    eventually("the mesh takes the port", lambda: cluster.through(1)[0].startswith("t2 "))
    with pytest.raises(PlaneError, match="already allocated"):
        first.create(published("early"))


def test_a_service_goes_from_host_mode_to_the_mesh(lab: Lab) -> None:
    """The port leads to it as soon as the old task is gone."""
    cluster = Cluster(lab, 1)
    (host,) = cluster.hosts
    cluster.task("t1", 1, 10)
    cluster.tell(DataplaneChanges(removed_services=((INGRESS, "web"),)))
    host.call("look_never")
    host.create(replace(published("old"), task_id="old-task"))
    cluster.tell(DataplaneChanges(services=cluster.base.services))
    assert [each["holder"] for each in host.call("taken")] == ["task old-task"]
    host.call("remove", "old")
    eventually("the mesh takes the port", lambda: cluster.through(1)[0].startswith("t1 "))
