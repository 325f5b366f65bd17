"""A replicated volume that the release 4b1d2732 made, by that release's own code, goes on host by host."""

import subprocess
import sys

import pytest

from tests.support.cluster import eventually
from tests.support.releases import SECOND, released_playground
from worker.replicated_volumes import disk

pytestmark = [
    pytest.mark.playground,
    pytest.mark.timeout(600),
    pytest.mark.skipif(bool(disk.lacking()), reason="no disk images here"),
]

COUNT = (
    "trap exit TERM; touch /data/log; n=$(wc -l </data/log); "
    "while :; do n=$((n+1)); echo $n >>/data/log; sleep 0.1; done"
)
MOUNT = "type=volume,source=numbers,target=/data,volume-driver=shoal,volume-opt=every=5s"


def test_a_volume_of_the_last_release_moves_between_old_and_new_nodes_whole(archive):
    with released_playground(SECOND, managers=1) as cluster:
        cluster.load(archive)
        here = ("--constraint", "node.hostname!=host1")
        (task,) = cluster.run("counter", *here, "--mount", MOUNT, "--", "sh", "-c", COUNT)
        first = cluster.host_of(task)
        second = "host2" if first == "host3" else "host3"

        def status():
            return cluster.inspect("volume", "numbers").get("Status") or {}

        def move(task):
            """Drain the task's node; the next task has every number, and that node a copy again."""
            count, host = len(cluster.enter(task, "cat /data/log").split()), cluster.host_of(task)
            cluster.docker("node", "update", "--availability", "drain", host)
            task = cluster.replaced("counter", task)
            found = [int(each) for each in cluster.enter(task, "cat /data/log").split()]
            assert found == list(range(1, len(found) + 1))
            assert len(found) > count
            cluster.docker("node", "update", "--availability", "active", host)
            eventually("it has a copy", lambda: status().get(f"copy on {host}", "").endswith(" old"))
            return task

        eventually("there is a copy", lambda: status().get(f"copy on {second}", "").endswith(" old"))
        assert cluster.curl("host1", "GET", "/shoal/volumes")[0] == 404, "it is the older release"
        cluster.upgrade(second)
        task = move(task)  # from old to new, under an old leader
        cluster.upgrade("host1")
        task = move(task)  # from new to old, under a new one
        cluster.upgrade(first)
        assert cluster.running("counter", 1)[0]["ID"] == task["ID"]

        def orders(host):
            return cluster.playground.run(host, ["sh", "-c", "ls /run/shoal/watchdog/kill-*"]).stdout

        task = move(task)  # both folders get a record, which the older release will not keep
        eventually("the task is fenced", lambda: orders(second))
        for host in (first, second, "host1"):
            cluster.downgrade(host)
        eventually("the watchdog's orders are withdrawn", lambda: not orders(second))
        assert cluster.running("counter", 1)[0]["ID"] == task["ID"]
        task = move(move(task))
        for host in (first, second, "host1"):
            cluster.upgrade(host)
        eventually("the task is fenced again", lambda: orders(second))
        assert cluster.running("counter", 1)[0]["ID"] == task["ID"]
        assert cluster.curl("host1", "POST", "/shoal/cluster/finalize")[0] == 200
        move(task)  # from a plain folder to an image

        def volume():
            return cluster.curl("host1", "GET", "/shoal/volumes/numbers")[1]

        eventually("it is in an image", lambda: volume()["Storage"] == "image")
        assert not volume()["Failovers"]
        assert not volume()["SetAside"]


@pytest.mark.long
def test_a_copy_outlives_the_restore_of_the_last_release_s_backup_on_its_node(archive, tmp_path):
    (secret := tmp_path / "pass").write_text("a long passphrase")
    backup = ("--passphrase-file", str(secret), str(tmp_path / "backup"))
    with released_playground(SECOND, hosts=2, managers=1) as cluster:
        cluster.load(archive)
        here = ("--constraint", "node.hostname==host2")
        cluster.run("counter", *here, "--mount", MOUNT, "--", "sh", "-c", COUNT)
        folder = cluster.playground.host("host1").data / "volumes" / "numbers"

        def status():
            return cluster.inspect("volume", "numbers").get("Status") or {}

        def shoal(*words):
            host = cluster.playground.host("host1").docker_host
            command = [sys.executable, "-m", "shoal.cli.main", "-H", host, *words]
            return subprocess.run(command, capture_output=True, text=True, check=False)

        eventually("there is a copy", lambda: status().get("copy on host1", "").endswith(" old"))
        cluster.old_shoal("cluster", "backup", *backup)
        cluster.upgrade("host1")
        eventually("the copy is renewed", (folder / "state.json").exists)
        cluster.playground.kill("host2")
        done = shoal("cluster", "restore", "--force", "--advertise-addr", cluster.address("host1"), *backup)
        assert done.returncode == 0, done.stderr

        def failed_over():
            done = shoal("volume", "failover", "--force", "numbers")
            assert (folder / "_data" / "log").exists(), "the copy is deleted"
            return done.returncode == 0

        eventually("the copy takes over", failed_over)
        assert status()["content"] == "on host1"
        assert (folder / "_data" / "log").read_text().startswith("1\n")
