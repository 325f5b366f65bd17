"""A restore is taken back on real nodes, for every kind of volume, and the application goes on."""

import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import chdir
from pathlib import Path

import pytest

from tests.support.cluster import Cluster, playground
from tests.support.namesakes import PASSPHRASE, run_in
from tests.support.restic_keys import lower_key_cost
from tests.support.shapes import TWO_HOSTS
from tests.support.shoal_command import shoal

pytestmark = [pytest.mark.playground, pytest.mark.timeout(600)]

COMPOSE = """
x-idle: &idle {image: busybox, command: sleep infinity, init: true}
services:
  db:
    <<: *idle
    environment: {VERSION: %s}
    volumes: ["aa:/data/a", "bb:/data/b", "cc:/data/c", "dd:/data/d"]
    deploy: {placement: {constraints: [node.hostname==host1]}}
  app: {<<: *idle, volumes: ["rows:/data/a"]}
volumes:
  {aa: {}, bb: {driver: shoal}, cc: {driver_opts: {type: none, o: bind, device: %s}}, dd: {}, rows: {}}
"""
BLOG = """
services:
  db: {image: busybox, command: sleep infinity, init: true, volumes: ["local:/data/a", "copied:/data/b"]}
volumes: {local: {}, copied: {driver: shoal}}
"""
READ = "echo $VERSION $(cat /data/*/file); touch /data/a/used"


@pytest.fixture(scope="module")
def cluster(
    docker_command: None, archive: Path, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Cluster]:
    """The backup has version v1 and the text old. Since then, the stack has got v2 and new."""
    folder = tmp_path_factory.mktemp("shop")
    (disk := folder / "disk").mkdir()
    (folder / "pass").write_text(PASSPHRASE)
    with playground(**TWO_HOSTS) as cluster:
        cluster.load(archive)
        for version, text in (("v1", "old"), ("v2", "new")):
            (folder / "compose.yml").write_text(COMPOSE % (version, disk))
            with chdir(folder):
                shoal(cluster, "deploy", "--yes", "--resolve-image=never", "-p", "shop")
            for service in ("shop_db", "shop_app"):
                run_in(cluster, service, f"for each in /data/*; do echo {text} > $each/file; done")
            if text == "old":
                shoal(
                    cluster, "backup", "setup", str(folder / "repository"), f"--passphrase-file={folder}/pass"
                )
                lower_key_cost(folder / "repository", PASSPHRASE)
                shoal(cluster, "backup", "now", timeout=300)
        yield cluster


def test_an_abort_after_ctrl_c_puts_back_the_volumes_that_were_replaced(cluster: Cluster) -> None:
    before = shoal(cluster, "volume", "ls", "--set-aside", "--quiet")
    host = cluster.playground.host("host1").docker_host
    command = (sys.executable, "-u", "-m", "shoal", "-H", host, "restore", "stack", "shop")
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as client:
        assert any("restoring volume shop_d" in line for line in client.stdout)
        client.send_signal(signal.SIGINT)
        assert "restore abort`" in client.communicate()[1]
    shoal(cluster, "restore", "abort")
    assert run_in(cluster, "shop_db", READ) == {"host1": "v2 new new new new"}
    assert shoal(cluster, "volume", "ls", "--set-aside", "--quiet") == before


def test_an_undo_brings_back_data_and_services_and_a_second_one_the_later_writes(cluster: Cluster) -> None:
    shoal(cluster, "restore", "stack", "shop", timeout=300)
    run_in(cluster, "shop_db", "for each in a b c; do echo since > /data/$each/file; done")
    name = "shop"
    for expected in ("v2 new new new new", "v1 since since since old", "v2 new new new new"):
        shoal(cluster, "restore", "undo", name)
        (name,) = re.findall(r"restore undo (\w+)", shoal(cluster, "restore", "status"))
        assert run_in(cluster, "shop_db", READ) == {"host1": expected}


def test_a_service_returns_to_the_node_with_its_earlier_data(cluster: Cluster) -> None:
    (home,) = run_in(cluster, "shop_app", READ)
    other = "host1" if home == "host2" else "host2"
    shoal(cluster, "restore", "volume", "shop_rows", f"--node={home}={other}", timeout=300)
    assert run_in(cluster, "shop_app", READ) == {other: "old"}
    listed = shoal(cluster, "volume", "ls", "--set-aside", "--format", "{{.Copy}} {{.Node}} {{.Origin}}")
    (id,) = re.findall(rf"shop_rows {home} .*ID (\w+)", listed)
    shoal(cluster, "restore", "undo", id)
    assert run_in(cluster, "shop_app", READ) == {home: "new"}


def test_repeated_drills_keep_the_stacks_own_data_and_the_latest_copy(
    cluster: Cluster, tmp_path: Path
) -> None:
    (tmp_path / "compose.yml").write_text(BLOG)
    for stack in ("blog", "blog-staging"):
        with chdir(tmp_path):
            shoal(cluster, "deploy", "--yes", "--resolve-image=never", "-p", stack)
        run_in(cluster, f"{stack}_db", f"for each in /data/*; do echo {stack} > $each/file; done")
    shoal(cluster, "backup", "now", timeout=300)
    for _ in range(3):
        shoal(cluster, "restore", "stack", "blog", "--into", "blog-staging", timeout=300)
        assert list(run_in(cluster, "blog-staging_db", READ).values()) == ["blog blog"]
    listed = shoal(cluster, "volume", "ls", "--set-aside", "--format", "{{.Volume}} {{.Origin}}")
    for volume in ("blog-staging_local", "blog-staging_copied"):
        assert sorted("drill" in line for line in listed.splitlines() if volume in line) == [False, True]
