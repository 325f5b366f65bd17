"""What programs that were written for dockerd look at: refusals, lists, and names of other containers."""

from typing import Any

import pytest
from msgspec.structs import replace

from cluster.api.filters import Filters
from cluster.api.request import is_on
from cluster.errors import InvalidArgument
from cluster.spec import HealthConfig
from tests.unit.containers.api_client import Client, call, client
from tests.unit.containers.conftest import Node
from worker.api.container.container_filters import matcher
from worker.api.container.container_json import health_summary, inspect_json
from worker.containers import settings
from worker.containers.checks import check_cpus
from worker.containers.commit import changed_config
from worker.containers.record import record_of
from worker.containers.request import HostConfig, Settings
from worker.images.oci.config import ImageConfig
from worker.model.container import ContainerState, ContainerStatus, Health, HealthStatus

__all__ = ["client"]  # a fixture


@pytest.mark.parametrize(
    ("asked", "words"),
    [
        ({"working_dir": "srv"}, "the working directory 'srv' is invalid"),
        ({"env": ["A=1", "=x"]}, "invalid environment variable: =x"),
        ({"exposed_ports": {"many": {}}}, "invalid port 'many'"),
        ({"exposed_ports": {"99999/tcp": {}}}, "invalid port '99999/tcp'"),
        ({"healthcheck": HealthConfig(retries=-1)}, "Retries in Healthcheck cannot be negative"),
    ],
)
def test_settings_that_make_no_sense(asked: dict[str, Any], words: str) -> None:
    with pytest.raises(InvalidArgument, match=words):
        settings.check(Settings(**asked), HostConfig(), 2)


@pytest.mark.parametrize(
    ("asked", "words"),
    [
        ({"pid_mode": "mine"}, "invalid PID mode: mine"),
        ({"pid_mode": "container:"}, "invalid PID mode: container:"),
        ({"uts_mode": "mine"}, "invalid UTS mode: mine"),
        ({"cgroupns_mode": "mine"}, "invalid cgroup namespace mode: mine"),
        ({"cap_add": ["net_admin", "fly"]}, 'invalid CapAdd: unknown capability: "CAP_FLY"'),
        ({"cap_drop": ["CAP_FLY"]}, 'invalid CapDrop: unknown capability: "CAP_FLY"'),
        ({"oom_score_adj": 1001}, "Invalid value 1001, range for oom score adj"),
        ({"dns": ["ns1"]}, "ns1 is not an ip address"),
        ({"extra_hosts": ["db"]}, 'bad format for add-host: "db"'),
        ({"extra_hosts": ["db:here"]}, 'invalid IP address in add-host: "here"'),
        ({"nano_cpus": 10**9, "cpu_quota": 5000}, "Nano CPUs and CPU Quota"),
    ],
)
def test_host_configs_that_make_no_sense(asked: dict[str, Any], words: str) -> None:
    with pytest.raises(InvalidArgument, match=words):
        settings.check(Settings(), HostConfig(**asked), 2)


def test_cpus_that_are_not_there() -> None:
    there = frozenset((0, 1, 2))
    check_cpus(HostConfig(cpuset_cpus="0,1-2", cpuset_mems="0"), there)
    check_cpus(HostConfig(cpuset_cpus="7"), frozenset())
    for asked, words in (("all", "invalid format: all"), ("0-9", "requested 0-9, available: 0-2")):
        with pytest.raises(InvalidArgument, match=words):
            check_cpus(HostConfig(cpuset_cpus=asked), there)


def test_what_looks_odd_and_is_meant() -> None:
    host = HostConfig(
        pid_mode="container:x",
        extra_hosts=["a:host-gateway", "b:fd00::1"],
        cap_add=["ALL"],
        cpuset_cpus="0-1,3",
    )
    settings.check(Settings(env=["A", "B="], exposed_ports={"80": {}}, working_dir="/x/"), host, 2)
    found = settings.completed(Settings(exposed_ports={"80": {}}, working_dir="/x/../y/"), ImageConfig())
    assert (found.exposed_ports, found.working_dir) == ({"80/tcp": {}}, "/y")


