"""The web page's graphs against a known load and known crashes of real containers."""

import subprocess
import sys
import time
from pathlib import Path

import pytest

from cluster.seams import SECOND
from manager.trends.day import STEP
from manager.trends.samples import INTERVAL
from shoal.tools.playground.layout import CLIENT
from tests.support.browser import at_loopback, browser, browser_program
from tests.support.cluster import eventually, playground
from tests.support.haproxy import daemon_with_haproxy
from tests.support.shoal_command import shoal

pytestmark = [
    pytest.mark.playground,
    pytest.mark.long,
    pytest.mark.skipif(
        not browser_program(), reason="needs Chromium and its driver: install chromium-driver"
    ),
]

STACK = "--label=com.docker.stack.namespace=shop"
VISITS = """
import http.client, itertools, select, sys, time
start = time.monotonic()
for number in itertools.count():
    if select.select([sys.stdin], [], [], max(0, start + number / 5 - time.monotonic()))[0]:
        break
    server = http.client.HTTPConnection(sys.argv[1])
    server.request("GET" if number % 5 else "PUT", "/etc/hostname", headers={"Host": "shop.test"})
    server.getresponse().read()
"""
"""Five requests a second until the input ends. One of them is a PUT, which BusyBox answers with 501."""
FIGURES = """return Object.fromEntries([...document.querySelectorAll("figure")].map(
    (each) => [each.firstChild.textContent, each.querySelector("strong").textContent]))"""


@pytest.mark.timeout(900)
def test_the_graphs_show_a_known_load_and_known_crashes(archive: Path) -> None:
    with (
        daemon_with_haproxy() as daemon,
        playground(hosts=1, managers=1, daemon=daemon, daemon_args=("--web-page",)) as cluster,
    ):
        cluster.load(archive)
        shoal(cluster, "ingress", "enable")
        route = ("--label=shoal.http.host=shop.test", "--label=shoal.http.port=80")
        cluster.run("web", STACK, *route, "--", "httpd", "-f")
        busy = "head -c 50331648 /dev/zero > /dev/shm/48MiB; while :; do :; done"
        cluster.run("busy", STACK, "--limit-cpu=0.1", "--", "sh", "-c", busy)
        address = cluster.address("host1")
        visit = ("curl", "-fs", "-H", "Host: shop.test", f"http://{address}/etc/hostname")
        eventually("the route answers", lambda: cluster.from_client(*visit).returncode == 0)

        with cluster.playground.popen(CLIENT, [sys.executable, "-c", VISITS, address], stdin=subprocess.PIPE):
            # All samples of this point are of the full load.
            point = ((time.time_ns() + INTERVAL) // STEP + 1) * STEP
            policy = ("--restart-max-attempts=3", "--restart-delay=100ms", "--update-failure-action=continue")
            cluster.run("worker", STACK, *policy)
            cluster.update("worker", "--args", "false")
            eventually(
                "it is given up",
                lambda: [task["Status"]["State"] for task in cluster.tasks("worker")].count("failed") == 4,
            )
            eventually("none is wanted", lambda: not cluster.tasks("worker", **{"desired-state": "running"}))
            cluster.docker("service", "rollback", "--detach", "worker")
            eventually("the point has a sample", lambda: time.time_ns() > point + INTERVAL + 5 * SECOND, 500)
            with at_loopback(cluster.playground.host("host1").socket) as port, browser() as driver:
                driver.get(f"http://127.0.0.1:{port}/ui/#/stack/shop")
                shown = eventually("the graphs are drawn", lambda: driver.execute_script(FIGURES))

    assert shown["Crashes, restarts"] == "4"
    assert float(shown["Requests"].removesuffix("/s")) == pytest.approx(5, rel=0.15)
    assert float(shown["Errors (5xx)"].removesuffix("/s")) == pytest.approx(1, rel=0.3)
    assert float(shown["CPU"].removesuffix(" %")) == pytest.approx(10, abs=2)
    assert 48 <= float(shown["Memory"].removesuffix(" MiB")) <= 60
