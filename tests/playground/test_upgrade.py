"""The story of an upgrade.

A cluster that an earlier release made and filled is upgraded host by host, under traffic, from each release.
The test with `operator` goes on where that needs workers: a replicated volume, and `shoal upgrade` itself.
"""

import re
from collections.abc import Iterator
from contextlib import chdir
from pathlib import Path
from unittest import mock

import pytest

from cluster.extensions.registry import OPTIONS
from cluster.objects.formats import NEWEST_FORMAT
from cluster.values.version import shoal_version_in
from shoal.cli.main import main
from shoal.earlier.upgrade.releases import releases
from shoal.tools.upgrade.machine import Checked
from tests.support import released_state, ssh
from tests.support.autolock import locked_on_disk
from tests.support.cluster import Cluster, Json, eventually
from tests.support.haproxy import path_with_haproxy
from tests.support.leader import leader
from tests.support.releases import (
    EARLY_FIFTH,
    FIRST,
    FORMATS,
    FOURTH,
    RELEASES,
    SECOND,
    THIRD,
    VERSIONS,
    MixedCluster,
    released_playground,
    since,
)
from tests.support.shoal_command import attempt, shoal
from tests.support.upgrade_checks import MANAGERS, containers, images, processes, state, tasks, traffic, write
from tests.support.upgrade_command import Operator
from worker.replicated_volumes import disk

pytestmark = [pytest.mark.playground, pytest.mark.timeout(900)]

COUNT = (
    "trap exit TERM; touch /data/log; n=$(wc -l </data/log); "
    "while :; do n=$((n+1)); echo $n >>/data/log; sleep 0.1; done"
)
DEPLOYMENTS = "/shoal/stacks/late/deployments"
MOUNT = "type=volume,source=numbers,target=/data,volume-driver=shoal,volume-opt=every=5s"


@pytest.fixture(params=(*RELEASES, EARLY_FIFTH))
def old(request: pytest.FixtureRequest, archive: Path) -> Iterator[MixedCluster]:
    ingress = () if request.param == FIRST else ("--http-port=80",)
    with (
        path_with_haproxy() as path,
        released_playground(request.param, path, daemon_args=ingress) as cluster,
    ):
        cluster.load(archive)
        yield cluster


def typed(cluster: Cluster, capfd: pytest.CaptureFixture[str], *words: str) -> tuple[object, str]:
    """Run today's `shoal` in this process; return its exit status and all that it prints."""
    capfd.readouterr()
    with pytest.raises(SystemExit) as ending:
        main(["--host", cluster.playground.host("host1").docker_host, *words])
    return ending.value.code, "".join(capfd.readouterr())


def is_well(status: int, said: str) -> bool:
    """Return whether a command has succeeded. `cluster health` may blame only this machine's disk."""
    problems = [line for line in said.splitlines() if line.startswith("- ")]
    return status == 0 or (status == 3 and {"to make a write durable" in each for each in problems} == {True})


def check_commands(old: MixedCluster, capfd: pytest.CaptureFixture[str], folder: Path) -> None:
    """Check that today's commands work with the release's managers, or say that these are older."""
    (stack := folder / "stack.yml").write_text("services: {one: {image: busybox}}")
    lacking = ["quota ls", "volume ls", "cluster finalize"]
    later = ["top", "history", "service stats --no-stream", "audit", "user ls"]
    usual = [
        "service explain web",
        f"plan stack {stack} app",
        "cluster health --managers",
        "service ps web",
        "node ls",
    ]
    for line in (*lacking, *later, *usual):
        status, said = typed(old, capfd, *line.split())
        if (line in lacking and old.release not in since(THIRD)) or (line in later and old.release == FIRST):
            assert status == 1, said
            assert "is an older Shoal" in said, said
            assert "shoal upgrade" in said, said
        else:
            assert is_well(status, said), f"{line}: {said}"

    (wheel := folder / "shoal.whl").touch()
    with mock.patch("shoal.tools.upgrade.machine.check", return_value=Checked()):  # these hosts have no sshd
        status, said = typed(old, capfd, "upgrade", "--dry-run", str(wheel))
    assert status == 0, said
    assert (" cluster finalize" in said.splitlines()[-1]) == (FORMATS[old.release] < NEWEST_FORMAT)
    if old.release in since(THIRD):
        assert ("service examples: label shoal.discovery.early=" in said) == (old.release == THIRD)
        assert "service working:" not in said
        return
    assert "service working: label shoal.allow=80=web did nothing" in said
    assert ("shoal.container.privileged=true did nothing" in said) == (old.release == FIRST)
    assert "service nonsense: label shoal.failover.after" in said


