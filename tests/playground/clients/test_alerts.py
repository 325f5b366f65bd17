"""monitoring/ as users have it: Prometheus finds the nodes, and an alert fires when the fault is there."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.support.cluster import Cluster, eventually
from tests.support.prometheus import Prometheus, prometheus

pytestmark = pytest.mark.playground

MONITORING = Path(__file__).parents[3] / "monitoring"


@pytest.fixture
def watching(cluster: Cluster, tmp_path: Path) -> Iterator[Prometheus]:
    """With the files as they are, but that it looks every other second and no alert waits."""
    config: dict[str, Any] = yaml.safe_load((MONITORING / "prometheus.yml").read_text())
    config["global"] = {"scrape_interval": "2s", "scrape_timeout": "2s", "evaluation_interval": "1s"}
    for each in config["scrape_configs"][0]["dockerswarm_sd_configs"]:
        each |= {"host": cluster.playground.host("host1").docker_host, "refresh_interval": "1s"}
    rules = yaml.safe_load((MONITORING / "alerts.yml").read_text())
    for group in rules["groups"]:
        for rule in group["rules"]:
            rule["for"] = "0s"
    (tmp_path / "alerts.yml").write_text(yaml.safe_dump(rules))
    with prometheus(cluster, tmp_path, config) as running:
        yield running


def test_a_service_without_its_replicas_raises_an_alert(cluster: Cluster, watching: Prometheus) -> None:
    def healthy() -> bool:
        return [each["health"] for each in watching.targets()] == ["up"] * len(cluster.hosts)

    eventually("all nodes tell their metrics", healthy, pause=0.5)
    assert {each["labels"]["instance"] for each in watching.targets()} == set(cluster.hosts)
    cluster.create("web", "--constraint", "node.labels.disk==ssd")
    (alert,) = eventually("it fires", lambda: watching.firing("ShoalServiceBelowReplicas"), pause=0.5)
    assert alert["labels"]["service"] == "web"
    assert "`shoal service explain web`" in alert["annotations"]["description"]
    eventually(
        "the list has it",
        lambda: "service-unplaced" in [each["labels"]["kind"] for each in watching.firing("ShoalProblem")],
        pause=0.5,
    )
    assert not watching.firing("ShoalNoLeader")
    assert not watching.firing("ShoalNodeDown")

    cluster.update("web", "--constraint-rm", "node.labels.disk==ssd")
    eventually("it is over", lambda: not watching.firing("ShoalServiceBelowReplicas"), pause=0.5)
