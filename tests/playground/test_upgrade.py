"""Upgrades roll from the previous version and back to it; an older version is refused."""

import re
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, chdir
from pathlib import Path

import pytest

from cluster.objects.formats import NEWEST_FORMAT
from cluster.values.version import VERSION
from shoal.client.engine.requests import Engine
from shoal.tools.playground.layout import CLIENT_ADDRESS
from tests.guarantees.hosts import daemon_pid
from tests.host.netplane import peer
from tests.support import lookups
from tests.support.autolock import locked_on_disk
from tests.support.cluster import Cluster, Json, eventually
from tests.support.haproxy import path_with_haproxy
from tests.support.leader import leader
from tests.support.releases import RELEASES, VERSIONS, MixedCluster, released_playground
from tests.support.shoal_command import attempt, shoal
from tests.support.upgrade_checks import MANAGERS, PAGE, PORT, SITE, containers, state, traffic, write
from tests.support.upgrade_command import Operator, operator_of
from worker.replicated_volumes import disk

pytestmark = [pytest.mark.playground, pytest.mark.timeout(900)]

TOO_OLD, PREVIOUS = RELEASES[-2:]
COUNT = (
    "trap exit TERM; touch /data/log; n=$(wc -l </data/log); "
    "while :; do n=$((n+1)); echo $n >>/data/log; sleep 0.1; done"
)
MOUNT = "type=volume,source=numbers,target=/data,volume-driver=shoal,volume-opt=every=5s"
SHOP = f"""
services:
  web:
    image: busybox
    command: httpd -f -h /srv
    init: true
    configs: [{{source: page, target: /srv/index.html}}]
    ports: ["{PORT}:80"]
    deploy: {{replicas: 2}}
    x-shoal: {{http: {{host: {SITE}, port: 80}}}}
  db:
    image: busybox
    command: sleep infinity
    init: true
    environment: ["WORD=${{WORD}}"]
    secrets: [key]
    volumes: ["local:/local", "copied:/copied"]
configs: {{page: {{file: page}}}}
secrets: {{key: {{file: key}}}}
volumes: {{local: {{}}, copied: {{driver: shoal}}}}
networks: {{default: {{attachable: true}}}}
"""
DEPLOY = ("deploy", "--yes", "--resolve-image", "never", "-p", "shop")
# With a single attempt, every query that is lost fails a lookup.
ASKING = ("--network", "shop_default", "--dns", CLIENT_ADDRESS, "--dns-option=attempts:1")
NAMES = ("web", "tasks.shop_web", ".example.com")


@pytest.fixture
def shop(archive: Path, tmp_path: Path) -> Iterator[MixedCluster]:
    """Three managers of the previous version run a stack, beside an outside name server."""
    for name, text in {"compose.yml": SHOP, "page": PAGE, "key": "a secret"}.items():
        (tmp_path / name).write_text(text)
    with ExitStack() as stack:
        path = stack.enter_context(path_with_haproxy())
        settings = {"hosts": 3, "managers": 3, "daemon_args": ("--http-port=80",)}
        cluster = stack.enter_context(released_playground(PREVIOUS, path, **settings))
        cluster.load(archive)
        name_server = [sys.executable, peer.__file__, "name_server", "192.0.2.77"]
        stack.callback(stack.enter_context(cluster.playground.popen("client", name_server)).terminate)
        stack.enter_context(chdir(tmp_path))
        cluster.old_shoal("env", "set", "-p", "shop", "WORD=first")
        cluster.old_shoal(*DEPLOY)
        cluster.enter(cluster.running("shop_db", 1)[0], "echo here >/local/file; echo there >/copied/file")
        cluster.create("idle", "--replicas", "0", "--label", "step=none")
        yield cluster


def versions(cluster: Cluster) -> dict[str, str]:
    return {name: node["Description"]["Engine"]["EngineVersion"] for name, node in cluster.nodes().items()}


def shop_tasks(cluster: Cluster) -> set[str]:
    return {task["ID"] for service in ("shop_web", "shop_db") for task in cluster.tasks(service)}


def check_new_tasks(cluster: Cluster) -> None:
    """Check that the leader starts a task on every node, which reaches the stack by its name."""
    ask = f"until wget -qO- http://web; do sleep 1; done | grep -x '{PAGE}'"
    cluster.create("probe", "--mode", "global-job", "--network", "shop_default", "--", "sh", "-c", ask)
    eventually(
        "a task completes on every node",
        lambda: [each["Status"]["State"] for each in cluster.tasks("probe")] == ["complete"] * len(MANAGERS),
    )
    cluster.docker("service", "rm", "probe")


