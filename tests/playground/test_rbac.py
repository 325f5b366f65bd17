"""Role-based access control through the docker command, on managers and on workers."""

import json
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.cluster import Cluster, docker_cli, eventually, playground
from tests.support.shapes import TWO_HOSTS

pytestmark = pytest.mark.playground

STACK = """
services:
  web:
    image: busybox
    command: sleep infinity
    stop_grace_period: 0s
    networks: [inside]
    volumes: ["data:/d"]
networks: {inside: {}}
volumes: {data: {}}
"""
ROOT = "services: {web: {image: busybox, command: sleep infinity, volumes: ['/etc:/etc']}}"


def config(cluster: Cluster, folder: Path, name: str, role: str, *stacks: str) -> tuple[str, str]:
    """Flags with which docker is that user."""
    wanted = {"Name": name, "Role": role, "Stacks": stacks, "Token": True}
    status, made = cluster.curl("host1", "POST", "/shoal/users/create", wanted)
    assert status == 201, made
    (folder / name).mkdir()
    forged = {"x-shoal-caller": json.dumps({"name": "root", "role": 4})}  # only nodes say for whom they ask
    headers = {"HttpHeaders": {"Authorization": f"Bearer {made['Token']}", **forged}}
    (folder / name / "config.json").write_text(json.dumps(headers))
    return "--config", str(folder / name)


def test_a_team_has_its_stack_and_nothing_else(cluster: Cluster, tmp_path: Path) -> None:
    file, root = tmp_path / "stack.yaml", tmp_path / "root.yaml"
    file.write_text(STACK)
    root.write_text(ROOT)
    ann = config(cluster, tmp_path, "ann", "deployer", "shop")
    try:
        deploy = ("stack", "deploy", "--detach", "--resolve-image", "never", "-c")
        cluster.docker(*deploy, str(file), "blog")
        cluster.docker(*ann, *deploy, str(file), "shop")
        cluster.running("shop_web", 1)
        listed = cluster.docker(*ann, "service", "ls", "--format", "{{.Name}}")
        assert listed == "shop_web"
        assert "no such service: blog_web" in cluster.refused(*ann, "service", "inspect", "blog_web")
        assert "belongs to no stack of shop" in cluster.refused(*ann, *deploy, str(file), "other")
        assert "may not give service shop_web /etc of the node" in cluster.refused(
            *ann, *deploy, str(root), "shop"
        )
        assert "it takes the role admin" in cluster.refused(*ann, "run", "--rm", "busybox", "true")
        assert "it concerns more than the stack shop" in cluster.refused(*ann, "ps")
        cluster.docker(*ann, "stack", "rm", "shop")
        assert cluster.docker("stack", "ls", "--format", "{{.Name}}") == "blog"
        _, told = cluster.curl("host1", "GET", "/shoal/audit?filters=%7B%22user%22%3A%5B%22ann%22%5D%7D")
        assert {"create", "remove"} == {each["Action"] for each in told if each["Name"] == "shop_web"}
    finally:
        cluster.docker("stack", "rm", "blog")
        cluster.curl("host1", "DELETE", "/shoal/users/ann")


def test_a_viewer_looks(cluster: Cluster, tmp_path: Path) -> None:
    eve = config(cluster, tmp_path, "eve", "viewer")
    cluster.docker("run", "-d", "--name", "seen", "busybox", "sleep", "infinity")
    try:
        assert cluster.docker(*eve, "ps", "--format", "{{.Names}}") == "seen"
        for words in (("rm", "-f", "seen"), ("exec", "seen", "id"), ("cp", "seen:/etc/passwd", "-")):
            assert "eve may not do this" in cluster.refused(*eve, *words)
        assert "eve may not do this" in cluster.refused(*eve, "swarm", "join-token", "manager", "--rotate")
        assert "SWMTKN" not in cluster.attempt(*eve, "swarm", "join-token", "manager").stdout
    finally:
        cluster.docker("rm", "-f", "seen")
        cluster.curl("host1", "DELETE", "/shoal/users/eve")


WORKER = "host2"


@pytest.fixture(scope="module")
def pair(docker_command: None, archive: Path) -> Iterator[Cluster]:
    """A manager and a worker."""
    with playground(**TWO_HOSTS) as cluster:
        cluster.load(archive)
        yield cluster


def test_a_shell_on_a_worker_is_listed_as_a_use_and_ends_with_its_user(pair: Cluster, tmp_path: Path) -> None:
    root = config(pair, tmp_path, "root", "admin")
    pair.docker("run", "-d", "--pull", "never", "--name", "box", "busybox", "sleep", "infinity", host=WORKER)
    docker = (docker_cli() or "docker", "--host", pair.playground.host(WORKER).docker_host, *root)
    words = ("exec", "box", "sh", "-c", "echo in; sleep 100")
    with subprocess.Popen((*docker, *words), stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as shell:
        try:
            assert shell.stdout is not None
            assert shell.stdout.readline() == b"in\n"
            eventually(
                "the use is listed", lambda: pair.curl("host1", "GET", "/shoal/users")[1][0]["LastUsedAt"]
            )
            assert shell.poll() is None
            pair.curl("host1", "DELETE", "/shoal/users/root")
            eventually("the shell ends", lambda: shell.poll() is not None)
        finally:
            shell.kill()
            pair.docker("rm", "-f", "box", host=WORKER)


def test_a_team_sees_only_its_own_on_a_worker(pair: Cluster, tmp_path: Path) -> None:
    ann = config(pair, tmp_path, "ann", "deployer", "a")
    try:
        pair.docker("network", "create", "-d", "overlay", "--label", "shoal.shared=true", "proxy")
        for stack in "ab":
            label = ("--label", f"com.docker.stack.namespace={stack}")
            pair.docker("network", "create", "-d", "overlay", *label, f"{stack}_default")
            networks = ("--network", "proxy", "--network", f"{stack}_default")
            pair.run(f"{stack}_web", *label, *networks, "--constraint", f"node.hostname=={WORKER}")
        for words in (("network", "ls"), ("network", "inspect", "-v", "proxy")):
            theirs = "b_default" if "ls" in words else "b_web"
            assert theirs in pair.docker(*words, host=WORKER)
            seen = pair.docker(*ann, *words, host=WORKER)
            assert theirs.replace("b_", "a_") in seen
            assert theirs not in seen
    finally:
        pair.curl("host1", "DELETE", "/shoal/users/ann")
        pair.clear()


def test_a_worker_that_is_cut_off_knows_who_was_removed_before(pair: Cluster, tmp_path: Path) -> None:
    gone = config(pair, tmp_path, "gone", "admin")
    pair.docker(*gone, "ps", host=WORKER)
    pair.curl("host1", "DELETE", "/shoal/users/gone")
    # A task that is assigned later comes by the same session.
    pair.run("later", "--constraint", f"node.hostname=={WORKER}")
    pair.playground.partition(WORKER, ["host1"])
    try:
        assert "this token is no user's" in pair.refused(*gone, "ps", host=WORKER)
    finally:
        pair.playground.heal()
