"""A single container from create to prune: restart policies, events, and restarts of the daemon."""

import json
import subprocess
import time
from contextlib import closing
from datetime import UTC, datetime

import pytest

from tests.playground.containers.commands import inspect, run, start
from tests.support.cluster import Cluster, docker_cli, eventually
from tests.support.remains import end_daemon, nothing_is_left, remains

pytestmark = pytest.mark.playground


def test_life_from_create_to_prune(engine: Cluster) -> None:
    container = engine.docker("create", "--name", "one", "--label", "keep", "busybox", "sleep", "1000")
    assert inspect(engine, container[:12], "{{.State.Status}} {{.State.StartedAt}}") == (
        "created 0001-01-01T00:00:00Z"
    )
    assert "already in use" in engine.refused("create", "--name", "one", "busybox")
    engine.docker("start", "one")
    engine.docker("rename", "one", "two")
    assert engine.docker("ps", "--format", "{{.Names}}") == "two"
    assert "container is running" in engine.refused("rm", "two")
    engine.docker("pause", "two")
    assert "(Paused)" in engine.docker("ps", "--format", "{{.Status}}")
    engine.docker("unpause", "two")
    assert "sleep 1000" in engine.docker("top", "two")
    stats = engine.docker("stats", "--no-stream", "--format", "{{.Name}} {{.PIDs}}")
    assert stats == "two 1"
    host = engine.playground.host("host1").docker_host
    waiting = subprocess.Popen(
        [docker_cli() or "docker", "--host", host, "wait", "two"], stdout=subprocess.PIPE, text=True
    )
    with waiting:
        engine.docker("kill", "two")
        assert waiting.stdout is not None
        assert waiting.stdout.read().strip() == "137"
    assert engine.docker("ps", "-a", "--filter", "exited=137", "--format", "{{.Names}}") == "two"
    assert engine.docker("container", "prune", "-f", "--filter", "label!=keep") == "Total reclaimed space: 0B"
    assert container in engine.docker("container", "prune", "-f")
    assert "No such container" in engine.refused("start", "two")


def test_restart_policies(engine: Cluster) -> None:
    fails = ("sh", "-c", "exit 7")
    start(engine, "thrice", "--restart", "on-failure:2", command=fails)
    eventually(
        "it gives up", lambda: inspect(engine, "thrice", "{{.RestartCount}} {{.State.Status}}") == "2 exited"
    )
    start(engine, "well", "--restart", "on-failure", command=("true",))
    start(engine, "ever", "--restart", "always", command=fails)
    eventually("it restarts", lambda: int(inspect(engine, "ever", "{{.RestartCount}}")) >= 2)
    waiting = ("ps", "--filter", "status=restarting", "--format", "{{.Status}}")
    eventually("it is seen waiting", lambda: "Restarting (7)" in engine.docker(*waiting))
    engine.docker("stop", "ever")
    assert inspect(engine, "ever", "{{.State.Status}}") == "exited"
    assert inspect(engine, "well", "{{.RestartCount}}") == "0"
    assert "can't create 'AutoRemove'" in json.dumps(
        engine.curl(
            "host1",
            "POST",
            "/containers/create",
            {"Image": "busybox", "HostConfig": {"AutoRemove": True, "RestartPolicy": {"Name": "always"}}},
        )
    )


def test_containers_outlive_the_daemon_and_nothing_is_left(engine: Cluster) -> None:
    place = engine.playground
    engine.docker("network", "create", "back")
    run(engine, "--network", "back", "busybox", "true")
    before = remains(engine, "host1")
    start(
        engine,
        "lives",
        "-p",
        "8080:80",
        "--network",
        "back",
        command=("httpd", "-f", "-p", "80", "-h", "/etc"),
    )
    start(engine, "gone", "--rm", "-p", "8081:80", command=("sh", "-c", "sleep 1"))
    start(engine, "again", "--restart", "unless-stopped", "-p", "8082:80", command=("sh", "-c", "sleep 1"))
    start(engine, "stopped", "--restart", "unless-stopped")
    engine.docker("stop", "-t", "0", "stopped")
    start(engine, "always", "--restart", "always")
    engine.docker("stop", "-t", "0", "always")
    born = inspect(engine, "lives", "{{.State.StartedAt}}")
    end_daemon(engine, "host1")
    place.run("host1", ["sleep", "1.2"], 10)
    assert "root" in fetched_file(engine, 8080)  # served without the daemon
    place.restart_daemon("host1")
    eventually("it runs again", lambda: inspect(engine, "again", "{{.State.Status}}") == "running")
    eventually("it is removed", lambda: "gone" not in engine.docker("ps", "-a", "--format", "{{.Names}}"))
    eventually("as it says", lambda: inspect(engine, "always", "{{.State.Status}}") == "running")
    assert inspect(engine, "stopped", "{{.State.Status}}") == "exited"
    assert inspect(engine, "lives", "{{.State.StartedAt}} {{.State.Status}}") == f"{born} running"
    assert engine.docker("exec", "lives", "echo", "hello") == "hello"
    place.kill("host1")
    place.start("host1")
    eventually("it is back", lambda: engine.attempt("ps").returncode == 0)
    eventually("policies hold", lambda: inspect(engine, "always", "{{.State.Status}}") == "running")
    assert inspect(engine, "lives", "{{.State.Status}}") == "exited"
    engine.docker("start", "lives")
    assert "root" in fetched_file(engine, 8080)
    engine.docker("rm", "-fv", "lives", "again", "stopped", "always")
    end_daemon(engine, "host1")
    place.restart_daemon("host1")
    nothing_is_left(engine, "host1", before)
    engine.docker("network", "rm", "back")