def check_the_client_deploys(old: MixedCluster, capfd: pytest.CaptureFixture[str], folder: Path) -> None:
    """Check that a cluster that is not finalized is deployed to without releases."""
    (file := folder / "early.yml").write_text("services: {one: {image: busybox, deploy: {replicas: 0}}}")
    deploy = ("deploy", "-f", str(file), "-p", "early", "--yes", "--resolve-image", "never")
    status, said = typed(old, capfd, *deploy)
    assert status == 0, said
    assert "Stack early is deployed." in said, said
    assert "Release" not in said, said
    status, said = typed(old, capfd, *deploy, "one")
    assert status == 1, said
    assert " cluster finalize" in said, said
    status, said = typed(old, capfd, "stack", "deploy", "--wait", "--resolve-image=never", str(file), "early")
    assert status == 0, said
    assert "service early_one: " in said, said
    assert typed(old, capfd, "stack", "rm", "--wait", "early")[0] == 0


def check_way_back(old: MixedCluster, capfd: pytest.CaptureFixture[str], folder: Path) -> None:
    """Check that `shoal upgrade` names all that the release would pass over, and nothing else."""
    checked = Checked(FORMATS[old.release], version="" if old.release == SECOND else VERSIONS[old.release])
    with mock.patch("shoal.tools.upgrade.machine.check", return_value=checked):
        status, said = typed(old, capfd, "upgrade", "--dry-run", str(folder / "shoal.whl"))
    named = {each[1] for each in re.finditer(r"^  ([\w ]+): ", said, re.MULTILINE)}
    assert (status, "--allow-unprotected" in said) == ((1, True) if named else (0, False)), said
    if old.release in since(FOURTH):
        (known,) = (each.labels for each in releases() if each.version == FORMATS[old.release].release)
        if OPTIONS.keys() <= known:
            assert named == set(), said
            assert f"This goes back to Shoal {VERSIONS[old.release]}," in said, said
        else:  # these two have a label for each of today's options
            assert named <= {"service examples", "service nonsense"}, said
    elif old.release == SECOND:
        services = {f"service {name}" for name in ("examples", "nonsense", "working")}
        assert named - {"replicated volume copied"} == services, said  # it has a lease, or soon will
    else:
        assert named == {"channel chat", "service examples"}, said


def check_reminders(old: MixedCluster, capfd: pytest.CaptureFixture[str]) -> None:
    """Check that a cluster which is not finalized says so, and its managers are healthy all the same."""
    eventually("it is healthy", lambda: is_well(*typed(old, capfd, "cluster", "health", "--managers")))
    for line in ("cluster health", "top"):
        assert "from Shoal 0.2.0 is not finalized" in " ".join(typed(old, capfd, *line.split())[1].split())
    assert old.curl("host1", "POST", DEPLOYMENTS, {})[0] == 400


def check_the_release_beside_deployments(old: MixedCluster, folder: Path) -> None:
    """Check a worker and the client of the last release without deployments in a finalized cluster."""
    old.docker("node", "demote", "host3")
    old.wait_ready(2)
    old.upgraded_mark("host3").unlink()
    old.playground.restart_daemon("host3")
    old.close()

    def is_back() -> bool:
        node = old.nodes()["host3"]
        version = shoal_version_in(node["Description"]["Engine"]["EngineVersion"])
        return (version, node["Status"]["State"]) == (VERSIONS[THIRD], "ready")

    eventually("the worker runs the release", is_back)
    refused = attempt(old, "node", "promote", "host3")
    assert "host3 runs Shoal 0.2.0, which can't be a manager" in refused.stderr

    def post(place: str) -> str:
        task = {
            "ContainerSpec": {"Image": "busybox", "Args": ["sleep", "1d"], "Init": True},
            "Placement": {"Constraints": [f"node.hostname=={place}"]},
        }
        wanted = {"Services": [{"Spec": {"Name": "late_one", "TaskTemplate": task}}]}
        status, release = old.curl("host1", "POST", DEPLOYMENTS, wanted)
        assert status == 201, release
        return f"{DEPLOYMENTS}/{release['Number']}"

    def await_status(path: str, status: str) -> None:
        eventually(f"it is {status}", lambda: old.curl("host1", "GET", path)[1]["Status"] == status, 90)

    await_status(post("host3"), "deployed")
    assert old.curl("host1", "GET", DEPLOYMENTS)[1]["Safe"]
    (file := folder / "compose.yml").write_text(
        "services: {one: {image: busybox, init: true, command: sleep 2d}}"
    )
    deploy = ("deploy", "-f", str(file), "-p", "late", "--yes", "--take-over", "--resolve-image", "never")
    waiting = post("nowhere")
    with pytest.raises(AssertionError, match="stack late is being deployed by release 2"):
        old.old_shoal(*deploy)
    old.curl("host1", "POST", f"{waiting}/cancel")
    await_status(waiting, "cancelled")
    old.old_shoal(*deploy)
    assert old.running("late_one", 1)[0]["Spec"]["ContainerSpec"]["Args"] == ["sleep", "2d"]
    assert old.curl("host1", "GET", DEPLOYMENTS)[1]["Safe"]
    assert old.curl("host1", "GET", "/services/late_one")[1]["Spec"]["Labels"]["shoal.data.guard"] == "true"


