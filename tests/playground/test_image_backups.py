"""A stack, its volume and the images that `shoal deploy` built come back from restic, on a new machine."""

from pathlib import Path

import pytest

from tests.support.cluster import Cluster, eventually, playground
from tests.support.images import busybox_rootfs
from tests.support.restic_keys import lower_key_cost
from tests.support.shoal_command import shoal

pytestmark = [pytest.mark.playground, pytest.mark.timeout(600)]

RESTIC_SECONDS = 300
"""restic runs at low priority, so the tests beside this one slow it down the most."""
COMPOSE = """
name: shop
services:
  web: {build: ., command: [httpd, -f, -h, /], ports: ["8080:80"], stop_grace_period: 0s}
  db:
    build: {context: ., target: base}
    command: [sleep, infinity]
    stop_grace_period: 0s
    volumes: ["data:/data"]
volumes:
  data:
"""


def deploy(cluster: Cluster, project: Path, version: str) -> str:
    (project / "version").write_text(version)
    shoal(cluster, "deploy", "--yes", "--file", str(project / "compose.yml"))
    return image_of(cluster, "shop_web")


def image_of(cluster: Cluster, service: str) -> str:
    return str(cluster.inspect("service", service)["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"])


def served(cluster: Cluster) -> str:
    """Return the version that a client gets from the published port."""
    cluster.running("shop_web", 1)
    return eventually("the published port answers", lambda: cluster.fetch("host1", 8080, "/version"))


def in_db(cluster: Cluster, script: str) -> str:
    return cluster.enter(cluster.running("shop_db", 1)[0], script)


def test_data_and_built_images_come_back(tmp_path: Path) -> None:
    project = tmp_path / "shop"
    (project / "root").mkdir(parents=True)
    busybox_rootfs(project / "root", symlinks=True)
    (project / "Dockerfile").write_text(
        "FROM scratch AS base\nCOPY root /\nFROM base\nCOPY version /version\n"
    )
    (project / "compose.yml").write_text(COMPOSE)
    (tmp_path / "pass").write_text("a long passphrase\n")
    store = (str(tmp_path / "repository"), "--passphrase-file", str(tmp_path / "pass"))
    with playground(hosts=1, managers=1) as original:
        references = {deploy(original, project, version) for version in ("one", "two")}
        references.add(image_of(original, "shop_db"))
        in_db(original, "echo an order > /data/orders")
        eventually("the node has reported the volume", lambda: "shop_data" in shoal(original, "volume", "ls"))
        shoal(original, "backup", "setup", *store, "--schedule=0 0 29 2 *", "--check-schedule=0 0 29 2 *")
        lower_key_cost(tmp_path / "repository", "a long passphrase")
        backup = shoal(original, "backup", "now", timeout=RESTIC_SECONDS)
        shoal(original, "backup", "pin", backup, timeout=RESTIC_SECONDS)
        (tmp_path / "pass").write_text("the old one is lost\r\n", "utf-16")
        shoal(original, "backup", "passphrase", "--new-passphrase-file", store[-1], timeout=RESTIC_SECONDS)
        lower_key_cost(tmp_path / "repository", "the old one is lost")
    with playground(hosts=1, managers=0) as cluster:
        address = cluster.address("host1")
        said = shoal(
            cluster,
            "restore",
            "cluster",
            *store,
            "--advertise-addr",
            address,
            timeout=RESTIC_SECONDS,
        )
        assert said.count("restoring image") == len(references) == 3
        listed = cluster.curl("host1", "GET", "/shoal/images")[1]
        assert {each["Reference"] for each in listed if each["Copies"]} == references
        assert in_db(cluster, "cat /data/orders") == "an order"
        assert served(cluster) == "two"
        cluster.docker("service", "rollback", "shop_web")
        assert served(cluster) == "one"

        # The restored managers have the new passphrase, although their state is from before the change.
        assert "pinned" in shoal(cluster, "backup", "ls", timeout=RESTIC_SECONDS)
        said = shoal(cluster, "restore", "stack", "shop", "--repository", *store, timeout=RESTIC_SECONDS)
        assert "restoring image" not in said
        assert served(cluster) == "two"
