"""Backups go to a real S3 server that hangs and disappears, while an application writes."""

import json
import subprocess
import tarfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.cluster import Cluster, Json, eventually, playground
from tests.support.s3_server import RCLONE, URL, S3Server
from tests.support.shoal_command import attempt, shoal

pytestmark = [pytest.mark.playground, pytest.mark.long, pytest.mark.timeout(400)]

# The ballast is more than pipes and sockets hold, so a store that hangs stops the volume's stream.
WRITER = (
    "head -c 30000000 /dev/urandom > /d/ballast; "
    "i=0; while true; do i=$((i+1)); echo $i >> /d/rows; usleep 50000; done"
)


@pytest.fixture
def cluster(docker_command: None, archive: Path) -> Iterator[Cluster]:
    with playground(hosts=2, managers=1) as found:
        found.load(archive)
        yield found


def status(cluster: Cluster) -> Json:
    return cluster.curl("host1", "GET", "/shoal/backup")[1]


def problems(cluster: Cluster) -> str:
    return " ".join(cluster.curl("host1", "GET", "/shoal/overview")[1]["Problems"])


def listed(cluster: Cluster) -> list[str]:
    return shoal(cluster, "backup", "ls", "--format", "{{.ID}}").split()


def stored_rows(cluster: Cluster, backup: str, repository: Path, passphrase: Path) -> list[int]:
    """Read the volume's rows from the server's folder, with restic and tar alone."""
    parts = json.loads(shoal(cluster, "backup", "ls", backup, "--format", "json"))["Parts"]
    (snapshot,) = [part["Snapshot"] for part in parts if part["Name"] == "data"]
    restic = ["restic", "--no-cache", "--no-lock", f"--repo={repository}", f"--password-file={passphrase}"]
    with (file := passphrase.with_name("data.tar")).open("wb") as output:
        subprocess.run([*restic, "dump", snapshot, "/data.tar"], stdout=output, check=True)
    with tarfile.open(file) as tar:
        (member,) = [each for each in tar if Path(each.name).name == "rows"]
        return [int(row) for row in tar.extractfile(member).read().split()]


def test_faults_of_a_backup_harm_neither_older_backups_nor_the_application(
    cluster: Cluster, tmp_path: Path
) -> None:
    assert RCLONE.exists(), "there is no rclone: setup/tests fetches it"
    server, passphrase = S3Server(cluster.playground, tmp_path), tmp_path / "passphrase"
    server.start()
    passphrase.write_text("a long passphrase\n")
    place = ("--mount", "type=volume,source=data,target=/d", "--constraint", "node.role==worker")
    (task,) = cluster.run("db", *place, "--", "sh", "-c", WRITER)
    container = task["Status"]["ContainerStatus"]["ContainerID"]

    def rows() -> int:
        return len(cluster.attempt("exec", container, "cat", "/d/rows", host="host2").stdout.split())

    def goes_on_writing(count: int = 20) -> None:
        goal = rows() + count
        eventually("the application writes", lambda: rows() >= goal, pause=0.5)

    store = (f"s3:{URL}/shoal", f"--passphrase-file={passphrase}", f"--env-file={server.credentials}")
    shoal(cluster, "backup", "setup", *store, "--schedule=0 0 29 2 *", "--check-schedule=0 0 29 2 *")
    goes_on_writing()
    written, first = rows(), shoal(cluster, "backup", "now")

    # The store hangs when the next backup has stored the state, and the manager then loses its power.
    repository = server.buckets / "shoal"
    before = set((repository / "snapshots").iterdir())
    broken = shoal(cluster, "backup", "now", "--detach")
    eventually("the state is stored", lambda: set((repository / "snapshots").iterdir()) - before)
    server.hang()
    goes_on_writing(100)
    assert status(cluster)["Running"]["ID"] == broken
    cluster.playground.kill("host1")
    server.kill()
    cluster.playground.start("host1")
    cluster.wait_ready(1)
    eventually("the user is told", lambda: "The last backup failed: it broke off" in problems(cluster))

    absent = attempt(cluster, "backup", "now")
    assert absent.returncode == 1
    for told in (absent.stderr, problems(cluster)):
        assert "backup failed" in told
        assert URL in told
    goes_on_writing()

    server.start()
    assert listed(cluster) == [first]
    shoal(cluster, "backup", "check")
    found = stored_rows(cluster, first, repository, passphrase)
    assert len(found) >= written
    assert found == list(range(1, len(found) + 1))

    passphrase.write_text("another passphrase\n")
    assert "the passphrase does not open" in attempt(cluster, "backup", "setup", *store).stderr
    assert [shoal(cluster, "backup", "now"), first] == listed(cluster)
    assert "backup" not in problems(cluster)
    assert [each["ID"] for each in cluster.tasks("db")] == [task["ID"]]
    goes_on_writing()
