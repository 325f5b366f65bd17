"""Nodes come back from certificates that a wrong clock has dated, and from the end of their root."""

import time
from pathlib import Path

import pytest

from cluster.seams import SECOND
from tests.support.certificates import short_root
from tests.support.cfssl import CertificateAuthority, pem
from tests.support.cluster import Cluster, eventually, playground
from tests.support.expiring import HOUR, identity, reissue

pytestmark = [pytest.mark.playground, pytest.mark.long, pytest.mark.timeout(900)]


def rotate_to(cluster: Cluster, folder: Path, certificate: str, key: str) -> None:
    (folder / "root.pem").write_text(certificate)
    (folder / "root.key").write_text(key)
    cluster.docker(
        "swarm", "ca", "--rotate", "-q", f"--ca-cert={folder}/root.pem", f"--ca-key={folder}/root.key"
    )


def test_three_managers_and_a_worker_replace_next_years_certificates(tmp_path: Path) -> None:
    with playground(hosts=4, managers=3) as cluster:
        root = CertificateAuthority()
        rotate_to(cluster, tmp_path, pem(root.certificate), pem(root.key))
        for host in cluster.hosts:
            cluster.playground.stop_daemon(host)
            reissue(cluster, host, root, 365 * 24 * HOUR)
        for host in cluster.hosts:
            cluster.playground.restart_daemon(host)
        eventually("it has renewed", lambda: identity(cluster, "host4").peer.not_before < time.time_ns())
        cluster.wait_ready(3)


def test_a_root_is_rotated_after_its_end(tmp_path: Path) -> None:
    with playground(hosts=2, managers=1) as cluster:
        ids = {node["ID"] for node in cluster.nodes().values()}
        certificate, key = short_root(time.time_ns() - HOUR, time.time_ns() + 20 * SECOND)
        rotate_to(cluster, tmp_path, certificate.decode(), key.decode())
        eventually(
            "the worker says so",
            lambda: "root CA expired" in cluster.docker("info", "-f", "{{.Swarm.Error}}", host="host2"),
        )
        cluster.playground.restart_daemon("host2")
        cluster.docker("swarm", "ca", "--rotate", "--detach")
        token = cluster.docker("swarm", "join-token", "-q", "worker")
        join = ("swarm", "join", "--token", token, cluster.address("host1"))
        eventually("it is back", lambda: cluster.attempt(*join, host="host2").returncode == 0)
        eventually(
            "the rotation ends",
            lambda: not cluster.curl("host1", "GET", "/swarm")[1]["RootRotationInProgress"],
        )
        assert {node["ID"] for node in cluster.nodes().values()} == ids