def deploy_staging(old: MixedCluster, folder: Path) -> list[Json]:
    """Have the release deploy an environment with a kept value and an expiry; return the expiries."""
    folder.mkdir()
    (folder / ".env.staging").touch()
    (folder / "compose.yml").write_text("services: {one: {image: busybox, init: true, command: sleep 1d}}")
    with chdir(folder):
        old.old_shoal("env", "set", "-e", "staging", "COLOUR=red")
        old.old_shoal("deploy", "-e", "staging", "--expires", "7d", "--yes", "--resolve-image", "never")
    (expiry,) = old.curl("host1", "GET", "/shoal/expiries")[1]
    return [expiry]


def check_staging(old: MixedCluster, expiries: list[Json]) -> None:
    """Check that today's managers remember all that the release knew of that stack."""
    path = "/shoal/stacks/wiki-staging"
    stack = old.curl("host1", "GET", path)[1]
    assert (stack["Defaults"], stack["Environment"]) == ("safe", "staging")
    assert stack["Origin"].endswith("/wiki")
    assert old.curl("host1", "GET", f"{path}/variables/values")[1]["Values"] == {"COLOUR": "red"}
    assert old.curl("host1", "GET", "/shoal/expiries")[1] == expiries


def test_an_upgrade_from_a_release(
    old: MixedCluster, tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    token = released_state.fill(old)
    expiries = deploy_staging(old, tmp_path / "wiki") if old.release in since(FOURTH) else []
    released_state.back_up(old, backup := tmp_path / "backup")
    stored, had_images, had_tasks, running = state(old), images(old), tasks(old), containers(old)
    versions = {node["Description"]["Engine"]["EngineVersion"] for node in old.nodes().values()}
    assert versions == {VERSIONS[old.release]}
    check_commands(old, capfd, tmp_path)

    def restart(change, host: str) -> None:
        others = processes(old)
        change(host)
        write(old, host, f"{change.__name__} {host}")
        assert processes(old) | {host: others[host]} == others

    with traffic(old):
        last = leader(old, "host1")
        for host in (*(each for each in MANAGERS if each != last), last):
            restart(old.upgrade, host)
        for service in ("nonsense", "examples"):  # labels that an update leaves alone are not judged
            old.update(service, "--label-add", "note=new")
            old.update(service, "--label-rm", "note")
        if old.release != FIRST:
            check_way_back(old, capfd, tmp_path)
        if old.release == THIRD:
            check_reminders(old, capfd)
            check_the_client_deploys(old, capfd, tmp_path)
        if expiries:
            check_staging(old, expiries)
        follower = next(each for each in MANAGERS if each != leader(old, "host1"))
        restart(old.downgrade, follower)
        restart(old.upgrade, follower)
        assert typed(old, capfd, "cluster", "finalize", "--allow-privileges")[0] == 0
        write(old, "host1", "none")
    eventually("the stacks are migrated", lambda: "shoal.project" not in old.docker("config", "ls"))
    if expiries:
        check_staging(old, expiries)
    assert containers(old) == running
    assert tasks(old) == had_tasks
    for host in MANAGERS:
        assert state(old, host) == stored
    assert images(old) == had_images
    local = old.playground.host(old.host_of(old.running("local", 1)[0]))
    assert (local.data / "volumes/files/used").exists(), (
        "also if the release kept no record of a volume's use"
    )
    released_state.check_data(old, token, tmp_path)
    for host in old.playground.hosts():
        log = host.log.read_text(errors="replace")
        assert "the manager does not" not in log
        # The first release's own code logs one when a node hangs up amid its session's handshake.
        known = (f"{FIRST}/manager/rpc/server.py", "ClientConnectionResetError")
        tracebacks = [line for line in log.splitlines() if "Traceback" in line]
        assert [line for line in tracebacks if not all(words in line for words in known)] == []

    if old.release == THIRD:
        check_the_release_beside_deployments(old, tmp_path)
    if old.release in since(FOURTH):
        return  # CI's time is short, and tests/stored/test_state.py restores their backups

    for host in MANAGERS[1:]:
        old.playground.stop_daemon(host)
    restore = ("cluster", "restore", "--force", "--advertise-addr", old.address("host1"))
    passphrase = ("--passphrase-file", str(backup.with_suffix(".pass")))
    shoal(old, *restore, *passphrase, str(backup))
    assert state(old) == stored


@pytest.fixture
def operator(archive: Path, tmp_path: Path) -> Iterator[Operator]:
    """At a manager with two workers, of the first release that has replicated volumes."""
    if disk.lacking():
        pytest.skip("no disk images here")
    if ssh.server() is None:
        pytest.skip("there is no sshd to log in by: setup/tests unpacks one")
    with released_playground(SECOND, managers=1) as cluster:
        cluster.load(archive)
        shell = ssh.SecureShell(cluster.playground, tmp_path)
        try:
            yield Operator(cluster, tmp_path, shell)
        finally:
            shell.stop()


def status_of_numbers(cluster: Cluster) -> Json:
    return cluster.inspect("volume", "numbers").get("Status") or {}


def await_copy(cluster: Cluster, host: str) -> None:
    eventually(
        "it has a copy", lambda: status_of_numbers(cluster).get(f"copy on {host}", "").endswith(" old")
    )


def counter(cluster: Cluster) -> Json:
    return cluster.running("counter", 1)[0]


def move(cluster: MixedCluster) -> Json:
    """Drain the counter's node; the next task has every number, and that node a copy again."""
    task = counter(cluster)
    count, host = len(cluster.enter(task, "cat /data/log").split()), cluster.host_of(task)
    cluster.update_node(host, "--availability", "drain")
    task = cluster.replaced("counter", task)
    numbers = [int(each) for each in cluster.enter(task, "cat /data/log").split()]
    assert numbers == list(range(1, len(numbers) + 1))
    assert len(numbers) > count
    cluster.update_node(host, "--availability", "active")
    await_copy(cluster, host)
    return task


def fenced(cluster: Cluster, host: str) -> bool:
    return bool(cluster.playground.run(host, ["sh", "-c", "ls /run/shoal/watchdog/kill-*"]).stdout)


def start_counter(cluster: Cluster) -> tuple[str, str]:
    """Start a service with a replicated volume; return the task's host and the host of the copy."""
    here = ("--constraint", "node.hostname!=host1")
    (task,) = cluster.run("counter", *here, "--mount", MOUNT, "--", "sh", "-c", COUNT)
    first = cluster.host_of(task)
    second = "host2" if first == "host3" else "host3"
    await_copy(cluster, second)
    assert cluster.curl("host1", "GET", "/shoal/volumes")[0] == 404, "it is the older release"
    return first, second


def move_between_old_and_new_nodes_and_go_back(cluster: MixedCluster, first: str, second: str) -> None:
    cluster.upgrade(second)
    move(cluster)  # from old to new, under an old leader
    cluster.upgrade("host1")
    task = move(cluster)  # from new to old, under a new one
    cluster.upgrade(first)
    assert counter(cluster)["ID"] == task["ID"]

    task = move(cluster)  # both folders get a record, which the older release will not keep
    eventually("the task is fenced", lambda: fenced(cluster, second))
    for host in (first, second, "host1"):
        cluster.downgrade(host)
    eventually("the watchdog's orders are withdrawn", lambda: not fenced(cluster, second))
    assert counter(cluster)["ID"] == task["ID"]
    move(cluster)
    move(cluster)


def upgrade_every_machine_in_turn_while_containers_run(operator: Operator) -> None:
    cluster = operator.cluster
    cluster.update_node("host2", "--role", "manager")
    cluster.wait_ready(2)
    before = {task["ID"] for task in (*cluster.run("web", replicas=3), counter(cluster))}
    eventually("all are well", lambda: operator.upgrade("new", "--dry-run")[1].count(" well\n") == 3, 90)
    status, said = operator.upgrade("new", "--dry-run")
    assert (status, operator.installed()) == (0, [])
    order = [line.split()[0] for line in said.splitlines()[1:4]]
    assert "In the way" not in said
    assert order[0] == "host3", "the worker comes first"
    status, said = operator.upgrade("new")
    assert status == 0, said
    assert operator.installed() == [f"{name} new" for name in order]
    assert said.splitlines()[-2] == f"upgraded: {', '.join(order)}"
    assert " cluster finalize" in said.splitlines()[-1]
    assert {task["ID"] for task in (*cluster.running("web", 3), counter(cluster))} == before
    eventually("the task is fenced again", lambda: fenced(cluster, cluster.host_of(counter(cluster))))


def finalize_and_move_into_an_image(operator: Operator) -> None:
    cluster = operator.cluster
    eventually("it is final", lambda: cluster.curl("host1", "POST", "/shoal/cluster/finalize")[0] == 200)
    move(cluster)

    def volume() -> Json:
        return cluster.curl("host1", "GET", "/shoal/volumes/numbers")[1]

    eventually("it is in an image", lambda: volume()["Storage"] == "image")
    assert not volume()["Failovers"]
    assert not volume()["SetAside"]


def check_that_it_stops_at_a_machine_that_is_not_well(operator: Operator) -> None:
    status, said = operator.upgrade("broken", "host2 host3")
    assert status == 1
    assert "the upgrade has stopped at host2: shoald does not start\n  not upgraded: host2" in said
    assert operator.installed() == ["host3 broken", "host2 broken"]
    operator.cluster.playground.stop_daemon("host3")
    status, said = operator.upgrade("new", "host3")
    operator.cluster.playground.restart_daemon("host3")
    assert status == 1
    assert "nothing was upgraded: node host3 is" in said
    assert operator.installed() == []


def check_that_refused_settings_stop_it_before_any_change(operator: Operator) -> None:
    settings = '{"hosts": ["tcp://0.0.0.0:2376"], "tls": true}'
    run = operator.cluster.playground.run
    assert (
        run(
            "host2", ["sh", "-c", f"mkdir -p /etc/shoal; echo '{settings}' >/etc/shoal/daemon.json"]
        ).returncode
        == 0
    )
    status, said = operator.upgrade("new", "host2 host3")
    run("host2", ["rm", "/etc/shoal/daemon.json"])
    assert (status, operator.installed()) == (1, [])
    assert "nothing was upgraded: host2: shoald: /etc/shoal/daemon.json" in said
    assert "--tlsverify" in said


def check_that_a_locked_manager_gets_the_key(operator: Operator) -> None:
    cluster = operator.cluster
    cluster.docker("swarm", "update", "--autolock=true")
    eventually("host2 is locked on disk", lambda: locked_on_disk(cluster, "host2"))
    status, said = operator.upgrade("new", "host2")
    cluster.docker("swarm", "update", "--autolock=false")
    assert (status, operator.installed()) == (0, ["host2 new"]), said


def test_the_command_upgrades_a_release_after_an_upgrade_was_taken_back(operator: Operator) -> None:
    move_between_old_and_new_nodes_and_go_back(operator.cluster, *start_counter(operator.cluster))
    upgrade_every_machine_in_turn_while_containers_run(operator)
    finalize_and_move_into_an_image(operator)


@pytest.mark.long
def test_the_command_upgrades_a_release_whose_replicated_volume_stays_whole(operator: Operator) -> None:
    start_counter(operator.cluster)
    upgrade_every_machine_in_turn_while_containers_run(operator)
    finalize_and_move_into_an_image(operator)
    check_that_it_stops_at_a_machine_that_is_not_well(operator)
    check_that_refused_settings_stop_it_before_any_change(operator)
    check_that_a_locked_manager_gets_the_key(operator)


@pytest.mark.long
@pytest.mark.skipif(bool(disk.lacking()), reason="no disk images here")
def test_a_copy_outlives_the_restore_of_a_release_s_backup_on_its_node(archive: Path, tmp_path: Path) -> None:
    (secret := tmp_path / "pass").write_text("a long passphrase")
    backup = ("--passphrase-file", str(secret), str(tmp_path / "backup"))
    with released_playground(SECOND, hosts=2, managers=1) as cluster:
        cluster.load(archive)
        here = ("--constraint", "node.hostname==host2")
        cluster.run("counter", *here, "--mount", MOUNT, "--", "sh", "-c", COUNT)
        folder = cluster.playground.host("host1").data / "volumes" / "numbers"
        await_copy(cluster, "host1")
        cluster.old_shoal("cluster", "backup", *backup)
        cluster.upgrade("host1")
        eventually("the copy is renewed", (folder / "state.json").exists)
        cluster.playground.kill("host2")
        shoal(cluster, "cluster", "restore", "--force", "--advertise-addr", cluster.address("host1"), *backup)

        def failed_over() -> bool:
            done = attempt(cluster, "volume", "failover", "--force", "numbers")
            assert (folder / "_data" / "log").exists(), "the copy is deleted"
            return done.returncode == 0

        eventually("the copy takes over", failed_over)
        assert status_of_numbers(cluster)["content"] == "on host1"
        assert (folder / "_data" / "log").read_text().startswith("1\n")
