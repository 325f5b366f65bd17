"""Backups come back after an upgrade, on nodes that share a hostname, and on machines that have nothing of
their volumes."""

import shutil
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import chdir
from functools import partial
from pathlib import Path

import pytest

from tests.stored.record_state import STATE
from tests.support import namesakes
from tests.support.cluster import Cluster, eventually, playground
from tests.support.namesakes import EDITED, HOSTS, SHIPPED, check_data, node_ids, run_in
from tests.support.releases import FOURTH, RECORDED_BY, RELEASES, THIRD, released_playground, since
from tests.support.restic_keys import lower_key_cost
from tests.support.shapes import TWO_HOSTS
from tests.support.shoal_command import attempt, shoal
from tests.support.upgrade_checks import state

pytestmark = [pytest.mark.playground, pytest.mark.timeout(600)]

RESTIC_SECONDS = 300
"""restic runs at low priority, so the tests beside this one slow it down the most."""
WITH_BACKUPS = [each for each in RELEASES if each in since(THIRD)]
SERVICES = {"shop_agent": 2, "shop_app": 1, "shop_db": 1}
"""The services that `namesakes.deploy` makes for the stack `shop`, with their numbers of tasks."""


@pytest.fixture
def passphrase(tmp_path: Path) -> str:
    (tmp_path / "pass").write_text(namesakes.PASSPHRASE)
    return f"--passphrase-file={tmp_path / 'pass'}"


@pytest.fixture(scope="module")
def cluster(docker_command: None, archive: Path) -> Iterator[Cluster]:
    """Both nodes are called localhost. Each test has a stack of its own."""
    with playground(**TWO_HOSTS) as cluster:
        cluster.load(archive)
        namesakes.rename(cluster, *HOSTS)
        namesakes.await_namesakes(cluster)
        yield cluster


def restore(cluster: Cluster, *words: str) -> str:
    return shoal(cluster, "restore", *words, timeout=RESTIC_SECONDS)


def replace_machines(cluster: Cluster, archive: Path) -> None:
    """Leave two machines that have only the public image."""
    cluster.playground.kill(*HOSTS)
    for host in HOSTS:
        shutil.rmtree(cluster.playground.host(host).data)
    cluster.playground.start(*HOSTS)
    cluster.close()
    cluster.load(archive)


def restore_cluster(cluster: Cluster, *words: str) -> None:
    """Restore a cluster on host1, and let host2 join when the restore waits for it."""
    address = cluster.address("host1")
    with ThreadPoolExecutor() as pool:
        restoring = pool.submit(restore, cluster, "cluster", *words, f"--advertise-addr={address}")

        def waits() -> bool:
            status, unfinished = cluster.curl("host1", "GET", "/shoal/backup/restore")
            return bool(
                restoring.result()
                if restoring.done()
                else status == 200 and (unfinished or {}).get("StoppedBecause")
            )

        eventually("the restore waits for the second machine", waits, RESTIC_SECONDS, pause=0.5)
        token = cluster.docker("swarm", "join-token", "--quiet", "worker")
        cluster.docker("swarm", "join", "--token", token, address, host="host2")
        restoring.result()


def backups(cluster: Cluster) -> set[str]:
    return set(shoal(cluster, "backup", "ls", "--format={{.ID}}", timeout=RESTIC_SECONDS).split())


def write_and_back_up(cluster: Cluster, word: str) -> str:
    """Write the word to each volume of the stack `shop`, and return the id of a backup of that."""
    for service, replicas in SERVICES.items():
        run_in(cluster, service, f"echo {word} > /data/file", replicas)
    return shoal(cluster, "backup", "now", timeout=RESTIC_SECONDS).split()[-1]


