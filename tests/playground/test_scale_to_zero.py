"""A service that has tasks only while somebody wants something of it."""

import subprocess

import pytest

from cluster.extensions.autoscaling import CONNECTIONS, DOWN_AFTER, MAX, MIN
from shoal.tools.playground.layout import CLIENT
from tests.support.cluster import Cluster, eventually
from tests.support.leader import leader

pytestmark = pytest.mark.playground

LABELS = {MIN: "0", MAX: "2", CONNECTIONS: "50", DOWN_AFTER: "10s"}
SERVE = "mkdir /tmp/www; echo hello > /tmp/www/index.html; exec httpd -f -p 80 -h /tmp/www"


@pytest.fixture
def asleep(healthy: Cluster) -> Cluster:
    """A cluster with such a service, which has no task."""
    healthy.docker("network", "create", "--driver", "overlay", "shop")
    labels = [word for label, value in LABELS.items() for word in ("--label", f"{label}={value}")]
    healthy.create(
        "web",
        "--replicas",
        "0",
        "--publish",
        "8080:80",
        "--network",
        "shop",
        *labels,
        "--",
        "sh",
        "-c",
        SERVE,
    )
    return healthy


def fetching(cluster: Cluster, host: str) -> "subprocess.Popen[str]":
    """One connection of a client outside, which tries no second one."""
    command = ["curl", "-sS", "--connect-timeout", "60", f"http://{cluster.address(host)}:8080/"]
    return cluster.playground.popen(CLIENT, command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)


def at_rest(cluster: Cluster, host: str) -> bool:
    """Whether the service has no task, and is to have none."""
    return not [task for task in cluster.tasks("web", host) if task["Status"]["State"] == "running"]


def test_the_first_client_waits_for_a_task_though_the_leader_dies(asleep: Cluster) -> None:
    old = leader(asleep, "host1")
    first, second = (host for host in asleep.hosts if host != old)
    assert at_rest(asleep, first)
    with fetching(asleep, first) as client:
        asleep.playground.kill(old)
        assert client.communicate(timeout=90)[0] == "hello\n"
    eventually("it is at rest again", lambda: at_rest(asleep, first), seconds=90)
    with fetching(asleep, second) as client:
        assert client.communicate(timeout=90)[0] == "hello\n"
    asleep.playground.start(old)


def test_services_wake_each_other_by_name(asleep: Cluster) -> None:
    asleep.create("shopper", "--network", "shop")
    (shopper,) = asleep.running("shopper", 1)
    assert asleep.enter(shopper, "wget -q -O - http://web/", timeout=90) == "hello"
    said = asleep.docker("service", "ps", "web", "--format", "{{.CurrentState}}")
    assert said.startswith("Running")
