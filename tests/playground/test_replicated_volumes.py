"""Replicated volumes move with their task, outlive its node, and are managed by `shoal volume`."""

import json
import tarfile
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import pytest

from tests.support.cluster import Cluster, Json, eventually, playground
from tests.support.shapes import shape
from tests.support.shoal_command import attempt, shoal
from worker.runtime.spawn import find

pytestmark = [
    pytest.mark.playground,
    pytest.mark.long,
    pytest.mark.skipif(find("rsync") is None, reason="such volumes need rsync: `make setup` installs it"),
]

COUNT = (
    "trap exit TERM; touch /data/log; n=$(wc -l </data/log); "
    "while :; do n=$((n+1)); echo $n >>/data/log; sleep 0.1; done"
)


@pytest.fixture
def counter(fragile: Cluster) -> Iterator[Json]:
    """Its running task. It writes each number once, and goes on from the last one that it finds."""
    fragile.wait_ready(3)
    fragile.create("counter", *mount("numbers"), "--", "sh", "-c", COUNT)
    (task,) = fragile.running("counter", 1)
    fragile.enter(task, "until [ -s /data/log ]; do usleep 50000; done")
    yield task
    for host in fragile.hosts:
        fragile.docker("node", "update", "--availability", "active", host)
    fragile.docker("service", "rm", "counter")
    eventually(
        "the volume is removed", lambda: not fragile.attempt("volume", "rm", "-f", "numbers").returncode
    )
    eventually("no host has it", lambda: not any(folders(fragile)))


def mount(name: str, *options: str) -> tuple[str, str]:
    return "--mount", ",".join(
        (
            "type=volume",
            f"source={name}",
            "target=/data",
            "volume-driver=shoal",
            "volume-opt=every=5s",
            *options,
        )
    )


def folders(cluster: Cluster) -> list[str]:
    names = ("volume", "ls", "--quiet", "--filter", "name=numbers")
    return [host for host in cluster.hosts if cluster.docker(*names, host=host)]


def numbers(cluster: Cluster, task: Json, host: str = "host1") -> list[int]:
    return [int(line) for line in cluster.enter(task, "cat /data/log", host).split()]


def status(cluster: Cluster, host: str = "host1") -> dict[str, str]:
    """As `docker volume inspect` tells."""
    found: dict[str, str] = cluster.inspect("volume", "numbers", host).get("Status") or {}
    return found


def copied(cluster: Cluster, host: str = "host1") -> list[str]:
    """The hosts that have a copy."""
    return [
        key.removeprefix("copy on ") for key, age in status(cluster, host).items() if age.endswith(" old")
    ]


LOCAL = "type=volume,source=notes,target=/d"
REPLICATED = f"{LOCAL},volume-driver=shoal,volume-opt=every=5s"


def notes(cluster: Cluster) -> Json:
    return dict(json.loads(shoal(cluster, "volume", "inspect", "notes"))[0])


def test_a_local_volume_becomes_the_cluster_s(fragile: Cluster, tmp_path: Path) -> None:
    """It comes first, as it expects a cluster without other volumes."""
    fragile.wait_ready(3)
    fragile.create("db", "--mount", LOCAL, "--constraint", "node.hostname==host2")
    fragile.enter(fragile.running("db", 1)[0], "echo kept >/d/note")

    change = ("service", "update", "--detach", "--mount-add", REPLICATED, "--replicas", "1", "db")
    eventually("the plan is refused", lambda: attempt(fragile, "plan", *change).returncode, seconds=60)
    assert " volume convert notes`" in attempt(fragile, *change).stderr
    shoal(fragile, "service", "scale", "db=0")
    convert = ("volume", "convert", "notes", "--opt", "every=5s")
    eventually("it is converted", lambda: not attempt(fragile, *convert).returncode)
    shoal(fragile, *change)
    assert fragile.enter(fragile.running("db", 1)[0], "cat /d/note") == "kept"
    assert shoal(fragile, "volume", "ls", "--format", "{{.Name}} {{.Node}} {{.Services}}") == "notes host2 db"

    archive = tmp_path / "notes.tar"
    shoal(fragile, "volume", "export", "notes", str(archive))
    with tarfile.open(archive) as saved:
        assert "note" in [Path(name).name for name in saved.getnames()]
    assert "in use" in attempt(fragile, "volume", "import", "notes", str(archive)).stderr

    eventually("there is a copy", lambda: any(each["Time"] for each in notes(fragile)["Copies"]))
    shoal(fragile, "service", "scale", "db=0")
    failover = ("volume", "failover", "--force", "notes")
    eventually("a copy takes over", lambda: "is missing" in attempt(fragile, *failover).stdout)
    health = attempt(fragile, "cluster", "health")
    assert health.returncode == 3
    assert "volume notes failed over from host2" in health.stdout.lower()
    assert "is missing" in shoal(fragile, "audit", "--filter", "kind=volume")
    shoal(fragile, "volume", "acknowledge", "notes")
    assert "failed over" not in attempt(fragile, "cluster", "health").stdout

    shoal(fragile, "volume", "import", "notes", str(archive))
    eventually("it is listed", lambda: "import" in [each["Reason"] for each in notes(fragile)["SetAside"]])
    for each in notes(fragile)["SetAside"]:
        shoal(fragile, "volume", "rm", "notes", "--set-aside", each["ID"])
    shoal(fragile, "service", "rm", "db")
    shoal(fragile, "volume", "rm", "--force", "notes")
    assert shoal(fragile, "volume", "ls", "--quiet") == ""


