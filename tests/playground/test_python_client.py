"""`shoal.client` manages a real cluster."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from typing import Any

import pytest

from shoal.client import Client, Conflict, NotFound, RolloutFailed, TimedOut
from tests.support.cluster import Cluster, eventually

pytestmark = pytest.mark.playground
SCRIPT = "trap exit TERM; echo out; echo err >&2; sleep 1000 & wait"


def spec(name: str, script: str = SCRIPT, **container: Any) -> dict[str, Any]:
    return {
        "Name": name,
        "Labels": {"com.docker.stack.namespace": "shop"},
        "TaskTemplate": {"ContainerSpec": {"Image": "busybox", "Command": ["sh", "-c", script], **container}},
        "UpdateConfig": {"FailureAction": "rollback", "Monitor": 2_000_000_000},
    }


@pytest.fixture
def client(cluster: Cluster) -> Iterator[Client]:
    with Client(cluster.playground.host("host1").docker_host) as connected:
        yield connected


def test_a_service_from_its_creation_to_the_removal_of_its_stack(client: Client) -> None:
    began = datetime.now(UTC)
    with client.events({"type": "service"}) as events:
        service_id = client.create_service(spec("shop_web"), resolve_image=False)
        event = next(events)
    assert (event.action, event.id, event.name) == ("create", service_id, "shop_web")
    with pytest.raises(Conflict):
        client.create_service(spec("shop_web"), resolve_image=False)
    client.create_service(spec("shop_terminal", TTY=True), resolve_image=False)

    def label(name: str) -> None:
        with Client(client.engine.host) as own:
            own.update_service("shop_web", lambda spec: spec["Labels"].update({name: ""}))

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(label, "abcd"))
    client.scale_service("shop_web", 2)
    _, web = client.wait_for_stack("shop", timeout=120).services
    assert (web.running, web.desired, web.stack) == (2, 2, "shop")
    assert set("abcd") < web.json["Spec"]["Labels"].keys()
    assert [stack.name for stack in client.stacks()] == ["shop"]

    tasks = client.tasks({"service": "shop_web", "desired-state": "running"})
    assert sorted((task.slot, task.state) for task in tasks) == [(1, "running"), (2, "running")]
    lines = list(client.logs("shop_web", since=began))
    expected = {(task.id, text == "err", text) for task in tasks for text in ("out", "err")}
    assert {(line.task_id, line.is_stderr, line.text) for line in lines} == expected
    assert all(began < line.time < datetime.now(UTC) for line in lines)
    assert len(list(client.logs(tasks[0].id, tail=1))) == 1
    with client.logs("shop_terminal", follow=True) as followed:
        assert next(followed).text == "out"

    data, command = bytes(range(256)) * 20_000, ["sh", "-c", "cat; echo $A $PWD >&2; exit 3"]
    done = client.exec("shop_web.2", command, stdin=data, env={"A": "b"}, workdir="/bin")
    assert done.exit_code == 3
    assert done.stdout == data
    assert done.stderr == b"b /bin\n"
    with pytest.raises(TimedOut):
        client.exec("shop_web", ["sleep", "1000"], timeout=0.5)

    client.remove_stack("shop")
    for gone in (lambda: client.stack("shop"), lambda: client.service("shop_web")):
        with pytest.raises(NotFound):
            gone()


def test_a_rollback_and_a_service_without_a_node_are_not_done(client: Client) -> None:
    client.create_service(spec("web"), resolve_image=False)
    stuck = spec("stuck")
    stuck["TaskTemplate"]["Placement"] = {"Constraints": ["node.labels.disk==none"]}
    stuck_id = client.create_service(stuck, resolve_image=False)
    client.wait_for_service("web", timeout=120)
    client.update_service("web", lambda _: spec("web", "exit 1"))
    with pytest.raises(RolloutFailed):
        client.wait_for_service("web", timeout=120)
    with pytest.raises(TimedOut):
        client.wait_for_service("stuck", timeout=0)
    eventually("a problem", lambda: [each for each in client.problems() if each.key == f"service/{stuck_id}"])
    client.remove_service("stuck")
    assert [service.name for service in client.services()] == ["web"]


def test_volumes(client: Client) -> None:
    mount = {"Type": "volume", "Source": "data", "Target": "/data"}
    options = {"VolumeOptions": {"DriverConfig": {"Name": "shoal", "Options": {"storage": "folder"}}}}
    client.create_service(spec("db", Mounts=[mount | options]), resolve_image=False)
    (volume,) = eventually("the volume", client.volumes)
    assert (volume.name, volume.services) == ("data", ("db",))
    with pytest.raises(Conflict):
        client.remove_volume("data")
    client.remove_stack("shop")
    client.remove_volume("data")
    assert client.volumes() == []
