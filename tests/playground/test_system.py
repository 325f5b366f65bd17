"""What an engine says of itself, and its answers against the Engine API's description and dockerd's."""

import json
from collections import defaultdict

import pytest

from tests.compatibility.shapes import Seen, recorded, undescribed
from tests.support.cluster import Cluster

pytestmark = pytest.mark.playground


def test_version_negotiates_the_api(cluster: Cluster) -> None:
    version = json.loads(cluster.docker("version", "--format", "{{json .}}"))
    assert version["Server"]["ApiVersion"] == "1.55"
    assert version["Server"]["MinAPIVersion"] == "1.24"
    assert version["Client"]["ApiVersion"] <= "1.55"
    assert version["Server"]["Platform"]["Name"].startswith("Shoal")


@pytest.mark.parametrize("version", ["1.24", "1.40", "1.50", "1.55"])
def test_every_version_of_the_api_is_served(cluster: Cluster, version: str) -> None:
    status, nodes = cluster.curl("host1", "GET", f"/v{version}/nodes")
    assert (status, len(nodes)) == (200, 3)


def test_a_version_out_of_range_is_refused(cluster: Cluster) -> None:
    status, answer = cluster.curl("host1", "GET", "/v1.23/info")
    assert status == 400
    assert "too old" in answer["message"]
    status, answer = cluster.curl("host1", "GET", "/v1.99/info")
    assert status == 400
    assert "too new" in answer["message"]


def test_info_tells_of_host_and_cluster(cluster: Cluster) -> None:
    for number, host in enumerate(cluster.hosts, start=11):
        info = json.loads(cluster.docker("info", "--format", "{{json .}}", host=host))
        assert info["Name"] == host
        assert info["Labels"] == ["tier=gold"]
        swarm = info["Swarm"]
        assert (swarm["LocalNodeState"], swarm["ControlAvailable"]) == ("active", host == "host1")
        assert swarm["NodeAddr"] == f"192.0.2.{number}"
        assert len(swarm["RemoteManagers"]) == 1
    assert cluster.docker("info", "--format", "{{.Swarm.Nodes}} {{.Swarm.Managers}}") == "3 1"
    text = cluster.docker("info")
    assert "Swarm: active" in text
    assert "WARNING" not in text


OF_THIS_CLUSTER = {
    "$.GenericResources is ['arr'], with dockerd null": "the hosts have some",
    "$.RegistryConfig.IndexConfigs.*.Mirrors[] is missing": "no mirrors",
    "$.RegistryConfig.Mirrors[] is missing": "no mirrors",
    "$.RuncCommit.Expected is missing": "dockerd was asked with version 1.44, which had it",
    "$.Swarm.RemoteManagers is ['arr'], with dockerd null": "dockerd was in no swarm",
    "$.Containers[] is missing": "a host without containers",
    "$.Images[].RepoDigests[] is missing": "an image that was not pulled",
    "$.Labels is ['obj'], with dockerd null": "a volume with labels",
    "$.Spec.TaskTemplate.ContainerSpec.Command is missing": "the image's own",
    "$[].Spec.TaskTemplate.ContainerSpec.Command is missing": "the image's own",
    "$[].Spec.ContainerSpec.Command is missing": "the image's own",
}
"""What differs as the two were not asked about the same."""


def test_all_that_can_be_asked(cluster: Cluster) -> None:
    cluster.docker("network", "create", "--driver", "overlay", "--label", "a=b", "answers")
    cluster.docker("secret", "create", "answers", "-", stdin="x")
    cluster.docker("config", "create", "answers", "-", stdin="x")
    cluster.docker("volume", "prune", "--all", "--force")  # other tests' have no labels
    cluster.docker("volume", "create", "--label", "a=b", "answers")
    limits = ("--limit-cpu", "1", "--limit-memory", "64m")  # as the recorded service that has `Limits`
    uses = ("--network", "answers", "--publish", "8099:80", "--secret", "answers")
    (task,) = cluster.run("answers", *uses, *limits)
    seen: defaultdict[str, Seen] = defaultdict(Seen)
    troubles = []
    for operation, path in (
        ("GET /info", ""),
        ("GET /version", ""),
        ("GET /system/df", ""),
        ("GET /volumes", ""),
        ("GET /volumes/{name}", "answers"),
        ("GET /volumes/{name}", "nothing"),
        ("GET /networks", ""),
        ("GET /networks/{id}", "answers"),
        ("GET /networks/{id}", "bridge"),
        ("GET /networks/{id}", "nothing"),
        ("GET /nodes", ""),
        ("GET /nodes/{id}", "host1"),  # the recorded node is a leader
        ("GET /swarm", ""),
        ("GET /swarm/unlockkey", ""),
        ("GET /services", ""),
        ("GET /services/{id}", "answers"),
        ("GET /tasks", ""),
        ("GET /tasks/{id}", task["ID"]),
        ("GET /secrets", ""),
        ("GET /secrets/{id}", "answers"),
        ("GET /configs", ""),
        ("GET /configs/{id}", "answers"),
    ):
        method, template = operation.split()
        where = template.partition("{")[0] + path if path else template
        status, answer = cluster.curl("host1", method, f"/v1.50{where}")  # the version that is described
        troubles += [f"{operation} {status}: {what}" for what in undescribed(operation, status, answer)]
        seen[f"{operation} {status}"].add(answer)
    for answer, shape in seen.items():
        if answer in recorded():
            unlike = [what for what in shape.unlike_dockerd(answer) if what not in OF_THIS_CLUSTER]
            troubles += [f"{answer}: {what}" for what in unlike]
    cluster.docker("volume", "rm", "--force", "answers")
    assert troubles == [], "\n".join(troubles)
