"""Back in time, on a real cluster: with clocks that are wrong, and a leader that is lost on the way."""

import tempfile
from collections.abc import Iterator
from pathlib import Path
from threading import Thread
from typing import Any

import pytest

from tests.manual.blocks import block
from tests.manual.reader import at_a_host
from tests.support.cluster import Cluster, eventually, playground
from tests.support.shifted_clock import ShiftedClock

pytestmark = [pytest.mark.playground, pytest.mark.long]

HOUR = 3600
SERVICES = 200


@pytest.fixture(scope="module")
def clock() -> Iterator[ShiftedClock]:
    with tempfile.TemporaryDirectory(prefix="shoal-clock-") as name:
        Path(name).chmod(0o755)
        yield ShiftedClock(Path(name))


@pytest.fixture(scope="module")
def travelling(docker_command: None, archive: Path, clock: ShiftedClock) -> Iterator[Cluster]:
    """Three managers whose clocks can be set. They begin three days ago, as certificates begin to hold."""
    clock.set(-72 * HOUR)
    with playground(managers=3, daemon=clock.daemon) as cluster:
        cluster.load(archive)
        yield cluster


def versions(cluster: Cluster) -> list[dict[str, Any]]:
    _, found = cluster.curl("host2", "GET", "/shoal/history")
    assert isinstance(found, list), found
    return found


def environment(cluster: Cluster, name: str) -> list[str]:
    spec = cluster.inspect("service", name, host="host2")["Spec"]
    found: list[str] = spec["TaskTemplate"]["ContainerSpec"].get("Env") or []
    return found


def test_a_service_as_it_was_yesterday(travelling: Cluster, clock: ShiftedClock, tmp_path: Path) -> None:
    """The page's commands, where the last good version is of the day before yesterday."""
    travelling.run("web", "--env", "IS=good")
    clock.set(-48 * HOUR)
    travelling.update("web", "--env-add", "IS=better")
    clock.set(0)
    travelling.update("web", "--env-add", "IS=broken")
    reader = at_a_host(travelling.playground, tmp_path)
    try:
        reader.run(block("docs/how-to/rolling-updates.md", "shoal history web").text)
    finally:
        reader.close()
    assert environment(travelling, "web") == ["IS=better"]
    travelling.running("web", 1)


def test_the_log_gives_the_order_when_clocks_are_set_back(travelling: Cluster, clock: ShiftedClock) -> None:
    travelling.create("first")
    clock.set(-5 * HOUR)
    travelling.create("second")
    found = versions(travelling)[-2:]
    assert [each["Name"] for each in found] == ["first", "second"]
    assert found[0]["Time"] > found[1]["Time"]
    back = {"To": str(found[0]["Version"]), "All": True}
    status, done = travelling.curl("host1", "POST", "/shoal/rollback", back)
    assert status == 200, done
    names = travelling.docker("service", "ls", "--format", "{{.Name}}").split()
    assert "first" in names
    assert "second" not in names
    clock.set(0)


def test_the_leader_is_lost_on_the_way_back(travelling: Cluster) -> None:
    """All that was written stays, and the same command brings the rest."""
    names = [f"s{number}" for number in range(SERVICES)]
    for name in names:
        container = {"Image": "busybox", "Env": ["IS=good"]}
        body = {"Name": name, "TaskTemplate": {"ContainerSpec": container}}
        status, said = travelling.curl(
            "host2", "POST", "/services/create", {**body, "Mode": {"Replicated": {"Replicas": 0}}}
        )
        assert status == 201, said
    there = versions(travelling)[-1]["Version"]
    for name in names:
        travelling.curl("host2", "DELETE", f"/services/{name}")
    (leader,) = (name for name, node in travelling.nodes().items() if node["ManagerStatus"].get("Leader"))
    other = next(host for host in travelling.hosts if host != leader)
    wanted = {"To": str(there), "All": True}
    first = Thread(target=travelling.curl, args=(other, "POST", "/shoal/rollback", wanted))
    first.start()
    eventually("some are back", lambda: _there(travelling, other, names), pause=0.01)
    travelling.playground.kill(leader)
    first.join()

    def again() -> bool:
        status, _ = travelling.curl(other, "POST", "/shoal/rollback", wanted)
        return status == 200

    eventually("the rest is back", again, pause=0.5)
    assert _there(travelling, other, names) == SERVICES
    _, difference = travelling.curl(other, "GET", f"/shoal/history/changes?from={there}")
    assert difference["Changes"] == []
    travelling.playground.start(leader)


def _there(cluster: Cluster, host: str, names: list[str]) -> int:
    _, found = cluster.curl(host, "GET", "/services")
    return len({each["Spec"]["Name"] for each in found} & {*names}) if isinstance(found, list) else 0
