"""Malformed, senseless and conflicting requests get a 4xx with a message, and change nothing."""

import json
import subprocess
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest

from tests.support.cluster import Cluster

pytestmark = pytest.mark.playground

IMAGE: Any = {"ContainerSpec": {"Image": "busybox"}}
CREATE = "/services/create"


@pytest.fixture
def cluster(healthy: Cluster) -> Cluster:
    """Three managers: followers must answer as the leader does."""
    return healthy


def service(**fields: Any) -> Any:
    """A service that would be good but for the fields given."""
    return {"Name": "x", "TaskTemplate": IMAGE, **fields}


def overlay(subnet: str) -> Any:
    """A network with a subnet."""
    return {"Name": "n", "Driver": "overlay", "IPAM": {"Config": [{"Subnet": subnet}]}}


REFUSALS = [
    ("POST", CREATE, "{not json", 400, "JSON"),
    ("POST", CREATE, [], 400, ""),
    ("POST", CREATE, {"Name": "x"}, 400, ""),
    ("POST", CREATE, service(TaskTemplate={"ContainerSpec": {}}), 400, "image"),
    ("POST", CREATE, service(Mode={"Replicated": {"Replicas": -1}}), 400, ""),
    ("POST", CREATE, service(Mode={"Global": {}, "Replicated": {}}), 400, ""),
    ("POST", CREATE, service(Name="-x"), 400, "DNS name"),
    ("POST", CREATE, service(TaskTemplate={**IMAGE, "Placement": {"Constraints": ["a ~ b"]}}), 400, "a ~ b"),
    ("POST", CREATE, service(EndpointSpec={"Ports": [{"TargetPort": 99999}]}), 400, ""),
    ("GET", "/services/none", None, 404, "none"),
    ("DELETE", "/services/none", None, 404, "none"),
    ("GET", "/tasks/none", None, 404, "none"),
    ("GET", "/nodes/none", None, 404, "none"),
    ("GET", "/networks/nowhere", None, 404, "nowhere"),
    ("GET", "/secrets/none", None, 404, "none"),
    ("GET", "/containers/none/json", None, 404, "No such container: none"),
    ("GET", "/images/none/json", None, 404, "No such image: none"),
    ("GET", "/services?filters=nonsense", None, 400, ""),
    ("GET", "/services?filters=%7B%22colour%22%3A%5B%22blue%22%5D%7D", None, 400, "colour"),
    ("POST", "/networks/create", overlay("300.1.2.0/24"), 400, "300.1.2.0"),
    ("POST", "/networks/create", {"Name": "n", "Driver": "carrier-pigeon"}, 0, "carrier-pigeon"),
    ("POST", "/secrets/create", {"Name": "s", "Data": "not base64!"}, 400, ""),
    ("POST", "/swarm/join", {"RemoteAddrs": ["192.0.2.11:2377"], "JoinToken": "x"}, 503, "already part"),
    ("GET", "/no/such/thing", None, 404, "page not found"),
]  # fmt: skip


@pytest.mark.parametrize(("method", "path", "body", "status", "words"), REFUSALS)
def test_refused(cluster: Cluster, method: str, path: str, body: Any, status: int, words: str) -> None:
    for host in ("host1", "host2"):  # leader and follower say the same
        got, answer = cluster.curl(host, method, path, body)
        assert got == status or (status == 0 and 400 <= got < 500), answer
        assert set(answer) == {"message"}
        assert words in answer["message"]
        assert answer["message"]
    assert cluster.client().api.services() == []


NOT_JSON = ["{", "[]", "1", '"x"', "NaN", '{"Name": 3}{', "[" * 20_000, '{"Labels":' * 5000]
"""Nothing here may be taken for a body; `\\xff` and the like can't be given to curl as an argument."""
OF_THE_NODE = [
    "/swarm/init",
    "/swarm/join",
    "/swarm/unlock",
    "/volumes/create",
    "/networks/create",
    "/networks/bridge/connect",
    "/networks/bridge/disconnect",
    "/auth",
]
NO_TASKS = {"Replicated": {"Replicas": 0}}
OF_THE_CLUSTER = ["/services/create", "/secrets/create", "/configs/create"]


def send(cluster: Cluster, host: str, path: str, body: str, content_type: str) -> tuple[int, Any]:
    """POST a body as it is."""
    socket = str(cluster.playground.host(host).socket)
    command = ["curl", "-sS", "-m", "20", "-X", "POST", "-w", "\n%{http_code}", "--unix-socket", socket]
    command += ["-H", f"Content-Type: {content_type}", "--data-binary", "@-", f"http://docker{path}"]
    done = subprocess.run(command, input=body, capture_output=True, text=True, check=True)
    content, _, status = done.stdout.rpartition("\n")
    return int(status), json.loads(content)


def test_bodies_that_are_none(cluster: Cluster) -> None:
    for path in (*OF_THE_NODE, *OF_THE_CLUSTER):
        for body in NOT_JSON:
            for content_type in ("application/json", "text/plain"):
                status, answer = send(cluster, "host2", path, body, content_type)
                assert (status // 100, list(answer)) == (4, ["message"]), (path, body[:20], status, answer)
    assert cluster.docker("node", "ls", "--quiet", host="host2").count("\n") == 2


def all_at_once(calls: list[Callable[[], tuple[int, Any]]]) -> list[int]:
    """The statuses, ascending."""
    with ThreadPoolExecutor(len(calls)) as pool:
        return sorted(pool.map(lambda call: call()[0], calls))


@pytest.mark.parametrize(
    ("kind", "body"),
    [
        ("services", {"TaskTemplate": {"ContainerSpec": {"Image": "busybox"}}, "Mode": NO_TASKS}),
        ("secrets", {"Data": "eA=="}),
        ("configs", {"Data": "eA=="}),
        ("networks", {"Driver": "overlay"}),
    ],
)
def test_one_name_from_all_managers_at_once(cluster: Cluster, kind: str, body: dict[str, Any]) -> None:
    """One gets it, the others are told that it is taken; nothing is there twice."""
    sent = {"Name": "contested", **body}

    def create(host: str) -> tuple[int, Any]:
        return cluster.curl(host, "POST", f"/{kind}/create", sent)

    calls = [lambda host=host: create(host) for host in cluster.hosts * 2]
    assert all_at_once(calls) == [201, *[409] * (len(calls) - 1)]
    for host in cluster.hosts:
        listed = cluster.curl(host, "GET", f"/{kind}")[1]
        names = [each["Spec"]["Name"] if "Spec" in each else each["Name"] for each in listed]
        assert names.count("contested") == 1


def test_one_version_from_all_managers_at_once(cluster: Cluster) -> None:
    """Updates of what was read at the same version: one is done, the others are out of sequence."""
    cluster.curl("host1", "POST", "/secrets/create", {"Name": "versions", "Data": "eA=="})
    index = cluster.inspect("secret", "versions")["Version"]["Index"]

    def relabel(host: str) -> tuple[int, Any]:
        body = {"Name": "versions", "Labels": {"by": host}}
        return cluster.curl(host, "POST", f"/secrets/versions/update?version={index}", body)

    calls = [lambda host=host: relabel(host) for host in cluster.hosts]
    assert all_at_once(calls) == [200, *[400] * (len(calls) - 1)]
