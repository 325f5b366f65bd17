"""Clients of older API versions get dockerd's defaults for their version; inspect tells what is true."""

from typing import Any

import pytest
from msgspec.structs import replace

from tests.unit.containers.api_client import Client, call, client
from tests.unit.containers.conftest import Node
from worker.api import old_clients
from worker.api.container.container_json import inspect_json
from worker.api.container.host_config import host_config
from worker.containers.request import HostConfig
from worker.model.container import ContainerConfig, ContainerState, ResourceLimits
from worker.runtime.defaults import ContainerDefaults

__all__ = ["client"]  # a fixture
TASK = ContainerConfig(id="t", name="t", args=("true",), layers=(), resources=ResourceLimits(memory=8 << 20))


@pytest.mark.parametrize(
    ("version", "asked", "mode"),
    [
        ("/v1.39", "", "shareable"),
        ("/v1.39", "private", "private"),
        ("/v1.40", "", "private"),
        ("", "", "private"),
    ],
)
async def test_the_ipc_namespace_was_shareable(client: Client, version: str, asked: str, mode: str) -> None:
    body = {"Image": "busybox", "HostConfig": {"IpcMode": asked}}
    await call(client, "POST", f"{version}/containers/create?name=box", body)
    assert (await call(client, "GET", "/containers/box/json"))[1]["HostConfig"]["IpcMode"] == mode


def test_the_cgroup_namespace_was_the_hosts_on_version_1() -> None:
    def mode(version: tuple[int, int], asked: str = "", *, unified: bool = False) -> str:
        host = HostConfig(cgroupns_mode=asked)
        return old_clients.host_config(host, version, unified_cgroups=unified).cgroupns_mode

    assert mode((1, 40)) == "host"
    assert mode((1, 40), "private") == "private"
    assert mode((1, 41)) == mode((1, 40), unified=True) == ""  # the node's default


def test_frames_had_no_media_type_of_their_own() -> None:
    assert old_clients.stream_type((1, 41), tty=False) == "application/vnd.docker.raw-stream"
    assert old_clients.stream_type((1, 42), tty=False) == "application/vnd.docker.multiplexed-stream"


def test_short_id_and_host_name_were_aliases() -> None:
    networks = {"bridge": {"Aliases": None}, "back": {"Aliases": ["db"]}}
    shown = {"Id": "a" * 64, "Config": {"Hostname": "box"}, "NetworkSettings": {"Networks": networks}}
    assert old_clients.container(shown, (1, 45)) == shown
    assert old_clients.container(shown, (1, 44))["NetworkSettings"]["Networks"] == {
        "bridge": {"Aliases": None},
        "back": {"Aliases": ["db", "a" * 12, "box"]},
    }


async def test_what_is_not_set_is_spelled_as_by_dockerd(client: Client) -> None:
    sent = {"PidsLimit": 0, "MemorySwappiness": -1, "Sysctls": {}, "Ulimits": []}  # by the docker command
    await call(client, "POST", "/containers/create?name=box", {"Image": "busybox", "HostConfig": sent})
    shown = (await call(client, "GET", "/containers/box/json"))[1]["HostConfig"]
    assert {key: shown[key] for key in sent if key in shown} == {
        "PidsLimit": None,
        "MemorySwappiness": None,
        "Ulimits": [],
    }


@pytest.mark.parametrize(
    ("unified", "namespaces", "mode"),
    [
        (True, {}, "private"),
        (False, {}, "host"),
        (False, {"cgroup": ""}, "private"),
        (True, {"cgroup": "host"}, "host"),
    ],
)
def test_a_task_shows_the_cgroup_namespace_that_it_has(
    unified: bool, namespaces: dict[str, str], mode: str
) -> None:
    task = replace(TASK, namespaces=namespaces)
    assert host_config(task, "crun", "default", {}, unified=unified)["CgroupnsMode"] == mode


async def test_a_task_shows_the_defaults_that_hold_for_it(node: Node) -> None:
    node.runtime.defaults = ContainerDefaults(ipc_mode="shareable")
    shown: dict[str, Any] = inspect_json(node.engine, TASK, ContainerState())["HostConfig"]
    assert (shown["IpcMode"], shown["MemorySwap"], shown["Ulimits"]) == ("shareable", 16 << 20, [])
    assert "Sysctls" not in shown
