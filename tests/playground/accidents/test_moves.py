"""The only manager gets another address, and shoald restarts under a command."""

import re
import subprocess
from pathlib import Path

import pytest

from tests.manual.blocks import block
from tests.support.cluster import Cluster, docker_cli, eventually, playground
from tests.support.tunnels import begun, ending, line, ran

pytestmark = [pytest.mark.playground, pytest.mark.long]

NEW = "192.0.2.51"
SERVER = ("--", "sh", "-c", "hostname >/tmp/index.html; exec httpd -f -h /tmp")


def servers_behind(cluster: Cluster, address: str) -> set[str]:
    answers = (cluster.from_client("curl", "-fsS", "-m", "1", f"http://{address}:8080/") for _ in range(12))
    return {each.stdout for each in answers if each.returncode == 0}


def test_a_worker_follows_its_only_manager_with_its_tasks(archive: Path) -> None:
    command = block("docs/how-to/accidents.md", "sudo shoal swarm join 192.0.2.51").text.split()[1:]
    with playground(hosts=2, managers=1) as cluster:
        cluster.load(archive)
        cluster.docker("network", "create", "-d", "overlay", "app")
        before = cluster.run("web", "--network", "app", "-p", "8080:80", *SERVER, replicas=2)
        assert cluster.spread(before) == ["host1", "host2"]
        node, old = cluster.nodes()["host2"]["ID"], cluster.address("host1")
        script = (
            f"ip address delete {old}/24 dev eth0; ip address add {NEW}/24 dev eth0;"
            "ip route replace default via 192.0.2.1"
        )
        assert cluster.playground.run("host1", ["sh", "-c", script]).returncode == 0
        eventually(
            "the worker gives advice",
            lambda: "shoal swarm join" in cluster.docker("info", "-f", "{{.Swarm.Error}}", host="host2"),
        )
        eventually("it is down", lambda: cluster.nodes()["host2"]["Status"]["State"] == "down")
        health = ran(cluster, "cluster", "health", host="host1")[1].decode()
        assert " ".join(command) in " ".join(health.split())
        for wrong in ((old,), (f"{NEW}:2399",), ("--token", "another", NEW)):
            assert "already part of a swarm" in cluster.refused("swarm", "join", *wrong, host="host2")

        assert ran(cluster, *command[1:]) == (0, b"This node joined a swarm as a worker.\n", "")
        assert cluster.nodes()["host2"]["ID"] == node
        assert "already part of a swarm" in cluster.refused("swarm", "join", NEW, host="host2")
        eventually("the manager reaches both", lambda: len(servers_behind(cluster, NEW)) == 2)
        eventually("the worker does", lambda: len(servers_behind(cluster, cluster.address("host2"))) == 2)
        for task in before:
            names = cluster.enter(task, "for n in $(seq 20); do wget -qO- http://web/; done")
            assert len(set(names.split())) == 2
        assert {task["ID"] for task in cluster.tasks("web")} == {task["ID"] for task in before}
        cluster.playground.restart_daemon("host2")
        assert old not in cluster.docker("info", "-f", "{{.Swarm.RemoteManagers}}", host="host2")
        eventually("it is healthy", lambda: ran(cluster, "cluster", "health", host="host1")[0] == 0)


def test_output_that_a_restart_cuts_off_is_saved(archive: Path, tmp_path: Path) -> None:
    script = (
        "sh",
        "-c",
        "echo first; until [ -e /in/go ]; do sleep 0.1; done; echo last; echo bad >&2; exit 3",
    )
    mount = ("--mount", f"type=bind,src={tmp_path},dst=/in")
    with playground(hosts=1, managers=1) as cluster:
        cluster.load(archive)
        cluster.run("box", *mount)
        docker = [str(docker_cli()), "-H", cluster.playground.host("host1").docker_host]
        run = [*docker, "run", "--rm", "--pull", "never", "--name", "once", *mount, "busybox", *script]
        with (
            subprocess.Popen(run, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as plain,
            begun(cluster, "run", "box", *script, host="host1") as one_off,
        ):
            try:
                assert [line(plain), line(one_off)] == ["first", "first"]
                cluster.playground.stop_daemon("host1")
            finally:
                (tmp_path / "go").touch()
            cluster.playground.restart_daemon("host1")
            ends = [ending(plain), ending(one_off)]
        assert [code for code, _ in ends] == [125, 3]
        for _, errors in ends:
            (folder,) = map(Path, re.findall(r"\S+/run-output/\w+", errors))
            eventually("it is saved", (folder / "exit-code").exists)
            saved = {file.name: file.read_text() for file in folder.iterdir()}
            assert saved == {"stdout": "first\nlast\n", "stderr": "bad\n", "exit-code": "3\n"}
        assert "once" not in cluster.docker("ps", "-a")