@pytest.mark.parametrize(
    ("text", "on"), [("1", True), ("2", True), ("True", True), ("none", False), ("", False)]
)
def test_flags_of_a_query(text: str, on: bool) -> None:
    assert is_on(text) is on


def test_a_committed_image_keeps_variables_that_the_request_leaves_alone() -> None:
    own = Settings(env=["A=own", "PATH=/bin"])
    made = changed_config(
        ImageConfig(env=("A=image", "GONE=1")),
        own,
        Settings(env=["A=new"]),
        now="",
        author="",
        comment="",
        did="",
    )
    assert made.env == ("A=new", "PATH=/bin")


async def test_a_renamed_container_still_lends_its_namespaces(node: Node) -> None:
    id = await node.run("web", "sleep", "1000")
    guest = await node.run("side", "sleep", "1000", network_mode="container:web", pid_mode="container:web")
    record = record_of(node.runtime.get(guest)[0])
    assert record is not None
    assert (record.host.network_mode, record.host.pid_mode) == (f"container:{id}", f"container:{id}")
    assert record.settings.hostname == id[:12]
    await node.containers.rename("web", "site")
    await node.containers.stop("side", 0)
    await node.containers.start("side")


async def test_a_stopped_container_knows_its_networks(node: Node) -> None:
    """Compose looks for the id, and makes containers anew that lack it."""
    id = await node.run("web", "sleep", "1000")

    def network() -> Any:
        return inspect_json(node.engine, *node.containers.find(id))["NetworkSettings"]["Networks"]["bridge"]

    running = network()["NetworkID"]
    await node.containers.stop("web", 0)
    assert running
    assert (network()["NetworkID"], network()["EndpointID"]) == (running, "")


async def test_a_removed_container_was_not_stopped(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    """Who follows the events would hear of a stop that nobody asked for."""
    await node.run("web", "sleep", "1000")

    async def refuse(*_: object) -> None:
        raise AssertionError("a stop is told as one")

    monkeypatch.setattr(node.runtime, "stop", refuse)
    await node.containers.remove("web", force=True)
    assert node.names() == []


async def test_lists_quote_arguments_with_spaces(client: Client) -> None:
    body = {"Image": "busybox", "Cmd": ["sh", "-c", "exit 3"], "HostConfig": {"Annotations": {"a": "b"}}}
    assert (await call(client, "POST", "/containers/create?name=web", body))[0] == 201
    _, (found,) = await call(client, "GET", "/containers/json?all=yes")
    assert found["Command"].endswith("sh -c 'exit 3'")
    assert found["HostConfig"]["Annotations"] == {"a": "b"}


async def test_mounts_of_nobody_are_no_missing_image(client: Client) -> None:
    """The docker command answers a 404 with a pull of the image."""
    body = {"Image": "busybox", "HostConfig": {"VolumesFrom": ["nobody"]}}
    status, said = await call(client, "POST", "/containers/create", body)
    assert (status, said["message"]) == (400, "No such container: nobody")


async def test_the_image_filter_means_one_tag(node: Node) -> None:
    await node.run("web", "sleep", "1000")
    config, state = node.containers.find("web")
    of_app = replace(config, image_name="app:1", image_id="sha256:" + "cd" * 32)

    def found(name: str) -> bool:
        wanted = Filters({"ancestor": [name]})
        return matcher(node.engine, wanted, node.containers.find, node.containers.restarting)((of_app, state))

    assert [found(name) for name in ("app:1", "docker.io/library/app:1", "cdcd")] == [True] * 3
    assert [found(name) for name in ("app", "app:2", "busybox")] == [False] * 3


@pytest.mark.parametrize(
    ("status", "told"),
    [
        (ContainerStatus.RUNNING, HealthStatus.HEALTHY),
        (ContainerStatus.PAUSED, HealthStatus.UNHEALTHY),
        (ContainerStatus.EXITED, HealthStatus.UNHEALTHY),
    ],
)
def test_what_does_not_run_is_not_healthy(status: ContainerStatus, told: HealthStatus) -> None:
    state = ContainerState(status=status, health=Health(status=HealthStatus.HEALTHY))
    assert health_summary(state)["Status"] == told
    assert health_summary(replace(state, health=Health()))["Status"] == HealthStatus.NONE