@pytest.mark.long
@pytest.mark.timeout(900)
def test_the_backups_of_a_release_continue_and_restore_after_its_upgrade(
    docker_command: None, archive: Path, tmp_path: Path, passphrase: str
) -> None:
    repository, state_file = tmp_path / "repository", str(tmp_path / "state")
    with released_playground(RELEASES[-1], hosts=2, managers=1) as cluster:
        cluster.load(archive)
        namesakes.deploy(cluster, cluster.old_shoal, "shop", tmp_path / "project")
        run_in(cluster, "shop_app", f"echo {EDITED} > /config/users")
        cluster.old_shoal("backup", "setup", str(repository), passphrase, "--keep-last=50")
        lower_key_cost(repository, namesakes.PASSPHRASE)
        old = cluster.old_shoal("backup", "now").split()[-1]
        cluster.old_shoal("cluster", "backup", passphrase, state_file)
        stored = state(cluster)
        cluster.old_shoal("backup", "setup", "--schedule=* * * * *")

        for host in reversed(HOSTS):
            cluster.upgrade(host)
        eventually(  # as `shoal upgrade` waits
            "both nodes are connected",
            lambda: all(
                node["Connected"] for node in cluster.curl("host1", "GET", "/shoal/overview")[1]["Nodes"]
            ),
        )
        unfinalized = write_and_back_up(cluster, "unfinalized")
        eventually("it is final", lambda: attempt(cluster, "cluster", "finalize").returncode == 0)
        before = backups(cluster)
        eventually(
            "the release's schedule goes on", lambda: backups(cluster) - before, RESTIC_SECONDS, pause=3
        )
        shoal(cluster, "backup", "setup", "--schedule=0 0 29 2 *", timeout=RESTIC_SECONDS)
        final = write_and_back_up(cluster, "final")
        shoal(cluster, "backup", "check", timeout=RESTIC_SECONDS)

        restore(cluster, "stack", "shop", f"--backup={old}")
        check_data(cluster, "shop")
        for backup, word in ((unfinalized, "unfinalized"), (final, "final")):
            restore(cluster, "stack", "shop", f"--backup={backup}", f"--repository={repository}", passphrase)
            for service, replicas in SERVICES.items():
                assert set(run_in(cluster, service, "cat /data/file", replicas).values()) == {word}

        replace_machines(cluster, archive)
        restore_cluster(cluster, str(repository), passphrase, f"--backup={old}")
        check_data(cluster, "shop")

        cluster.playground.stop_daemon("host2")
        address = f"--advertise-addr={cluster.address('host1')}"
        shoal(cluster, "restore", "managers", "--force", address, passphrase, state_file)
        assert state(cluster) == stored


def test_namesakes_get_their_data_back_in_place_and_on_new_machines(
    cluster: Cluster, archive: Path, tmp_path: Path, passphrase: str
) -> None:
    project, repository = tmp_path / "project", tmp_path / "repository"
    namesakes.deploy(cluster, partial(shoal, cluster), "shop", project)
    run_in(cluster, "shop_app", f"echo {EDITED} > /config/users; umask 77; echo private > /config/key")
    shoal(cluster, "backup", "setup", str(repository), passphrase, timeout=RESTIC_SECONDS)
    lower_key_cost(repository, namesakes.PASSPHRASE)
    shoal(cluster, "backup", "now", timeout=RESTIC_SECONDS)
    with chdir(project):
        shoal(cluster, "compose", "-p", "shop", "fetch", "app", "config/key")

    run_in(cluster, "shop_agent", "echo later > /data/file", replicas=2)
    tasks = cluster.running("shop_agent", 2)
    for ambiguous in (
        (),
        ("--from-node=localhost",),
        (f"--from-node={node_ids(cluster)[1]}", "--node=localhost"),
    ):
        assert attempt(cluster, "restore", "volume", "shop_own", *ambiguous).returncode == 1
    assert {each["ID"] for each in cluster.running("shop_agent", 2)} == {each["ID"] for each in tasks}
    restore(cluster, "volume", "shop_own", f"--from-node={node_ids(cluster)[1]}")
    assert run_in(cluster, "shop_agent", "cat /data/file", 2) == {"host1": "later", "host2": "host2"}

    replace_machines(cluster, archive)
    namesakes.rename(cluster, *HOSTS)
    restore_cluster(cluster, str(repository), passphrase)
    check_data(cluster, "shop")

    # The backup is older than the fetch, and the program can still write the private file.
    with chdir(project):
        shoal(cluster, "deploy", "--yes", "--resolve-image=never", "-p", "shop")
    (key,) = run_in(cluster, "shop_app", "echo more >> /config/key && cat /config/key").values()
    assert key.split() == ["private", "more"]


@pytest.mark.parametrize("release", WITH_BACKUPS)
def test_the_repository_of_each_version_restores(
    cluster: Cluster, release: str, tmp_path: Path, passphrase: str
) -> None:
    recorded = STATE / RECORDED_BY[release]
    stack = f"of-{recorded.name}"
    (repository := tmp_path / "repository").mkdir()
    subprocess.run(["tar", "-xf", recorded / "repository.tar.gz", "-C", repository], check=True)
    former = (recorded / "nodes").read_text().split()
    nodes = [f"--node={old}={new}" for old, new in zip(former, node_ids(cluster), strict=True)]
    restore(cluster, "stack", stack, f"--repository={repository}", passphrase, *nodes)
    check_data(cluster, stack, EDITED if release in since(FOURTH) else SHIPPED)
