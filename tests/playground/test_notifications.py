"""A real webhook hears of a lost host once, with what it took along, and of a start without data."""

import time
from pathlib import Path

import pytest

from tests.support.cluster import Cluster, Json, eventually, playground
from tests.support.shoal_command import attempt, shoal
from tests.support.webhook import URL, Webhook
from worker.volumes.inventory import VOLUMES_INTERVAL_SECONDS

pytestmark = [pytest.mark.playground, pytest.mark.timeout(400)]


def _of_data(hook: Webhook) -> list[Json]:
    return [each for each in hook.entries("began") if each["kind"] == "data-left-behind"]


def _write_data(cluster: Cluster, service: str) -> None:
    """Write into the service's volume, and wait until its node has reported that. No route shows the report:
    `shoal volume ls` asks the nodes themselves."""
    (task,) = cluster.tasks_in(service, "running")
    cluster.enter(task, "date > /d/rows")
    time.sleep(3 * VOLUMES_INTERVAL_SECONDS)


def test_a_lost_host_is_one_message_and_lost_data_another(
    docker_command: None, archive: Path, tmp_path: Path
) -> None:
    with playground(hosts=2, managers=1) as cluster:
        cluster.load(archive)
        hook = Webhook(cluster, tmp_path)
        pinned = ("--constraint", "node.hostname==host2")
        cluster.run("pinned", *pinned)
        cluster.docker("node", "update", "--availability", "pause", "host1")
        writer = ("--", "sleep", "infinity")
        cluster.run("db", "--mount", "source=data,target=/d", "--label", "shoal.failover.after=15s", *writer)
        _write_data(cluster, "db")
        cluster.docker("node", "update", "--availability", "active", "host1")
        shoal(cluster, "notify", "add", "ops", URL)

        cluster.playground.partition("host2")
        hook.wait("began", "host2")
        eventually("db is told", lambda: _of_data(hook), 120)
        lost, left = hook.entries()
        assert (lost["kind"], lost["severity"]) == ("node-down", "critical")
        assert "It ran tasks of db, pinned." in lost["text"]
        assert "pinned" in [each["subject"] for each in lost["effects"]]
        assert "without the data of its volume data" in left["text"]
        health = attempt(cluster, "cluster", "health")
        assert health.returncode == 3
        assert "without the data of its volume data" in health.stdout

        cluster.playground.heal()
        hook.wait("ended", "host2")
        (ended,) = hook.entries("ended")
        assert ended["text"].startswith("Node host2 is back.")

        cluster.docker("node", "update", "--availability", "pause", "host1")
        cluster.run(
            "other", "--mount", "source=other,target=/d", "--label", "shoal.failover.after=1h", *writer
        )
        cluster.docker("node", "update", "--availability", "active", "host1")
        _write_data(cluster, "other")
        cluster.playground.kill("host2")
        eventually("host2 is down", lambda: cluster.nodes()["host2"]["Status"]["State"] == "down")
        cluster.docker("node", "rm", "--force", "host2")
        eventually("other is told", lambda: [e for e in _of_data(hook) if e["subject"] == "other"], 120)
        assert "their node was removed" in _of_data(hook)[-1]["text"]
