"""A sidecar sends no packet around its owner, whatever happens to the owner."""

import json
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from shoal.tools.playground.layout import CLIENT
from tests.support.cluster import Cluster, eventually
from tests.support.shoal_command import shoal

pytestmark = pytest.mark.playground

OUTSIDE = "203.0.113.250"
LISTEN = f"""
import socket, sys
listener = socket.socket(type=socket.SOCK_DGRAM)
listener.bind(("{OUTSIDE}", 53))
with open(sys.argv[1], "ab", buffering=0) as heard:
    while True:
        heard.write(listener.recv(512) + b"\\n")
"""
# The route stands for a tunnel. It comes late, and goes early, as that of wg-quick does.
VPN = f"""
trap 'ip route del unreachable {OUTSIDE}; sleep 1; exit 0' TERM
timeout 1 nslookup before-the-tunnel.test
ip route add unreachable {OUTSIDE}; echo '# tunnel' >> /etc/resolv.conf; touch /dev/shm/up
while [ ! -e /dev/shm/crash ]; do sleep 0.1; done; exit 1
"""
APP = f"""
trap 'exit 0' TERM
echo started; httpd -p 80 -h /data; echo run >> /data/runs
ask() {{ timeout 1 nslookup leak.test "$@" > /dev/null 2>&1; }}
while :; do ask {OUTSIDE} & ask & sleep 0.2; done
"""


@pytest.fixture
def heard(cluster: Cluster, tmp_path: Path) -> Iterator[Path]:
    """This file gets the DNS queries that reach a server outside the cluster."""
    path = tmp_path / "heard"
    address = (f"{OUTSIDE}/24", "dev", "eth0")
    cluster.from_client("ip", "address", "add", *address).check_returncode()
    with cluster.playground.popen(
        CLIENT, ["timeout", "600", sys.executable, "-c", LISTEN, str(path)]
    ) as server:
        try:
            eventually("the server listens", path.exists)
            yield path
        finally:
            server.terminate()
            cluster.from_client("ip", "address", "del", *address)


def test_a_group_lives_through_releases_crashes_and_drains(
    cluster: Cluster, tmp_path: Path, heard: Path
) -> None:
    file = tmp_path / "compose.yml"

    def deploy(version: int) -> None:
        vpn = {
            "image": "busybox",
            "command": ["sh", "-c", VPN],
            "restart": "always",
            "environment": {"VERSION": version},
            "cap_add": ["NET_ADMIN"],
            "dns": [OUTSIDE],
            "ports": ["8080:80"],
            "healthcheck": {"test": "test -e /dev/shm/up"},
            "deploy": {"restart_policy": {"delay": "100ms"}, "update_config": {"monitor": "1s"}},
        }
        app = {
            "image": "busybox",
            "command": ["sh", "-c", APP],
            "network_mode": "service:vpn",
            "volumes": ["data:/data"],
        }
        project = {"name": "side", "services": {"vpn": vpn, "app": app}, "volumes": {"data": {}}}
        file.write_text(json.dumps(project))
        shoal(cluster, "deploy", "-f", str(file), "--yes", "--resolve-image=never")

    def serves(runs: int) -> tuple[dict, dict]:
        def answer() -> list[str]:
            url = f"http://{cluster.address('host1')}:8080/runs"
            return cluster.from_client("curl", "-s", "-m", "3", url).stdout.split()

        eventually(f"run {runs} serves", lambda: answer() == ["run"] * runs)
        (vpn,), (app,) = cluster.running("side_vpn", 1), cluster.running("side_app", 1)
        assert (
            cluster.container(app)["HostConfig"]["NetworkMode"] == f"container:{cluster.container(vpn)['Id']}"
        )
        assert b"leak" not in heard.read_bytes()
        return vpn, app

    deploy(1)
    _, app = serves(1)
    assert b"before-the-tunnel" in heard.read_bytes()
    assert "# tunnel" in shoal(cluster, "exec", "side_app", "cat", "/etc/resolv.conf")
    assert "started" in cluster.logs("side_app")
    assert shoal(cluster, "run", "--no-volumes", "side_app", "wget", "-qO-", "http://app/runs").split() == [
        "run"
    ]

    deploy(2)
    vpn, app = serves(2)
    cluster.playground.restart_daemon(cluster.host_of(app))
    cluster.wait_ready(managers=1)
    cluster.enter(vpn, "touch /dev/shm/crash")
    _, app = serves(3)

    host = cluster.host_of(app)
    cluster.docker("node", "update", "--availability=drain", host)
    try:
        _, app = serves(4)
        assert cluster.host_of(app) != host
    finally:
        cluster.docker("node", "update", "--availability=active", host)
