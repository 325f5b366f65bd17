"""Readiness checks, and what they close."""

import pytest

from tests.support.cluster import Cluster, Json, eventually

pytestmark = pytest.mark.playground


def test_a_port_of_one_node_is_open_while_its_task_is_ready(one_host: Cluster) -> None:
    check = ("--label", "shoal.ready.cmd=test -f /tmp/ready", "--label", "shoal.ready.interval=500ms")
    port = ("--label", "shoal.ready.retries=1", "--publish", "mode=host,published=8085,target=80")
    one_host.create("web", *check, *port, "--", "httpd", "-f", "-p", "80", "-h", "/etc")

    def started() -> list[Json]:
        return [task for task in one_host.tasks_in("web", "starting") if "ContainerStatus" in task["Status"]]

    def opened() -> bool:
        words = ("curl", "-sS", "-m", "3", f"http://{one_host.address('host1')}:8085/hostname")
        return one_host.from_client(*words).returncode == 0

    (task,) = eventually("it starts", started)
    one_host.enter(task, "until wget -q -O - localhost/hostname; do sleep 0.1; done")
    assert not opened()
    one_host.enter(task, "touch /tmp/ready")
    one_host.running("web", 1)
    assert opened()
    one_host.enter(task, "rm /tmp/ready")
    eventually("it is closed", lambda: not opened())
    one_host.playground.restart_daemon("host1")
    eventually("it stays closed though another daemon asks", lambda: not opened())
    one_host.wait_ready(1)
    one_host.enter(task, "touch /tmp/ready")
    eventually("it is open again", opened)


def test_a_task_waits_for_its_port_is_unready_while_unhealthy_and_outlives_a_power_loss(
    one_host: Cluster,
) -> None:
    labels = ("shoal.ready.ports=80", "shoal.health.action=unready", "shoal.restart.lost=always")
    check = ("--health-cmd", "cat /tmp/ok", "--health-interval", "200ms", "--health-retries", "1")
    options = (*(f"--label={each}" for each in labels), *check, "--restart-condition", "none")
    serve = "httpd -p 127.0.0.1:80 -h /etc; sleep infinity"
    one_host.create(
        "web", *options, "--publish", "mode=host,published=8085,target=80", "--", "sh", "-c", serve
    )

    def saying(state: str, text: str) -> Json:
        def tasks() -> list[Json]:
            return [each for each in one_host.tasks_in("web", state) if text in each["Status"].get("Err", "")]

        return eventually(f"a task is {state} and says {text}", tasks)[0]

    def opened() -> bool:
        words = ("curl", "-sS", "-m", "3", f"http://{one_host.address('host1')}:8085/hostname")
        return one_host.from_client(*words).returncode == 0

    task = saying("starting", "can't open '/tmp/ok'")
    one_host.enter(task, "touch /tmp/ok")
    saying("starting", "port 80 listens only on 127.0.0.1")
    one_host.enter(task, "killall httpd; until httpd -p 80 -h /etc; do sleep 0.1; done >/dev/null 2>&1")
    one_host.running("web", 1)
    assert opened()
    one_host.enter(task, "rm /tmp/ok")
    saying("running", "can't open '/tmp/ok'")
    assert not opened()
    one_host.enter(task, "touch /tmp/ok")
    eventually("it serves again", opened)
    one_host.playground.kill("host1")
    one_host.playground.start("host1")
    one_host.wait_ready(1)
    assert saying("starting", "can't open '/tmp/ok'")["ID"] != task["ID"]


def test_the_primary_alone_gets_connections_and_an_update_ends(one_host: Cluster) -> None:
    one_host.docker("network", "create", "--driver", "overlay", "net")
    labels = ("cmd=test -f /tmp/primary", "standbys=true", "interval=200ms", "retries=1")
    options = (*(f"--label=shoal.ready.{each}" for each in labels), "--network=net", "--publish=8086:80")
    named = ("--replicas=2", "--hostname=db-{{.Task.Slot}}", "--update-monitor=1s")
    one_host.create("db", *options, *named, "--", "httpd", "-f", "-p", "80", "-h", "/etc")
    first, second = sorted(one_host.running("db", 2), key=lambda task: task["Slot"])

    def answers(name: str) -> set[str]:
        asks = f"for i in 1 2 3 4; do timeout 2 wget -qO- http://{name}/hostname || echo none; done"
        return set(one_host.enter(second, asks).split())

    eventually("a standby has its name", lambda: answers("db-1") == {"db-1"})
    assert answers("db") == {"none"}
    one_host.enter(first, "touch /tmp/primary")
    eventually("the service's name is the primary", lambda: answers("db") == {"db-1"})
    one_host.enter(first, "rm /tmp/primary")
    one_host.enter(second, "touch /tmp/primary")
    eventually("it follows", lambda: answers("db") == {"db-2"})
    eventually(
        "so does the port",
        lambda: {one_host.fetch("host1", 8086, "/hostname").strip() for _ in range(4)} == {"db-2"},
    )
    one_host.update("db", "--force")
    eventually(
        "it ends",
        lambda: one_host.inspect("service", "db").get("UpdateStatus", {}).get("State") == "completed",
    )
