"""A task goes on on another node with what it has in memory, and there is never more than one of it.

Most of them are on their hosts' network, of which CRIU keeps nothing: there it works with the most kernels.
"""

import re
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack
from functools import partial
from typing import IO

import pytest

from shoal.tools.playground.layout import CLIENT
from tests.support.cluster import Cluster, Json, eventually
from tests.support.criu import CRIU, WORKS
from worker.runtime.spawn import find

pytestmark = [pytest.mark.playground, pytest.mark.skipif(find("rsync") is None, reason="this takes rsync")]
works = pytest.mark.skipif(not WORKS, reason="CRIU is not installed, or does not work with this kernel")


def keeps_connections() -> bool:
    """CRIU leaves it to others to hold the packets back (`--network-lock skip`) since 3.19."""
    said = (
        subprocess.run([CRIU or "criu", "--version"], capture_output=True, text=True).stdout if WORKS else ""
    )
    found = re.search(r"Version: (\d+)\.(\d+)", said)
    return found is not None and (int(found[1]), int(found[2])) >= (3, 19)


COUNT = (
    "head -c 50000000 /dev/urandom >/large; exec 3>>/state; id=$(cat /proc/sys/kernel/random/uuid); "
    "i=0; while :; do i=$((i+1)); echo $id $i >&3; sleep 0.1; done"
)


@pytest.fixture
def counter(fragile: Cluster) -> Iterator[Json]:
    """Its running task. If it has to begin anew, it counts from 1 under another name."""
    fragile.wait_ready(3)
    label = ("--label", "shoal.move=live", "--network", "host")
    fragile.create("counter", *label, "--", "sh", "-c", COUNT)
    task = fragile.running("counter", 1)[0]
    eventually("it counts", lambda: len(lines(fragile, task)) > 3)
    yield task
    for host in fragile.hosts:
        fragile.docker("node", "update", "--availability", "active", host)
    fragile.docker("service", "rm", "counter")


def lines(cluster: Cluster, task: Json) -> list[str]:
    return cluster.enter(task, "cat /state 2>/dev/null || :").splitlines()


def goes_on(cluster: Cluster, task: Json, before: list[str]) -> bool:
    """Whether it has counted further, without a gap, from what it had in memory."""
    found, name = lines(cluster, task), before[0].split()[0]
    assert found == [f"{name} {number}" for number in range(1, len(found) + 1)]
    return len(found) > len(before)


def states(cluster: Cluster) -> list[str]:
    """Of the service's containers that have not ended, on all hosts."""
    listed = ("ps", "--filter", "name=counter", "--format", "{{.State}}")
    return [state for host in cluster.hosts for state in cluster.docker(*listed, host=host).split()]


def drain(cluster: Cluster, host: str) -> None:
    cluster.docker("node", "update", "--availability", "drain", host)


@works
def test_it_goes_on_where_it_was(fragile: Cluster, counter: Json) -> None:
    task = counter
    for _ in range(2):
        old, before = fragile.host_of(task), lines(fragile, task)
        drain(fragile, old)
        task = fragile.replaced("counter", task)
        assert fragile.host_of(task) != old
        eventually("it goes on", partial(goes_on, fragile, task, before))
        eventually("the old one is gone", lambda: states(fragile) == ["running"])
        fragile.docker("node", "update", "--availability", "active", old)


@works
@pytest.mark.parametrize("whose", ["leader", "old"])
def test_it_goes_on_although_a_daemon_is_killed(fragile: Cluster, counter: Json, whose: str) -> None:
    """The leader's, through whom the memory goes, or the one that gives it."""
    old, before = fragile.host_of(counter), lines(fragile, counter)
    leader = next(
        name for name, each in fragile.nodes().items() if each.get("ManagerStatus", {}).get("Leader")
    )
    if whose == "leader":  # not to there: a move fails if the node that takes the task restarts
        fragile.docker("node", "update", "--availability", "pause", leader)
    drain(fragile, old)
    eventually("it stands still", lambda: "paused" in states(fragile))
    fragile.playground.restart_daemon(leader if whose == "leader" else old)
    fragile.wait_ready(3)
    task = fragile.replaced("counter", counter)
    eventually("it goes on", partial(goes_on, fragile, task, before))
    eventually("one is left", lambda: states(fragile) == ["running"])


def move(cluster: Cluster, to: str) -> str:
    """As `shoal task move`: the new task's id."""
    status, said = cluster.curl("host1", "POST", "/shoal/tasks/counter.1/move", {"Node": to})
    assert status == 201, said
    return str(said["ID"])


