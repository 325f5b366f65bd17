"""Published ports, from a client outside the cluster: on every host, or at chosen addresses only."""

import json
import subprocess
import sys
from functools import partial
from pathlib import Path

import pytest

from shoal.tools.playground.layout import CLIENT
from tests.support.cluster import Cluster, eventually

pytestmark = pytest.mark.playground

ECHO = """
import socket
s = socket.socket(socket.AF_INET, socket.SOCK_DGRAM); s.bind(("", 53)); print("ready", flush=True)
while True:
    data, client = s.recvfrom(200)
    s.sendto(f"{client[0]} ".encode() + data, client)
"""
ASK = """
import socket, sys
s = socket.socket(socket.AF_INET, socket.SOCK_DGRAM); s.settimeout(2)
s.sendto(b"hello\\n", (sys.argv[1], int(sys.argv[2])))
print(s.recv(200).decode().strip())
"""

_GREET = """print("ready", flush=True)
while True:
    client, _ = s.accept(); client.recv(999); client.sendall(b"the node's own"); client.close()
"""


def answered(cluster: Cluster, host: str, port: int) -> str:
    """What a published port answers through a host, as soon as it does."""
    return eventually(f"{host}:{port} answers", lambda: cluster.fetch(host, port))


def test_every_host_answers_and_the_client_is_known(cluster: Cluster, web_image: str) -> None:
    options = ("--publish", "8080:80", "--constraint", "node.hostname!=host3")
    tasks = cluster.run("web", *options, image=web_image, replicas=2)
    names = {cluster.container(task)["Config"]["Hostname"] for task in tasks}

    def spread(host: str) -> bool:
        """Over both tasks. In its first second one is spared, if the other serves."""
        answers = [answered(cluster, host, 8080).split() for _ in range(6)]
        assert {(client, version) for _, client, version in answers} == {("203.0.113.10", "1")}
        return {name for name, _, _ in answers} == names

    for host in cluster.hosts:  # host3 has no task
        eventually(f"{host} leads to both tasks", partial(spread, host))
    assert cluster.docker("service", "ls", "--format", "{{.Ports}}") == "*:8080->80/tcp"


def test_udp(cluster: Cluster) -> None:
    (task,) = cluster.run("echo", "--publish", "5353:53/udp", "--constraint", "node.hostname==host1")
    inside = ["nsenter", "-t", str(cluster.container(task)["State"]["Pid"]), "-n", sys.executable, "-c", ECHO]
    with cluster.playground.popen("host1", inside, stdout=subprocess.PIPE) as server:
        try:
            assert server.stdout is not None
            assert server.stdout.readline() == "ready\n"
            for host in cluster.hosts:
                words = (sys.executable, "-c", ASK, cluster.address(host), "5353")
                said = eventually(f"{host} answers", lambda words=words: cluster.from_client(*words).stdout)
                assert said == "203.0.113.10 hello\n"
        finally:
            server.terminate()


def test_a_port_is_published_once_and_given_back(cluster: Cluster) -> None:
    cluster.create("one", "--replicas", "0", "--publish", "8081:80")
    words = (
        "service",
        "create",
        "--detach",
        "--no-resolve-image",
        "--name",
        "two",
        "--publish",
        "8081:80",
        "busybox",
    )
    assert "port '8081' is already in use by service 'one'" in cluster.refused(*words)
    cluster.docker("service", "rm", "one")
    cluster.docker(*words)


def test_ports_that_shoal_needs_are_refused(cluster: Cluster, tmp_path: Path) -> None:
    """However they are asked for: the cluster would lose its managers."""
    cluster.create("web", "--replicas", "0")
    new = ("service", "create", "--detach", "--no-resolve-image", "busybox")
    stack = tmp_path / "stack.yml"
    for what in ("2377/tcp", "4789/udp", "4787/udp", "4788/udp", "7946/tcp"):  # the last is `image-port`
        port, _, protocol = what.partition("/")
        for mode in ("ingress", "host"):
            wanted = f"mode={mode},published={port},target=80,protocol={protocol}"
            said = cluster.refused(*new[:-1], "--publish", wanted, "busybox")
            assert f"Shoal itself needs {what}" in said
            assert f"needs {what}" in cluster.refused("service", "update", "--publish-add", wanted, "web")
        stack.write_text(f'services: {{web: {{image: busybox, ports: ["{port}:80/{protocol}"]}}}}')
        assert f"needs {what}" in cluster.refused("stack", "deploy", "-c", str(stack), "shop")
        said = cluster.refused("run", "--rm", "-p", f"{port}:80/{protocol}", "busybox", "true")
        assert f"{what} is needed by Shoal itself on this node" in said
    cluster.docker("network", "rm", "shop_default")