def test_a_drained_nodes_task_goes_on_elsewhere_with_every_number(fragile: Cluster, counter: Json) -> None:
    task = counter
    for _ in range(2):
        before = numbers(fragile, task)[-1]
        eventually("it counts on", lambda task=task, before=before: numbers(fragile, task)[-1] > before)
        fragile.docker("node", "update", "--availability", "drain", old := fragile.host_of(task))
        task = fragile.replaced("counter", task)
        assert fragile.host_of(task) != old
        written = numbers(fragile, task)
        assert written == list(range(1, len(written) + 1))
        assert len(written) > before
        fragile.docker("node", "update", "--availability", "active", old)


def test_a_user_has_the_newest_copy_take_the_place_of_a_lost_node(fragile: Cluster, counter: Json) -> None:
    lost = fragile.host_of(counter)
    eventually("there is a copy", lambda: copied(fragile))
    before = len(numbers(fragile, counter))
    eventually("there is one with these numbers", lambda: newer(fragile, before))
    other = next(host for host in fragile.hosts if host != lost)
    fragile.playground.kill(lost)
    try:
        failover = ("POST", "/shoal/volumes/numbers/failover")
        eventually(
            "it may still write", lambda: "may still be running" in str(fragile.curl(other, *failover, {}))
        )
        assert fragile.curl(other, *failover, {"Force": True})[0] == 200
        task = successor(fragile, counter, other)
        found = numbers(fragile, task, other)
        assert found == list(range(1, len(found) + 1))
        assert len(found) > before
    finally:
        fragile.playground.start(lost)
    fragile.wait_ready(3, other)
    assert status(fragile)["content"] == f"on {fragile.host_of(task)}", "the lost node's is of the past"
    eventually("and is set aside", lambda: any(key.startswith("set aside") for key in status(fragile)))
    found = numbers(fragile, task)
    assert found == list(range(1, len(found) + 1))


def test_a_machine_that_stops_leaves_its_last_writes_and_its_other_tasks_to_others(
    fragile: Cluster, counter: Json
) -> None:
    lost = fragile.host_of(counter)
    others = [host for host in fragile.hosts if host != lost]
    for host in others:
        fragile.docker("node", "update", "--availability", "pause", host)
    closing = "trap 'until [ -e /data/go ]; do sleep 0.1; done; echo closed >/data/end; exit' TERM"
    rarely = "type=volume,source=rare,target=/data,volume-driver=shoal,volume-opt=every=1h"
    script = f"{closing}; while :; do sleep 0.1; done"
    (slow,) = fragile.run("slow", "--mount", rarely, "--stop-grace-period", "2m", "--", "sh", "-c", script)
    fragile.run("front", "--stop-grace-period", "0s", "--", "sleep", "1d")
    for host in others:
        fragile.docker("node", "update", "--availability", "active", host)

    def holders() -> list[str]:
        told = fragile.inspect("volume", "rare", lost).get("Status") or {}
        return [key.removeprefix("copy on ") for key, age in told.items() if age.endswith(" old")]

    def elsewhere() -> bool:
        return any(each["NodeID"] != slow["NodeID"] for each in fragile.tasks_in("front", "running"))

    (holder,) = eventually("there is a copy", holders)
    go = fragile.inspect("volume", "rare", lost)["Mountpoint"] + "/go"
    try:
        fragile.playground.run(lost, ["sh", "-c", "kill -s PWR $(cat /run/shoald.pid)"])
        eventually("the task without data runs elsewhere", elsewhere)
        assert [each["ID"] for each in fragile.tasks("slow")] == [slow["ID"]]
        fragile.playground.run(lost, ["touch", go])
        fragile.playground.stop_daemon(lost)
        end = fragile.inspect("volume", "rare", holder)["Mountpoint"] + "/end"
        eventually(
            "the copy is whole", lambda: fragile.playground.run(holder, ["cat", end]).stdout == "closed\n"
        )
    finally:
        fragile.playground.kill(lost)
        fragile.playground.start(lost)
        fragile.wait_ready(3, others[0])
        fragile.docker("service", "rm", "slow", "front")
        eventually("it is removed", lambda: not fragile.attempt("volume", "rm", "-f", "rare").returncode)


def successor(cluster: Cluster, old: Json, host: str) -> Json:
    """Wait until another task runs in place of this one; `host` is up."""

    def others() -> list[Json]:
        return [task for task in cluster.tasks_in("counter", "running", host) if task["ID"] != old["ID"]]

    return eventually("another task runs", others, seconds=60)[0]


