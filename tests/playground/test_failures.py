"""Power loss, partitions and restarts: what the cluster does, and that each is mended afterwards."""

import re
import subprocess
import sys
import time
from pathlib import Path

import pytest

from cluster.api.consistency import parse
from shoal.client.engine.requests import Engine
from shoal.tools.playground.layout import CLIENT
from tests.support.cluster import Cluster, Json, docker_cli, eventually, playground
from tests.support.leader import leader
from tests.support.registries import push_web, start
from tests.support.restarts import restart_announced
from tests.support.tunnels import begun, ending, line, ran

pytestmark = pytest.mark.playground


@pytest.fixture(scope="module")
def image(mended: Cluster, tmp_path_factory: pytest.TempPathFactory) -> str:
    """nginx's image, from a registry in the client namespace."""
    start(mended.playground)
    return push_web(mended.playground, tmp_path_factory.mktemp("web"))


def write(cluster: Cluster, host: str, name: str) -> bool:
    """Write something through a host."""
    return bool(cluster.client(host).api.create_config(name, b"x"))


def test_the_leader_loses_power_and_comes_back(healthy: Cluster, image: str) -> None:
    cluster = healthy
    old = leader(cluster, "host1")
    survivors = [host for host in cluster.hosts if host != old]
    host = survivors[0]
    cluster.create("web", "--replicas", "6", "--publish", "8080:80", image=image, host=host)
    before = cluster.running("web", 6, host)
    write(cluster, host, "acknowledged")
    cluster.playground.kill(old)
    eventually("writes work again", lambda: write(cluster, host, f"after-{time.monotonic_ns()}"))
    assert leader(cluster, host) in survivors
    names = [config["Spec"]["Name"] for config in cluster.client(host).api.configs()]
    assert "acknowledged" in names

    down = eventually(
        f"{old} is down and unreachable",
        lambda: (
            (node := cluster.nodes(host)[old])["Status"]["State"] == "down"
            and node["ManagerStatus"]["Reachability"] == "unreachable"
            and node
        ),
    )
    dead = {task["ID"] for task in before if task["NodeID"] == down["ID"]}
    assert dead
    moved = eventually("its tasks run elsewhere", lambda: elsewhere(cluster, host, down["ID"], 6))
    assert {task["ID"] for task in before} - dead <= {task["ID"] for task in moved}  # the others ran on
    for survivor in survivors:
        for _ in range(6):
            assert cluster.fetch(survivor, 8080).endswith(" 1")

    cluster.playground.start(old)
    cluster.wait_ready(3, host)
    assert write(cluster, old, "through-the-returned")
    eventually(
        "it runs none of the tasks that were moved",
        lambda: (
            not dead & {c["Labels"]["com.docker.swarm.task.id"] for c in running_containers(cluster, old)}
        ),
    )
    assert len(cluster.tasks_in("web", "running", host)) == 6
    assert eventually("it serves the port", lambda: fetched(cluster, old, 8080))


