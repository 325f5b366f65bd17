"""The routing mesh goes on serving while daemons restart, nodes drain and the leader changes."""

import json
import subprocess
import sys
from collections.abc import Callable

import pytest

from bench import idle_connections
from bench.cluster import host_processes
from shoal.tools.demo import web_image
from shoal.tools.demo.main import DEFAULT_CACHE
from shoal.tools.playground.layout import CLIENT
from tests.support.cluster import Cluster, Json, eventually
from tests.support.leader import leader
from tests.support.remains import end_daemon

pytestmark = pytest.mark.playground

PORT = 8086
HELD = 2


@pytest.fixture(scope="module")
def web(fragile: Cluster, tmp_path_factory: pytest.TempPathFactory) -> Cluster:
    """Four web servers behind a published port, a cluster of three."""
    archive = tmp_path_factory.mktemp("web") / "web.tar"
    web_image.build(archive, "web:1", DEFAULT_CACHE)
    fragile.load(archive)
    # A daemon that takes long to start, on a busy machine, must not make its node count as dead.
    fragile.docker("swarm", "update", "--dispatcher-heartbeat", "20s")
    fragile.docker("network", "create", "--driver", "overlay", "shop")
    options = ("--publish", f"{PORT}:80", "--network", "shop", "--stop-grace-period", "5s")
    fragile.create("web", *options, "--replicas", "4", image="web:1")
    fragile.running("web", 4)
    for host in fragile.hosts:
        eventually(f"{host} answers", lambda host=host: answers(fragile, host))
    return fragile


def answers(cluster: Cluster, host: str) -> bool:
    """Whether the port answers through a host."""
    url = f"http://{cluster.address(host)}:{PORT}/"
    return cluster.from_client("curl", "-fsS", "-m", "2", url).returncode == 0


