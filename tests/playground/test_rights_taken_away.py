"""A worker goes by the users as they are, whether or not anybody has asked it."""

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.playground.test_users import config
from tests.support.cluster import Cluster, docker_cli, eventually, playground

pytestmark = pytest.mark.playground

WORKER = "host2"


@pytest.fixture(scope="module")
def pair(docker_command: None, archive: Path) -> Iterator[Cluster]:
    """A manager and a worker."""
    with playground(hosts=2, managers=1) as cluster:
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
            eventually("the shell ends", lambda: shell.poll() is not None, 10)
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