def state_of(cluster: Cluster, id: str) -> str:
    return next(task["Status"]["State"] for task in cluster.tasks("counter") if task["ID"] == id)


@works
def test_it_stays_and_goes_on_if_the_other_node_can_not_take_it_up(fragile: Cluster, counter: Json) -> None:
    old, before = fragile.host_of(counter), lines(fragile, counter)
    other = next(host for host in fragile.hosts if host != old)
    runc = find("runc")
    assert runc is not None
    fragile.playground.run(other, ["mount", "--bind", "/bin/false", runc])
    try:
        failed = move(fragile, other)
        eventually("it fails", lambda: state_of(fragile, failed) == "failed")
        eventually("the old one runs on", lambda: states(fragile) == ["running"])
        eventually("it goes on", partial(goes_on, fragile, counter, before))
    finally:
        fragile.playground.run(other, ["umount", runc])
    move(fragile, other)
    task = fragile.replaced("counter", counter)
    assert fragile.host_of(task) == other
    eventually("it goes on", partial(goes_on, fragile, task, before))


@pytest.mark.skipif(CRIU is not None, reason="CRIU is installed")
def test_without_criu_it_is_replaced_as_any_other(cluster: Cluster) -> None:
    (task,) = cluster.run("counter", "--label", "shoal.move=live", "--network", "host")
    host = cluster.host_of(task)
    drain(cluster, host)
    try:
        cluster.replaced("counter", task)
        errors = [task["Status"].get("Err", "") for task in cluster.tasks("counter")]
        assert any("install the package criu" in error for error in errors), errors
        eventually("one is left", lambda: states(cluster) == ["running"])
    finally:
        cluster.docker("node", "update", "--availability", "active", host)


COUNT_LINES = "i=0; while read line; do i=$((i+1)); echo $i; done"


class Talk:
    """A client's connection to a server that counts what it is sent."""

    def __init__(self, cluster: Cluster, host: str, stack: ExitStack) -> None:
        command = ["busybox", "nc", cluster.address(host), "8160"]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        process = stack.enter_context(cluster.playground.popen(CLIENT, command, **pipes))
        stack.callback(process.kill)
        assert process.stdin is not None
        assert process.stdout is not None
        self._out: IO[str] = process.stdin
        self._back: IO[str] = process.stdout

    def count(self) -> str:
        """Send one line more; "" if the connection is gone."""
        self._out.write("x\n")
        self._out.flush()
        return self._back.readline().strip()


def addresses(task: Json) -> list[list[str]]:
    return [each["Addresses"] for each in task["NetworksAttachments"]]


@pytest.mark.skipif(not keeps_connections(), reason="CRIU 3.19 or newer is not installed, or does not work")
def test_connections_and_addresses_go_along(fragile: Cluster) -> None:
    """Through each host's published port, and from another service's task, also when that one moves."""
    fragile.wait_ready(3)
    fragile.docker("network", "create", "--driver", "overlay", "arena")
    moving = ("--label", "shoal.move=live", "--network", "arena")
    server = ("nc", "-ll", "-p", "7000", "-e", "sh", "-c", COUNT_LINES)
    fragile.create("game", *moving, "--publish", "8160:7000", "--", *server)
    task = fragile.running("game", 1)[0]
    asking = "(while echo x; do sleep 0.1; done) | nc game 7000 >/out; sleep infinity"
    fragile.create("player", *moving, "--", "sh", "-c", asking)
    player = fragile.running("player", 1)[0]

    def played() -> int:
        return int(fragile.enter(player, "grep -c . /out || :"))

    try:
        with ExitStack() as stack:
            talks = [Talk(fragile, host, stack) for host in fragile.hosts]
            assert [talk.count() for talk in talks] == ["1", "1", "1"]
            eventually("the player is answered", played)
            for number in ("2", "3"):
                old, before = fragile.host_of(task), addresses(task)
                drain(fragile, old)
                task = fragile.replaced("game", task)
                assert fragile.host_of(task) != old
                assert addresses(task) == before
                assert [talk.count() for talk in talks] == [number] * 3
                player = fragile.running("player", 1)[0]
                so_far = played()
                eventually("the player is answered", lambda so_far=so_far: played() > so_far)
                fragile.docker("node", "update", "--availability", "active", old)
    finally:
        fragile.docker("service", "rm", "game", "player")