def under_load(
    cluster: Cluster, work: Callable[[], None], port: int = PORT
) -> tuple[list[object], list[object]]:
    """Do something while requests come through every host: those that failed on new connections, and what
    happened to connections that were kept open."""
    urls = [f"http://{cluster.address(host)}:{port}/" for host in cluster.hosts]
    commands = [
        [sys.executable, "-m", "shoal.tools.demo.load", "--rate", "30", *urls],
        [sys.executable, "-m", "bench.held_connections", str(HELD), *urls],
    ]
    started = [
        cluster.playground.popen(CLIENT, each, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        for each in commands
    ]
    try:
        for process in started:
            assert process.stdout is not None
            assert process.stdout.readline() == "started\n"
        work()
        new, held = (json.loads(process.communicate(timeout=30)[0]) for process in started)
    finally:
        for process in started:
            process.kill()
            process.communicate()
    assert all(new[url]["answers"] > 0 for url in urls)
    assert held["answers"] > 0
    return [failure for url in urls for failure in new[url]["failures"]], held["events"]


@pytest.mark.long
def test_restarts_of_daemons_disturb_no_request(web: Cluster) -> None:
    tasks = {task["ID"] for task in web.running("web", 4)}

    def restart() -> None:
        web.playground.restart_daemon("host2")
        web.wait_ready(3)
        end_daemon(web, "host3")
        web.playground.restart_daemon("host3")
        web.wait_ready(3)

    assert under_load(web, restart) == ([], [])
    assert {task["ID"] for task in web.running("web", 4)} == tasks


@pytest.mark.long
def test_a_change_of_the_leader_disturbs_no_request(web: Cluster) -> None:
    assert under_load(web, lambda: kill_leader(web)) == ([], [])


def kill_leader(web: Cluster) -> None:
    """kill -9 of the leading manager; another one leads afterwards."""
    (old,) = (name for name, node in web.nodes().items() if node["ManagerStatus"].get("Leader"))
    (manager,) = (
        line for line in host_processes(web.playground, old).items() if "-m manager " in f"{line[1]} "
    )
    subprocess.run(["kill", "-KILL", str(manager[0])], check=True)
    web.wait_ready(3)


def test_a_drain_fails_no_request(web: Cluster) -> None:
    node = web.nodes()["host3"]["ID"]

    def drain() -> None:
        web.docker("node", "update", "--availability", "drain", "host3")
        eventually("its containers have ended", lambda: not web.client("host3").api.containers(), seconds=60)
        web.docker("node", "update", "--availability", "active", "host3")
        web.running("web", 4)

    failures, _ = under_load(web, drain)
    assert failures == []
    assert all(task["NodeID"] != node for task in web.running("web", 4))


@pytest.mark.long
def test_tasks_move_to_a_node_that_is_back_and_no_request_fails(web: Cluster) -> None:
    web.docker("node", "update", "--availability", "drain", "host3")
    eventually("host3 has no containers", lambda: not web.client("host3").api.containers(), seconds=60)
    web.docker("service", "update", "--detach", "--label-add", "shoal.rebalance=true", "web")

    def back() -> None:
        web.docker("node", "update", "--availability", "active", "host3")
        eventually("a task is on its way to host3", lambda: on_host3(web))
        kill_leader(web)
        eventually("host3 has its share", lambda: "host3" in web.spread(web.running("web", 4)), seconds=60)

    failures, _ = under_load(web, back)
    web.docker("service", "update", "--detach", "--label-rm", "shoal.rebalance", "web")
    assert failures == []


def test_a_canary_holds_an_update_until_it_is_promoted_and_no_request_fails(web: Cluster) -> None:
    def new_ones() -> int:
        return sum("COLOR=green" in env(task) for task in web.tasks_in("web", "running"))

    def release() -> None:
        flags = ("--canary", "1", "--update-order", "start-first", "--update-parallelism", "0")
        shoal(web, "service", "update", "--detach", "--env-add", "COLOR=green", *flags, "web")
        eventually("one task has the new version", lambda: new_ones() == 1)
        kill_leader(web)
        told = " ".join(shoal(web, "service", "explain", "web").split())
        promotion = f"`shoal -H {web.playground.host('host1').docker_host} canary promote web`"
        assert f"1 of 4 tasks have the new revision: run {promotion} to update the rest" in told
        assert new_ones() == 1
        shoal(web, "canary", "promote", "web")
        eventually("all have it", lambda: new_ones() == 4, seconds=60)

    failures, _ = under_load(web, release)
    assert failures == []


def shoal(cluster: Cluster, *words: str) -> str:
    """What the command prints."""
    command = [sys.executable, "-m", "shoal", "--host", cluster.playground.host("host1").docker_host, *words]
    return subprocess.run(command, check=True, capture_output=True, text=True, timeout=60).stdout


def env(task: Json) -> list[str]:
    """The variables that a task's spec has."""
    return task["Spec"]["ContainerSpec"].get("Env") or []


def on_host3(cluster: Cluster) -> list[Json]:
    """The tasks that should run there."""
    node = cluster.nodes()["host3"]["ID"]
    return [t for t in cluster.tasks("web", **{"desired-state": "running"}) if t.get("NodeID") == node]


@pytest.mark.long
def test_connections_that_idle_for_two_hours_live(web: Cluster) -> None:
    found = idle_connections.measure(web.playground, seconds=4.0)
    assert {name for name, _ in found["timeouts"]} >= {"host1", "asker", "server"}
    assert min(seconds for _, seconds in found["timeouts"]) > 2 * 3600
    assert found["lives"] == {"mesh": True, "service's address": True}


@pytest.mark.long
def test_tasks_that_come_and_go_with_the_load_fail_no_request(web: Cluster) -> None:
    scaled = {"max": 4, "min": 2, "connections": 1, "down-after": "1s"}
    labels = [f"--label=shoal.scale.{name}={value}" for name, value in scaled.items()]
    ready = ("--label=shoal.ready.http=80/", "--label=shoal.ready.interval=1s")
    web.create("scaled", "--publish", f"{PORT + 1}:80", *labels, *ready, image="web:1")
    web.running("scaled", 2)

    def scale() -> None:
        web.running("scaled", 4)
        kill_leader(web)
        few = "--label-add=shoal.scale.connections=1000"
        web.docker("service", "update", "--detach", few, "scaled")
        web.running("scaled", 2)

    failures, _ = under_load(web, scale, PORT + 1)
    assert failures == []


SERVE = "for port in 8100 8550 9099; do httpd -p $port -h /etc; done; exec sleep infinity"


@pytest.mark.long
def test_a_thousand_ports_follow_their_service_though_the_leader_dies(fragile: Cluster) -> None:
    fragile.wait_ready(3)
    old = leader(fragile, "host1")
    host, other = (each for each in fragile.hosts if each != old)

    def opened(port: int) -> bool:
        words = ("curl", "-sS", "-m", "3", f"http://{fragile.address(other)}:{port}/hostname")
        return fragile.from_client(*words).returncode == 0

    where = ("--constraint", f"node.hostname=={host}")
    fragile.create("many", "--publish", "8100-9099:8100-9099", *where, "--", "sh", "-c", SERVE, host=host)
    fragile.playground.kill(old)
    for port in (8100, 8550, 9099):
        eventually(f"port {port} is open", lambda port=port: opened(port))
    words = ("shoal", "network", "trace", "outside", f"{fragile.address(other)}:8550")
    told = fragile.playground.run(other, words).stdout
    assert "port 8550/tcp of every node routes to service many, here to " in told
    without = ("service", "update", "--detach", "--no-resolve-image", "--publish-rm", "8550")
    fragile.docker(*without, "many", host=host)
    eventually("port 8550 is closed", lambda: not opened(8550))
    assert all(eventually(f"port {port} is open", lambda port=port: opened(port)) for port in (8100, 9099))
    fragile.docker("service", "rm", "many", host=host)
    eventually("all are closed", lambda: not opened(8100) and not opened(9099))
    fragile.playground.start(old)
    fragile.wait_ready(3, host)