def newer(cluster: Cluster, than: int) -> bool:
    """Whether a host has a copy with more numbers."""
    for host in copied(cluster):
        folder = cluster.inspect("volume", "numbers", host)["Mountpoint"]
        text = cluster.playground.run(host, ["tail", "-n", "1", f"{folder}/log"]).stdout
        if text.strip() and int(text) > than:
            return True
    return False


def test_a_move_goes_on_under_another_leader(fragile: Cluster, counter: Json) -> None:
    old = fragile.host_of(counter)
    leader = next(
        name for name, each in fragile.nodes().items() if each.get("ManagerStatus", {}).get("Leader")
    )
    other = next(host for host in fragile.hosts if host not in (old, leader))
    fragile.docker("node", "update", "--availability", "drain", old, host=other)
    fragile.playground.restart_daemon(leader)
    task = successor(fragile, counter, other)
    found = numbers(fragile, task, other)
    assert found == list(range(1, len(found) + 1))


def test_two_services_never_have_one_volume(fragile: Cluster, counter: Json) -> None:
    fragile.create("rival", *mount("numbers"), "--", "sleep", "infinity")
    try:
        assert "is in use by task counter.1" in fragile.complaint("rival")
    finally:
        fragile.docker("service", "rm", "rival")


def test_no_other_node_makes_a_second_volume_of_the_name_or_removes_it(
    fragile: Cluster, counter: Json
) -> None:
    owner = fragile.host_of(counter)
    eventually("there is a copy", lambda: copied(fragile))
    read = (
        "run",
        "--rm",
        "--pull",
        "never",
        "--volume",
        "numbers:/d",
        "busybox",
        "head",
        "-n",
        "1",
        "/d/log",
    )
    for host in fragile.hosts:
        if host == owner:
            assert fragile.docker(*read, host=host) == "1"
        else:
            assert f"is on {owner}, not on this node" in fragile.refused(*read, host=host)
            assert f"is on {owner}" in fragile.refused("volume", "create", "numbers", host=host)
            assert fragile.docker("volume", "create", "--driver", "shoal", "numbers", host=host) == "numbers"
        assert not fragile.docker("volume", "ls", "--quiet", "--filter", "dangling=true", host=host)
    assert sorted(folders(fragile)) == sorted([owner, *copied(fragile)])
    fragile.docker("service", "scale", "counter=0")
    for host in fragile.hosts:
        assert "volume is in use" in fragile.refused("volume", "rm", "--force", "numbers", host=host)


def test_a_volume_that_was_filled_before_its_service_starts_with_that_content(fragile: Cluster) -> None:
    fragile.wait_ready(3)
    fragile.docker("volume", "create", "--driver", "shoal", "seed", host="host2")
    fill = ("--volume", "seed:/d", "busybox", "sh", "-c", "echo seeded >/d/file")
    fragile.docker("run", "--rm", "--pull", "never", *fill, host="host2")
    elsewhere = ("--constraint", "node.hostname==host3")
    (task,) = fragile.run("seeded", *elsewhere, *mount("seed"), "--", "sleep", "infinity")
    try:
        assert fragile.enter(task, "cat /data/file").strip() == "seeded"
    finally:
        fragile.docker("service", "rm", "seeded")


def test_without_a_direct_way_copies_go_through_whoever_leads_and_a_node_that_rejoins_keeps_its_data(archive):
    with playground(**shape(hosts=3, managers=2), daemon_args=("--volume-port=0",)) as cluster:
        cluster.load(archive)
        here = ("--constraint", "node.hostname==host3")
        (task,) = cluster.run("counter", *here, *mount("numbers"), "--", "sh", "-c", COUNT)
        for _ in range(2):  # a leader that ends hands over to the other manager
            nodes = cluster.nodes()
            leader = next(name for name in nodes if nodes[name].get("ManagerStatus", {}).get("Leader"))
            cluster.playground.restart_daemon(leader)
            cluster.wait_ready(2)
            eventually("a copy is made", partial(newer, cluster, len(numbers(cluster, task))))
        before = len(numbers(cluster, task))
        token = cluster.docker("swarm", "join-token", "--quiet", "worker")
        cluster.docker("swarm", "leave", host="host3")
        cluster.docker("swarm", "join", "--token", token, f"{cluster.address('host1')}:2377", host="host3")
        eventually("the old entry goes", lambda: not cluster.attempt("node", "rm", task["NodeID"]).returncode)
        found = numbers(cluster, successor(cluster, task, "host1"))
        assert found == list(range(1, len(found) + 1))
        assert len(found) >= before
        assert not any(key.startswith("set aside") for key in status(cluster))


def test_commands_in_a_task_wait_while_it_is_frozen_for_a_copy(fragile: Cluster, counter: Json) -> None:
    api = fragile.client(fragile.host_of(counter)).api
    container = counter["Status"]["ContainerStatus"]["ContainerID"]
    with ThreadPoolExecutor(1) as pool:  # each export freezes it
        path = "/shoal/volumes/numbers/export"
        exports = pool.submit(lambda: {fragile.curl("host1", "GET", path)[0] for _ in range(10)})
        while not exports.done():
            assert api.exec_start(api.exec_create(container, ["echo", "here"])) == b"here\n"
    assert exports.result() == {200}