def roll(cluster: Cluster, change: Callable[[str], None], version: str) -> None:
    """Change the version of every host. The leader is last, and so leads followers of the other version."""
    last = leader(cluster, "host1")
    for host in (each for each in MANAGERS if each != last):
        change(host)
    write(cluster, last, f"before {version}")
    check_new_tasks(cluster)
    assert leader(cluster, "host1") == last
    assert [host for host, runs in versions(cluster).items() if runs != version] == [last]
    change(last)
    eventually(f"all run {version}", lambda: set(versions(cluster).values()) == {version})


def test_an_upgrade_a_way_back_and_a_final_upgrade_interrupt_nothing(
    shop: MixedCluster, tmp_path: Path
) -> None:
    token = shop.old_shoal("user", "create", "--role", "viewer", "ann").split()[-1]
    stored, tasks = state(shop), shop_tasks(shop)
    with lookups.lookups(shop, lookups.build(tmp_path), ASKING, *NAMES) as failures, traffic(shop):
        running = containers(shop)
        roll(shop, shop.upgrade, VERSION)
        roll(shop, shop.downgrade, VERSIONS[PREVIOUS])
        write(shop, "host1", "back")
        for host in MANAGERS:
            shop.upgrade(host)
        eventually("it is finalized", lambda: attempt(shop, "cluster", "finalize").returncode == 0)
        write(shop, "host1", "none")
        assert containers(shop) == running
    assert failures == {}
    assert shop.curl("host1", "GET", "/shoal/cluster/format")[1]["Format"] == NEWEST_FORMAT
    assert shop_tasks(shop) == tasks
    for host in MANAGERS:
        assert state(shop, host) == stored

    user = Engine(shop.playground.host("host1").docker_host, headers={"Authorization": f"Bearer {token}"})
    assert user.get("/shoal/whoami")["Name"] == "ann"
    shoal(shop, "env", "set", "-p", "shop", "WORD=second")
    shoal(shop, *DEPLOY)
    (db,) = shop.running("shop_db", 1)
    assert "WORD=second" in db["Spec"]["ContainerSpec"]["Env"]
    found = shop.enter(db, "cat /local/file /copied/file /run/secrets/key; wget -qO- http://web")
    assert found == f"here\nthere\na secret{PAGE}"
    for host in shop.playground.hosts():
        log = host.log.read_text(errors="replace")
        assert re.findall(r".*(?:Traceback|this version can't read).*", log) == []


def test_an_older_version_is_refused_unharmed_and_follows_the_advice(archive: Path, tmp_path: Path) -> None:
    with released_playground(TOO_OLD, hosts=1, managers=1) as cluster, operator_of(cluster, tmp_path) as ann:
        cluster.load(archive)
        cluster.run("web")
        running, daemon = containers(cluster), daemon_pid(cluster, "host1")
        for command in (TOO_OLD, ""):
            status, said = ann.upgrade(by=command)
            assert status == 1, said
            assert "`sudo systemctl disable shoald && sudo reboot`" in said
        assert daemon_pid(cluster, "host1") == daemon

        cluster.upgrade("host1", PREVIOUS)
        eventually("it is described anew", lambda: versions(cluster) == {"host1": VERSIONS[PREVIOUS]})
        status, said = ann.upgrade(by=PREVIOUS)
        assert status == 1, said
        assert " cluster finalize`" in said
        assert ann.installed() == []

        shoal(cluster, "cluster", "finalize")
        status, said = ann.upgrade(by=PREVIOUS)
        assert status == 0, said
        eventually("it is upgraded", lambda: versions(cluster) == {"host1": VERSION})
        assert containers(cluster) == running


def await_copy(cluster: Cluster, host: str) -> None:
    def status() -> Json:
        return cluster.inspect("volume", "numbers").get("Status") or {}

    eventually("it has a copy", lambda: status().get(f"copy on {host}", "").endswith(" old"))


def move(cluster: Cluster) -> None:
    """Drain the counter's node; the next task has every number, and that node a copy again."""
    (task,) = cluster.running("counter", 1)
    count, host = len(cluster.enter(task, "cat /data/log").split()), cluster.host_of(task)
    cluster.docker("node", "update", "--availability", "drain", host)
    task = cluster.replaced("counter", task)
    numbers = [int(each) for each in cluster.enter(task, "cat /data/log").split()]
    assert numbers == list(range(1, len(numbers) + 1))
    assert len(numbers) > count
    cluster.docker("node", "update", "--availability", "active", host)
    await_copy(cluster, host)