@pytest.mark.long
def test_followed_logs_go_on_when_another_manager_leads(healthy: Cluster) -> None:
    old = leader(healthy, "host1")
    host = next(host for host in healthy.hosts if host != old)
    count = "i=0; while :; do i=$((i+1)); echo $i; sleep 0.05; done"
    where = f"node.hostname=={host}"
    healthy.create("count", "--constraint", where, "--", "sh", "-c", count, host=host)
    command = [docker_cli() or "docker", "--host", healthy.playground.host(host).docker_host]
    command += ["service", "logs", "--follow", "--raw", "count"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        try:
            seen = [int(process.stdout.readline()) for _ in range(20)]
            healthy.playground.kill(old)
            seen += [int(process.stdout.readline()) for _ in range(200)]
        finally:
            process.kill()
    assert seen == list(range(1, 221))
    healthy.playground.start(old)


def fetched(cluster: Cluster, host: str, port: int) -> str:
    """What a port answers, or nothing."""
    try:
        return cluster.fetch(host, port)
    except AssertionError:
        return ""


def running_containers(cluster: Cluster, host: str) -> list[Json]:
    """The containers that run on a host."""
    found: list[Json] = cluster.client(host).api.containers()
    return found


def elsewhere(cluster: Cluster, host: str, node: str, count: int) -> list[Json]:
    """The running tasks of `web`, once there are so many that are not on `node`."""
    found = [task for task in cluster.tasks_in("web", "running", host) if task["NodeID"] != node]
    return found if len(found) == count else []


def test_a_minority_refuses_writes_and_converges_after_the_heal(healthy: Cluster) -> None:
    cluster = healthy
    lonely = leader(cluster, "host1")  # the leader itself, who must step down
    others = [host for host in cluster.hosts if host != lonely]
    host = others[0]
    cluster.create("web", "--replicas", "3", host=host)
    cluster.running("web", 3, host)
    cluster.playground.partition(lonely, others)
    parted = time.monotonic()
    try:
        eventually("the majority goes on", lambda: write(cluster, host, f"m-{time.monotonic_ns()}"))
        written = cluster.client(host).api.configs()
        # The first may still reach the old leader's log; whether it took effect, nobody can say.
        status, _ = cluster.curl(lonely, "POST", "/configs/create", {"Name": "unsure", "Data": "eA=="})
        assert status == 503
        status, answer = cluster.curl(lonely, "POST", "/configs/create", {"Name": "lost", "Data": "eA=="})
        assert status == 503
        assert "does not have a leader" in answer["message"]
        status, answer = cluster.curl(lonely, "GET", "/services")  # reads are confirmed by the leader, too
        assert status == 503
        # unless the client asks for what this manager has, and is told how old that is
        engine = Engine(cluster.playground.host(lonely).docker_host, stale=True)
        alone = time.monotonic() - parted
        assert [service["Spec"]["Name"] for service in engine.get("/services")] == ["web"]
        word, fields = parse(engine.labels[-1])
        assert (word, fields["leader"]) == ("follower", "none")
        assert float(fields["age"].rstrip("s")) >= alone
        # its containers run on meanwhile
        assert len(running_containers(cluster, lonely)) == 1
        cluster.docker("service", "scale", "--detach", "web=4", host=host)
        eventually(
            "the majority replaces what it can't see",
            lambda: elsewhere(cluster, host, cluster.nodes(host)[lonely]["ID"], 4),
        )
    finally:
        cluster.playground.heal()
    cluster.wait_ready(3, host)
    for each in cluster.hosts:
        names = {config["Spec"]["Name"] for config in cluster.client(each).api.configs()}
        assert {config["Spec"]["Name"] for config in written} <= names
        assert "lost" not in names
    running = {task["ID"] for task in cluster.running("web", 4, lonely)}
    eventually(
        "only those tasks run that should",
        lambda: (
            running
            == {
                container["Labels"]["com.docker.swarm.task.id"]
                for each in cluster.hosts
                for container in running_containers(cluster, each)
            }
        ),
    )


def test_a_node_that_is_cut_off_from_the_leader_alone_is_served_by_another_manager(healthy: Cluster) -> None:
    first = leader(healthy, "host1")
    cut = next(host for host in healthy.hosts if host != first)
    there = ("--constraint", f"node.hostname=={cut}", "--restart-condition", "none")
    (task,) = healthy.run("batch", *there)
    healthy.playground.partition(cut, [first])
    try:
        # The leader's orders arrive, and the node's reports return.
        later = ("--no-resolve-image", "--detach", "--name", "later", "--init", *there)
        healthy.docker("service", "create", *later, "busybox", "sleep", "infinity", host=first)
        states = ("service", "ps", "--format", "{{.CurrentState}}")
        eventually("a new task runs", lambda: "Running" in healthy.docker(*states, "later", host=first))
        assert healthy.nodes(first)[cut]["Status"]["State"] == "ready"
    finally:
        healthy.playground.heal()
    assert [each["ID"] for each in healthy.running("batch", 1)] == [task["ID"]]


@pytest.mark.long
def test_nodes_that_lose_only_each_others_packets_are_named(healthy: Cluster) -> None:
    """All of them are ready, as each reaches the leader."""
    one, other = (host for host in healthy.hosts if host != leader(healthy, "host1"))
    healthy.playground.partition(one, [other])
    try:
        lost = re.compile(f"Node ({one}|{other}) loses packets from or to ({one}|{other}): containers there")
        eventually(
            "the overview says so",
            lambda: lost.search(str(healthy.curl("host1", "GET", "/shoal/overview")[1])),
        )
    finally:
        healthy.playground.heal()


CONNECTED = """
import socket, sys, time
s = socket.create_connection((sys.argv[1], 8080), 60); s.settimeout(60)
print("open", flush=True)
for line in sys.stdin:
    s.sendall(b"GET / HTTP/1.1\\r\\nHost: web\\r\\n\\r\\n")
    print(s.recv(4000).split(b"\\r\\n\\r\\n")[1].decode().strip(), flush=True)
"""


@pytest.mark.parametrize("way", ["restart", "stop"])
def test_containers_and_connections_outlive_the_daemon(healthy: Cluster, image: str, way: str) -> None:
    cluster = healthy
    host = next(host for host in cluster.hosts if host != leader(cluster, "host1"))
    (task,) = cluster.run(
        "web", "--publish", "8080:80", "--constraint", f"node.hostname=={host}", image=image
    )
    before = cluster.container(task)
    eventually("it answers", lambda: fetched(cluster, host, 8080))
    command = [sys.executable, "-c", CONNECTED, cluster.address(host)]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with cluster.playground.popen(CLIENT, command, **pipes) as connection:
        assert connection.stdin is not None
        assert connection.stdout is not None
        assert connection.stdout.readline() == "open\n"

        def ask() -> str:
            assert connection.stdin is not None
            assert connection.stdout is not None
            connection.stdin.write("\n")
            connection.stdin.flush()
            return connection.stdout.readline()

        assert ask().endswith(" 1\n")
        if way == "restart":
            restart_announced(cluster, host)
        else:
            cluster.playground.stop_daemon(host)  # SIGTERM
            pid = str(before["State"]["Pid"])
            assert cluster.playground.run(host, ["test", "-d", f"/proc/{pid}"]).returncode == 0
            assert ask().endswith(" 1\n")
            assert fetched(cluster, host, 8080)  # new connections, too
            cluster.playground.restart_daemon(host)
        assert ask().endswith(" 1\n")
        connection.stdin.close()
    cluster.wait_ready(3, "host1")
    assert [t["ID"] for t in cluster.running("web", 1)] == [task["ID"]]
    after = cluster.container(task)
    assert after["State"]["Pid"] == before["State"]["Pid"]
    assert after["State"]["StartedAt"] == before["State"]["StartedAt"]
    assert after["NetworkSettings"]["Networks"] == before["NetworkSettings"]["Networks"]
    assert fetched(cluster, host, 8080)


@pytest.mark.long
def test_a_nodes_address_changes_while_it_runs(healthy: Cluster, image: str) -> None:
    """As with DHCP: it is back at the new address before it counts as down, and then at the old one again."""
    cluster = healthy
    cluster.docker("network", "create", "--driver", "overlay", "shop")
    cluster.create("web", "--replicas", "3", "--publish", "8080:80", "--network", "shop", image=image)
    before = cluster.running("web", 3)
    host, old = "host3", cluster.address("host3")
    new = f"{old.rpartition('.')[0]}.77"
    for gone, come in ((old, new), (new, old)):
        change_address(cluster, host, gone, come)
        # Through the others' tunnels, and through its own to the others.
        for entry in (cluster.address("host1"), come):
            eventually(
                f"all three are reached through {entry}",
                lambda entry=entry: len({answered(cluster, entry) for _ in range(9)} - {""}) == 3,
            )
        eventually(
            "its manager is reached, too",
            lambda come=come: (
                (found := cluster.nodes()[host]["ManagerStatus"])["Addr"] == f"{come}:2377"
                and found["Reachability"] == "reachable"
            ),
        )
    assert {task["ID"] for task in cluster.running("web", 3)} == {task["ID"] for task in before}


SLOW_AGENT = """
import asyncio
from shoal.daemon.main import main
from shoal.daemon.swarm.member import Member

async def restart_agent(self):
    await self.agents.stop()
    await asyncio.sleep(3)
    await self.start_agent()

Member.restart_agent = restart_agent
main()
"""


@pytest.mark.long
def test_a_busy_node_keeps_its_tasks_when_its_address_changes(archive: Path) -> None:
    """Its agent takes longer than three heartbeats to restart."""
    with playground(hosts=2, managers=1, daemon=(sys.executable, "-c", SLOW_AGENT)) as cluster:
        cluster.load(archive)
        before = cluster.run("web", replicas=2)
        assert cluster.spread(before) == ["host1", "host2"]
        old = cluster.address("host2")
        change_address(cluster, "host2", old, f"{old.rpartition('.')[0]}.77")
        assert [task["ID"] for task in cluster.tasks("web")] == [task["ID"] for task in before]


def change_address(cluster: Cluster, host: str, old: str, new: str) -> None:
    """Replace a host's address, and wait until its node is ready at the new one."""
    script = (
        f"ip address delete {old}/24 dev eth0; ip address add {new}/24 dev eth0;"
        f"ip route replace default via {old.rpartition('.')[0]}.1"
    )
    assert cluster.playground.run(host, ["sh", "-c", script]).returncode == 0
    node = eventually(
        "it is registered where it is now",
        lambda: (found := cluster.nodes()[host])["Status"]["Addr"] == new and found,
    )
    assert node["Status"]["State"] == "ready"


def answered(cluster: Cluster, address: str) -> str:
    """The task that answers at an address, or nothing."""
    done = cluster.from_client("curl", "-fsS", "-m", "1", f"http://{address}:8080/")
    return str(done.stdout).split()[0] if done.returncode == 0 else ""


@pytest.mark.long
def test_a_stack_starts_in_order_though_the_leader_dies(healthy: Cluster) -> None:
    """With a hook, a job that goes before, and a service that is alive long before it is ready."""
    cluster, old = healthy, leader(healthy, "host1")
    host = next(host for host in cluster.hosts if host != old)

    def create(name: str, *options: str, script: str = "exec sleep infinity", **labels: str) -> None:
        said = [word for key, value in labels.items() for word in ("--label", f"shoal.{key}={value}")]
        place = ("--constraint", f"node.hostname=={host}")
        cluster.create(name, *place, *said, *options, "--", "sh", "-c", script, host=host)

    def task(name: str) -> Json:
        return cluster.tasks(name, host)[-1]

    waits = {"depends-on": "db:service_healthy,migrate:service_completed_successfully"}
    create("web", **waits)
    hooks = {"container.post-start": "touch /hooked", "container.pre-stop": "sh -c 'echo bye >/proc/1/fd/1'"}
    grace = ("--stop-grace-period", "3s")  # within which the hook has to end
    create("db", *grace, **{"ready.http": "80/ready", **hooks}, script="exec httpd -f -p 80 -h /")
    reason = "waits for db to be healthy and migrate to be created"
    eventually("web says for what it waits", lambda: task("web")["Status"].get("Err") == reason)
    cluster.playground.kill(old)
    eventually("there is another leader", lambda: leader(cluster, host) != old)
    create("migrate", "--mode", "replicated-job", script="sleep 1")
    reason = "waits for db to be healthy"
    eventually("web waits for db alone", lambda: task("web")["Status"].get("Err") == reason)
    eventually("db has a container", lambda: task("db")["Status"].get("ContainerStatus", {}).get("PID"))
    cluster.enter(task("db"), "until mv /hooked /ready; do sleep 0.1; done", host)
    cluster.running("web", 1, host)
    assert task("migrate")["Status"]["State"] == "complete"
    assert task("db")["Status"]["State"] == "running"

    cluster.enter(task("db"), "rm /ready", host)
    eventually("db is not ready", lambda: "not ready" in task("db")["Status"].get("Err", ""))
    cluster.enter(task("db"), "touch /ready", host)
    eventually("db is ready again", lambda: not task("db")["Status"].get("Err"))
    assert len(cluster.tasks("db", host)) == 1, "its container went on"
    cluster.docker("service", "update", "--detach", "--force", "db", host=host)
    logs = ("service", "logs", "--raw", "db")
    eventually("its hook has spoken", lambda: "bye" in cluster.docker(*logs, host=host))
    cluster.playground.start(old)


@pytest.mark.long
def test_a_command_outlives_the_leader_and_ends_with_its_node(healthy: Cluster) -> None:
    old = leader(healthy, "host1")
    host, there = (each for each in healthy.hosts if each != old)
    healthy.run("web", "--constraint", f"node.hostname=={there}")
    with begun(healthy, "exec", "web", "cat", host=host, bufsize=0) as client:
        assert client.stdin is not None
        client.stdin.write(b"before\n")
        assert line(client) == "before"
        healthy.playground.kill(old)
        assert ran(healthy, "exec", "web", "echo", "during", host=host) == (0, b"during\n", "")
        client.stdin.write(b"after\n")
        assert line(client) == "after"
        healthy.playground.kill(there)
        code, errors = ending(client)
        assert code == 1
        assert f"on node {there} was lost" in errors
