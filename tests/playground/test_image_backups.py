"""Images that `shoal deploy` built come back from a backup, on machines that never had them."""

from pathlib import Path

import pytest

from tests.support.cluster import Cluster, playground
from tests.support.images import busybox_rootfs
from tests.support.shoal_command import shoal

pytestmark = [pytest.mark.playground, pytest.mark.long, pytest.mark.timeout(300)]

COMPOSE = "name: shop\nservices:\n  web: {build: ., command: [sleep, infinity], stop_grace_period: 0s}\n"


def deploy(cluster: Cluster, project: Path, version: str) -> str:
    (project / "version").write_text(version)
    shoal(cluster, "deploy", "--yes", "--file", str(project / "compose.yml"))
    return str(cluster.inspect("service", "shop_web")["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"])


def served(cluster: Cluster) -> str:
    return cluster.enter(cluster.running("shop_web", 1)[0], "cat /version")


def test_built_images_come_back_under_their_digests(tmp_path: Path) -> None:
    project = tmp_path / "shop"
    (project / "root").mkdir(parents=True)
    busybox_rootfs(project / "root")
    (project / "Dockerfile").write_text("FROM scratch\nCOPY root /\nCOPY version /version\n")
    (project / "compose.yml").write_text(COMPOSE)
    (tmp_path / "pass").write_text("a long passphrase\n")
    store = (str(tmp_path / "repository"), "--passphrase-file", str(tmp_path / "pass"))
    with playground(hosts=1, managers=1) as original:
        references = {deploy(original, project, version) for version in ("one", "two")}
        shoal(original, "backup", "setup", *store)
        shoal(original, "backup", "now")
    with playground(hosts=1, managers=0) as cluster:
        address = cluster.address("host1")
        said = shoal(cluster, "backup", "restore", "cluster", *store, "--advertise-addr", address)
        assert said.count("restoring image") == len(references) == 2
        listed = cluster.curl("host1", "GET", "/shoal/images")[1]
        assert {each["Reference"] for each in listed if each["Copies"]} == references
        assert served(cluster) == "two"
        cluster.docker("service", "rollback", "shop_web")
        assert served(cluster) == "one"

        said = shoal(cluster, "backup", "restore", "stack", "shop", "--repository", *store)
        assert "restoring image" not in said
        assert served(cluster) == "two"