def test_a_port_chosen_by_the_cluster(cluster: Cluster, web_image: str) -> None:
    cluster.run("web", "--publish", "target=80", image=web_image)
    (port,) = cluster.inspect("service", "web")["Endpoint"]["Ports"]
    assert 30000 <= port["PublishedPort"] <= 32767
    assert answered(cluster, "host2", port["PublishedPort"]).endswith(" 1")


def test_ports_are_added_and_taken_away_by_updates(cluster: Cluster, web_image: str) -> None:
    (task,) = cluster.run("web", "--publish", "8082:80", image=web_image)
    assert answered(cluster, "host1", 8082)
    cluster.update("web", "--publish-rm", "80", "--publish-add", "8083:80")
    assert answered(cluster, "host3", 8083)
    eventually("8082 is closed", lambda: closed(cluster, "host1", 8082))
    assert task["ID"]


def closed(cluster: Cluster, host: str, port: int) -> bool:
    """Whether nothing answers at a port."""
    return bool(
        cluster.from_client("curl", "-s", "-m", "1", f"http://{cluster.address(host)}:{port}/").returncode
    )


def test_scaling_under_load_fails_no_request(cluster: Cluster, web_image: str) -> None:
    cluster.create(
        "web", "--publish", "8084:80", "--replicas", "3", "--stop-grace-period", "5s", image=web_image
    )
    cluster.running("web", 3)
    for host in cluster.hosts:
        answered(cluster, host, 8084)
    urls = [f"http://{cluster.address(host)}:8084/" for host in cluster.hosts]
    command = [sys.executable, "-m", "shoal.tools.demo.load", "--rate", "40", *urls]
    load = cluster.playground.popen(CLIENT, command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    with load:
        assert load.stdout is not None
        assert load.stdout.readline() == "started\n"
        cluster.docker("service", "scale", "--detach", "web=12")
        cluster.running("web", 12)
        names: set[str] = set()
        for _ in range(200):  # until the new ones have had their share of the load
            names |= {cluster.fetch(host, 8084).split()[0] for host in cluster.hosts}
            if len(names) == 12:
                break
        assert len(names) == 12
        cluster.docker("service", "scale", "--detach", "web=3")
        cluster.running("web", 3)
        eventually(
            "their containers end",
            lambda: sum(len(cluster.client(host).api.containers()) for host in cluster.hosts) == 3,
        )
        out, _ = load.communicate(timeout=20)
    result = json.loads(out)
    for url in urls:
        assert result[url]["failures"] == []
        assert result[url]["answers"] > 20
    assert len(set().union(*(result[url]["tasks"] for url in urls))) >= 10


def test_an_update_under_load_fails_no_request(cluster: Cluster, web_image: str) -> None:
    options = ("--publish", "8085:80", "--stop-grace-period", "5s", "--update-monitor", "200ms")
    cluster.create("web", *options, "--replicas", "3", "--update-order", "start-first", image=web_image)
    cluster.running("web", 3)
    for host in cluster.hosts:
        answered(cluster, host, 8085)
    urls = [f"http://{cluster.address(host)}:8085/" for host in cluster.hosts]
    command = [sys.executable, "-m", "shoal.tools.demo.load", "--rate", "40", *urls]
    load = cluster.playground.popen(CLIENT, command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    with load:
        assert load.stdout is not None
        assert load.stdout.readline() == "started\n"
        cluster.docker("service", "update", "--quiet", "--no-resolve-image", "--env-add", "A=b", "web")
        out, _ = load.communicate(timeout=20)
    result = json.loads(out)
    assert [result[url]["failures"] for url in urls] == [[], [], []]


def test_a_program_of_a_node_keeps_its_port(cluster: Cluster) -> None:
    """And the service's tasks name the node and the program."""
    serve = [sys.executable, "-c", f"import socket; s = socket.create_server(('', 8086)); {_GREET}"]
    with cluster.playground.popen("host2", serve, stdout=subprocess.PIPE) as program:
        try:
            assert program.stdout is not None
            assert program.stdout.readline() == "ready\n"
            cluster.create("web", "--publish", "8086:80")
            said = cluster.complaint("web")
            assert "port 8086/tcp is not open on node host2: python" in said
            greeting = cluster.from_client(
                "curl", "-s", "--http0.9", f"http://{cluster.address('host2')}:8086/"
            )
            assert greeting.stdout == "the node's own"
            host_mode = "mode=host,published=8086,target=80,protocol=tcp"
            cluster.docker("service", "update", "--detach", "--publish-rm", "80", "web")
            cluster.create("own", "--publish", host_mode, "--constraint", "node.hostname==host2")
            assert "8086/tcp is in use by python" in cluster.complaint("own")
        finally:
            program.terminate()
    cluster.running("own", 1)


def test_a_port_of_a_service_is_refused_to_containers(cluster: Cluster) -> None:
    cluster.run("web", "--publish", "8087:80")
    rules = ["nft", "list", "table", "ip", "shoal"]
    eventually("host3 knows", lambda: "port_tcp_8087" in cluster.playground.run("host3", rules).stdout)
    said = cluster.refused("run", "--rm", "-p", "8087:80", "busybox", "true", host="host3")
    assert "port is already allocated" in said
    assert "a service publishes it on every node" in said


def test_a_port_of_the_mesh_is_open_where_the_label_says(cluster: Cluster, web_image: str) -> None:
    cluster.run(
        "web",
        "--publish",
        "8080:80",
        "--label",
        "shoal.publish.8080=" + cluster.address("host1"),
        image=web_image,
    )

    def open_at(port: int = 8080) -> list[str]:
        found = []
        for host in cluster.hosts:
            done = cluster.from_client("curl", "-fsS", "-m", "3", f"http://{cluster.address(host)}:{port}/")
            assert done.returncode in (0, 7), done.stderr  # answered, or refused at once
            found += [host] if done.returncode == 0 else []
        return found

    def becomes(*hosts: str) -> None:
        eventually(f"the port is open at {hosts}", lambda: open_at() == list(hosts))

    becomes("host1")
    (task,) = cluster.tasks_in("web", "running")
    uplink = cluster.playground.run(
        "host2", ["sh", "-c", f"ip -o -4 addr | grep -F {cluster.address('host2')}/ | cut -d' ' -f2"]
    ).stdout.split()[0]
    for label, hosts in (
        (f"{cluster.address('host2')},{cluster.address('host3')}", ("host2", "host3")),
        ("192.0.2.0/24", ("host1", "host2", "host3")),
        ("lo", ()),
        (uplink, ("host1", "host2", "host3")),
    ):
        cluster.docker("service", "update", "--detach", "--label-add", f"shoal.publish.8080={label}", "web")
        becomes(*hosts)
    cluster.docker("service", "update", "--detach", "--label-rm", "shoal.publish.8080", "web")
    becomes(*cluster.hosts)
    assert [found["ID"] for found in cluster.tasks_in("web", "running")] == [task["ID"]]
    words = ("service", "update", "--detach", "--label-add", "shoal.publish=10.0.0.1/99", "web")
    assert "list at most 32 IP addresses, subnets or names of interfaces" in cluster.refused(*words)


def test_a_node_leads_connections_to_its_own_tasks(cluster: Cluster, web_image: str) -> None:
    """And rules that somebody takes away are back before the next request."""
    cluster.run(
        "web",
        "--publish",
        "8083:80",
        "--constraint",
        "node.hostname!=host3",
        "--mode",
        "global",
        "--label",
        "shoal.publish.policy=local-first",
        replicas=2,
        image=web_image,
    )
    eventually("every node answers", lambda: all(cluster.fetch(host, 8083) for host in cluster.hosts))

    def servers(host: str) -> set[str]:
        return {str(cluster.fetch(host, 8083)) for _ in range(8)}

    def preferred() -> list[set[str]]:
        """One server for each of the two nodes, their own; a task that just began to serve is spared."""
        own = [servers("host1"), servers("host2")]
        return own if [len(each) for each in own] == [1, 1] and own[0] != own[1] else []

    one, two = eventually("each node leads to its own task", preferred)
    assert servers("host3") <= one | two
    cluster.docker("service", "update", "--detach", "--label-add", "shoal.publish.policy=local", "web")
    url = f"http://{cluster.address('host3')}:8083/"
    eventually(
        "the node without a task refuses",
        lambda: cluster.from_client("curl", "-fsS", "-m", "3", url).returncode == 7,
    )
    cluster.playground.run("host1", ["nft", "flush", "ruleset"])
    eventually(
        "the rules are back",
        lambda: (
            "port_tcp_8083" in cluster.playground.run("host1", ["nft", "list", "table", "ip", "shoal"]).stdout
        ),
    )
    assert servers("host1") == one
    inside = cluster.playground.run("host1", ["nft", "list", "set", "ip", "shoal", "control_ports"]).stdout
    assert "2377" in inside


def test_a_port_of_its_own_host_is_open_where_the_label_says(cluster: Cluster, web_image: str) -> None:
    publish = ("--publish", "published=8081,target=80,mode=host", "--constraint", "node.hostname==host1")
    cluster.run("web", *publish, "--label", f"shoal.publish={cluster.address('host1')}", image=web_image)
    assert answered(cluster, "host1", 8081)
    inside = cluster.playground.run("host1", ["curl", "-sS", "-m", "3", "http://127.0.0.1:8081/"])
    assert inside.returncode == 7, inside.stdout + inside.stderr
    publish = ("--publish", "published=8082,target=80,mode=host", "--constraint", "node.hostname==host1")
    cluster.create("other", *publish, "--label", f"shoal.publish={cluster.address('host2')}", image=web_image)
    assert "is to be open at" in cluster.complaint("other")
