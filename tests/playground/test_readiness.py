"""Readiness checks, and what they close."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.cluster import Cluster, Json, eventually, playground

pytestmark = pytest.mark.playground


@pytest.fixture
def alone(docker_command: None, archive: Path) -> Iterator[Cluster]:
    """One host, whose daemon may be restarted for as long as it takes: nobody replaces its tasks."""
    with playground(hosts=1, managers=1) as cluster:
        cluster.load(archive)
        yield cluster


def test_a_port_of_one_node_is_open_while_its_task_is_ready(alone: Cluster) -> None:
    check = ("--label", "shoal.ready.cmd=test -f /tmp/ready", "--label", "shoal.ready.interval=500ms")
    port = ("--label", "shoal.ready.retries=1", "--publish", "mode=host,published=8085,target=80")
    alone.create("web", *check, *port, "--", "httpd", "-f", "-p", "80", "-h", "/etc")

    def started() -> list[Json]:
        return [task for task in alone.tasks_in("web", "starting") if "ContainerStatus" in task["Status"]]

    def opened() -> bool:
        words = ("curl", "-sS", "-m", "3", f"http://{alone.address('host1')}:8085/hostname")
        return alone.from_client(*words).returncode == 0

    (task,) = eventually("it starts", started)
    alone.enter(task, "until wget -q -O - localhost/hostname; do sleep 0.1; done")
    assert not opened()
    alone.enter(task, "touch /tmp/ready")
    alone.running("web", 1)
    assert opened()
    alone.enter(task, "rm /tmp/ready")
    eventually("it is closed", lambda: not opened())
    alone.playground.restart_daemon("host1")
    eventually("it stays closed though another daemon asks", lambda: not opened())
    alone.wait_ready(1)
    alone.enter(task, "touch /tmp/ready")
    eventually("it is open again", opened)


def test_a_task_waits_for_its_port_is_unready_while_unhealthy_and_outlives_a_power_loss(
    alone: Cluster,
) -> None:
    labels = ("shoal.ready.ports=80", "shoal.health.action=unready", "shoal.restart.lost=always")
    check = ("--health-cmd", "cat /tmp/ok", "--health-interval", "200ms", "--health-retries", "1")
    options = (*(f"--label={each}" for each in labels), *check, "--restart-condition", "none")
    serve = "httpd -p 127.0.0.1:80 -h /etc; sleep infinity"
    alone.create("web", *options, "--publish", "mode=host,published=8085,target=80", "--", "sh", "-c", serve)

    def saying(state: str, text: str) -> Json:
        def tasks() -> list[Json]:
            return [each for each in alone.tasks_in("web", state) if text in each["Status"].get("Err", "")]

        return eventually(f"a task is {state} and says {text}", tasks)[0]

    def opened() -> bool:
        words = ("curl", "-sS", "-m", "3", f"http://{alone.address('host1')}:8085/hostname")
        return alone.from_client(*words).returncode == 0

    task = saying("starting", "can't open '/tmp/ok'")
    alone.enter(task, "touch /tmp/ok")
    saying("starting", "port 80 listens only on 127.0.0.1")
    alone.enter(task, "killall httpd; until httpd -p 80 -h /etc; do sleep 0.1; done >/dev/null 2>&1")
    alone.running("web", 1)
    assert opened()
    alone.enter(task, "rm /tmp/ok")
    saying("running", "can't open '/tmp/ok'")
    assert not opened()
    alone.enter(task, "touch /tmp/ok")
    eventually("it serves again", opened)
    alone.playground.kill("host1")
    alone.playground.start("host1")
    alone.wait_ready(1)
    assert saying("starting", "can't open '/tmp/ok'")["ID"] != task["ID"]
