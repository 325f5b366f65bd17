"""`shoal migrate` between two real clusters of one host each. The old one is Shoal's, too."""

import json
import subprocess
import sys
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from shoal.tools.migrate.folder import save
from shoal.tools.migrate.reading import Answers
from shoal.tools.migrate.swarm import portable
from tests.fakes.docker_manager import STORE, changes, journal, write
from tests.manual.blocks import block
from tests.manual.reader import at_a_host
from tests.support.cluster import Cluster, playground

pytestmark = [pytest.mark.playground, pytest.mark.long, pytest.mark.timeout(400)]
KEY = bytes(32)
RECORDED = Path(__file__).parents[1] / "unit" / "migrate" / "dockerd-29.json"


@pytest.fixture(scope="module")
def both(docker_command: None, archive: Path) -> Iterator[Cluster]:
    """host1 is the old cluster, host2 the new one."""
    with playground(hosts=2, managers=0) as found:
        found.load(archive)
        for host in found.hosts:
            found.docker("swarm", "init", "--advertise-addr", found.address(host), host=host)
        yield found


@pytest.fixture
def clusters(both: Cluster) -> Iterator[Cluster]:
    """The two, emptied after each test: no host of either may have containers left."""
    yield both
    for host in both.hosts:
        for service in both.client(host).api.services():
            both.client(host).api.remove_service(service["ID"])
    for host in both.hosts:
        both.clear(host)


def migrate(clusters: Cluster, *words: str) -> "subprocess.CompletedProcess[str]":
    """`shoal migrate …` at the new cluster."""
    old, new = (clusters.playground.host(name).docker_host for name in ("host1", "host2"))
    command = [sys.executable, "-m", "shoal", "--host", new, "migrate", *words]
    environment = {"SHOAL_MIGRATE_FROM": old, "HOME": "/nonexistent", "PATH": "/usr/bin:/bin"}
    return subprocess.run(command, capture_output=True, text=True, env=environment, timeout=300, check=False)


def test_what_dockerd_had_is_equal_here(clusters: Cluster, tmp_path: Path) -> None:
    save(portable(Answers(**json.loads(RECORDED.read_text()))), tmp_path / "swarm")
    values = [f"--secret={name}={RECORDED}" for name in ("db_password", "tls.key")]
    written = migrate(clusters, "write", str(tmp_path / "swarm"), *values)
    assert written.returncode == 0, written.stdout + written.stderr
    compared = migrate(clusters, "diff", str(tmp_path / "swarm"))
    assert compared.returncode == 0, compared.stdout
    assert "service" not in compared.stdout.replace("11 services", "")


def test_somebody_answers_at_every_moment(clusters: Cluster, tmp_path: Path) -> None:
    clusters.docker("secret", "create", "greeting", "-", stdin="hello")
    words = ("--publish", "8080:80", "--secret", "greeting", "--init")
    serve = ("--", "httpd", "-f", "-p", "80", "-h", "/run/secrets")
    clusters.create("web", *words, "--replicas", "2", *serve)
    clusters.running("web", 2)
    folder = str(tmp_path / "swarm")
    assert migrate(clusters, "read", "-o", folder).returncode == 0
    old = clusters.playground.host("host1").docker_host
    written = migrate(clusters, "write", "--secrets-from", old, folder)
    assert written.returncode == 0, written.stdout + written.stderr
    silent: list[str] = []
    moved = threading.Event()

    def client() -> None:
        while not moved.is_set():
            answers = []
            for host in clusters.hosts:
                url = f"http://{clusters.address(host)}:8080/greeting"
                answers.append(clusters.from_client("curl", "-sS", "-m", "5", url))
            if all(answer.stdout != "hello" for answer in answers):
                silent.append(str(answers))

    watching = threading.Thread(target=client)
    watching.start()
    try:
        done = migrate(clusters, "move", "--overlap", "3", "web")
    finally:
        moved.set()
        watching.join()
    assert done.returncode == 0, done.stderr
    assert silent == []
    assert clusters.tasks_in("web", "running") == []
    assert len(clusters.tasks_in("web", "running", host="host2")) == 2
    compared = migrate(clusters, "diff", folder)
    assert compared.returncode == 0, compared.stdout


def test_the_page_about_it(clusters: Cluster, tmp_path: Path) -> None:
    clusters.run("web")
    clusters.run("shop")
    clusters.run("db", "--mount", "type=volume,source=data,target=/data")
    old = clusters.playground.host("host1").docker_host
    reader = at_a_host(clusters.playground, tmp_path, "host2")
    try:
        first = block("docs/how-to/migrate-from-swarm.md", "export SHOAL_MIGRATE_FROM=")
        reader.run(first.text.replace("tcp://192.0.2.50:2376", old))
        assert clusters.tasks_in("web", "running") == []
        reader.run(block("docs/how-to/migrate-from-swarm.md", "shoal migrate stop db").text)
        write(tmp_path / "stopped", KEY, journals=[journal([changes(STORE)], KEY)])
        folder = block("docs/how-to/migrate-from-swarm.md", "sudo shoal/bin/shoal migrate read --from-folder")
        text = folder.text.replace("/var/lib/docker/swarm", str(tmp_path / "stopped"))
        assert "11 services" in reader.run(text.replace("-o swarm", "-o other").replace("shoal/bin/", ""))
        reader.run(block("docs/how-to/migrate-from-swarm.md", "sudo docker save").text)
        clusters.create("built", image="127.0.0.1:1/built:1")
        reader.run("shoal migrate read --force -o swarm; rm values/*")
        plan = reader.run(block("docs/how-to/migrate-from-swarm.md", "sudo docker load").text)
        assert "image 127.0.0.1:1/built:1 of built: this node lacks it" in plan
        reader.run("docker tag busybox 127.0.0.1:1/built:1")
        assert "lacks it" not in reader.run("shoal migrate write --plan swarm")
    finally:
        reader.close()
    assert [clusters.tasks_in(name, "running") for name in ("db", "shop")] == [[], []]
    for name in ("web", "db", "shop"):
        assert len(clusters.tasks_in(name, "running", host="host2")) == 1