def fetched_file(engine: Cluster, port: int) -> str:
    return eventually("it is served", lambda: engine.fetch("host1", port, "/passwd"))


def test_who_goes_away_breaks_nothing_off(engine: Cluster) -> None:
    slow = "trap 'echo stopping; sleep 2; exit' TERM; echo ready; while :; do sleep 0.1; done"
    engine.docker("run", "-d", "--name", "slow", "busybox", "sh", "-c", slow)
    eventually("it has set its trap", lambda: "ready" in engine.docker("logs", "slow"))
    before = engine.docker("inspect", "-f", "{{.State.StartedAt}}", "slow")
    host = engine.playground.host("host1").docker_host
    restart = subprocess.Popen(["docker", "--host", host, "restart", "slow"], stdout=subprocess.DEVNULL)
    eventually("the client has asked", lambda: "stopping" in engine.docker("logs", "slow"))
    restart.kill()
    restart.wait()
    started = "{{.State.StartedAt}}"
    eventually("it runs again", lambda: engine.docker("inspect", "-f", started, "slow") != before)
    engine.docker("rm", "-f", "slow")


def test_events_tell_of_commands_and_until_when(engine: Cluster, box: str) -> None:
    engine.attempt("exec", box, "sh", "-c", "exit 4")
    now = str(time.time())
    told = engine.docker("events", "--until", now, "--filter", f"container={box}", "--format", "{{.Action}}")
    assert [line.partition(":")[0] for line in told.splitlines()][-3:] == [
        "exec_create",
        "exec_start",
        "exec_die",
    ]


def test_what_is_not_served_says_so(engine: Cluster) -> None:
    assert "not supported" in engine.refused("plugin", "install", "any")
    assert len(engine.docker("plugin", "ls").splitlines()) == 1


def test_events_of_this_node_and_of_the_cluster(node: Cluster) -> None:
    begun = datetime.now(UTC).isoformat()
    node.docker("secret", "create", "mine", "-", stdin="x")
    api = node.client("host1").api
    with closing(api.events(decode=True, filters={"container": ["seen"], "event": ["die"]})) as stream:
        node.docker("network", "create", "shop")
        options = ("--name", "seen", "--label", "a=b", "--network", "shop", "--volume", "data:/data")
        assert node.attempt("run", *options, "busybox", "sh", "-c", "exit 3").returncode == 3
        event = next(stream)
    assert event["Actor"]["Attributes"] | {"execDuration": ""} == {
        "exitCode": "3", "execDuration": "", "image": "busybox", "name": "seen", "a": "b",
    }  # fmt: skip
    assert (event["Action"], event["scope"]) == ("die", "local")
    node.docker("rm", "seen")
    node.docker("tag", "busybox", "another:1")
    node.docker("rmi", "another:1")
    node.docker("network", "rm", "shop")
    node.docker("volume", "rm", "data")
    until = datetime.now(UTC).isoformat()

    def shown(*filters: str) -> list[str]:
        words = [word for text in filters for word in ("--filter", text)]
        lines = node.docker("events", "--since", begun, "--until", until, *words).splitlines()
        return [" ".join(line.split()[1:3]) for line in lines]

    every = shown()
    assert [each for each in every if each.startswith("container")] == [
        "container create", "container attach", "container start", "container die", "container destroy",
    ]  # fmt: skip
    for told in (
        "network create", "network connect", "network disconnect", "network destroy", "volume create",
        "volume mount", "volume unmount", "volume destroy", "image tag", "image untag", "secret create",
    ):  # fmt: skip
        assert told in every, told
    assert shown("label=a=b", "event=start") == ["container start"]
    assert shown("type=volume", "volume=data", "event=create") == ["volume create"]
    containers = {each for each in every if each.startswith("container")}
    assert set(shown("image=busybox", "type=container")) == containers
    # The node tells the managers of its subnets at any time, and a new bridge has one.
    assert set(shown("scope=swarm")) - {"node update"} == {"secret create"}
    assert shown("network=shop", "event=create") == ["network create"]