def move_between_old_and_new_nodes(operator: Operator) -> None:
    """Move a replicated volume from an old node to a new one and back, under a leader of each version."""
    cluster = operator.cluster
    here = ("--constraint", "node.hostname!=host1")
    (task,) = cluster.run("counter", *here, "--mount", MOUNT, "--", "sh", "-c", COUNT)
    other = "host2" if cluster.host_of(task) == "host3" else "host3"
    await_copy(cluster, other)
    for host in (other, "host1"):
        status, said = operator.upgrade(host, by=PREVIOUS)
        assert status == 0, said
        assert operator.installed() == [host]
        move(cluster)


def change_every_machine_in_turn(operator: Operator, to: str, version: str) -> None:
    cluster = operator.cluster
    running = containers(cluster)
    eventually("all are well", lambda: operator.upgrade("--dry-run", to=to)[1].count(" well\n") == 3, 90)
    assert operator.installed() == []
    last = leader(cluster, "host1")
    status, said = operator.upgrade(to=to)
    assert status == 0, said
    assert operator.installed() == ["host3", "host2" if last == "host1" else "host1", last]
    assert set(versions(cluster).values()) == {version}
    assert containers(cluster) == running


def check_that_there_is_no_way_back_after_finalizing(operator: Operator) -> None:
    shoal(operator.cluster, "cluster", "finalize")
    status, said = operator.upgrade(to=PREVIOUS)
    assert status == 1, said
    assert operator.installed() == []


def check_that_refused_settings_stop_it_before_any_change(operator: Operator) -> None:
    settings = '{"hosts": ["tcp://0.0.0.0:2376"], "tls": true}'
    run = operator.cluster.playground.run
    script = f"mkdir -p /etc/shoal; echo '{settings}' >/etc/shoal/daemon.json"
    assert run("host2", ["sh", "-c", script]).returncode == 0
    status, said = operator.upgrade("host2 host3")
    run("host2", ["rm", "/etc/shoal/daemon.json"])
    assert (status, operator.installed()) == (1, [])
    assert "nothing was upgraded: host2: shoald: /etc/shoal/daemon.json" in said
    assert "--tlsverify" in said


def check_that_a_locked_manager_gets_the_key(operator: Operator) -> None:
    cluster = operator.cluster
    cluster.docker("swarm", "update", "--autolock=true")
    eventually("host2 is locked on disk", lambda: locked_on_disk(cluster, "host2"))
    status, said = operator.upgrade("host2")
    cluster.docker("swarm", "update", "--autolock=false")
    assert (status, operator.installed()) == (0, ["host2"]), said


def check_that_it_stops_at_a_machine_that_is_not_well(operator: Operator) -> None:
    operator.break_installer("host2")
    status, said = operator.upgrade("host2 host3")
    assert status == 1
    assert "the upgrade has stopped at host2: shoald does not start\n  not upgraded: host2" in said
    assert operator.installed() == ["host3", "host2"]
    operator.cluster.playground.stop_daemon("host3")
    status, said = operator.upgrade("host3")
    assert status == 1
    assert "nothing was upgraded: node host3 is" in said
    assert operator.installed() == []


@pytest.mark.long
@pytest.mark.skipif(bool(disk.lacking()), reason="no disk images here")
def test_the_command_upgrades_and_goes_back_while_a_replicated_volume_stays_whole(
    archive: Path, tmp_path: Path
) -> None:
    with released_playground(PREVIOUS, hosts=3, managers=1) as cluster, operator_of(cluster, tmp_path) as ann:
        cluster.load(archive)
        move_between_old_and_new_nodes(ann)
        cluster.docker("node", "promote", "host2")
        cluster.wait_ready(2)
        change_every_machine_in_turn(ann, PREVIOUS, VERSIONS[PREVIOUS])
        move(cluster)
        change_every_machine_in_turn(ann, "", VERSION)
        check_that_there_is_no_way_back_after_finalizing(ann)
        move(cluster)
        volume = cluster.curl("host1", "GET", "/shoal/volumes/numbers")[1]
        assert not volume["Failovers"]
        assert not volume["SetAside"]
        check_that_refused_settings_stop_it_before_any_change(ann)
        check_that_a_locked_manager_gets_the_key(ann)
        check_that_it_stops_at_a_machine_that_is_not_well(ann)
