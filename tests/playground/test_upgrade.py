"""A cluster that an earlier release made and filled is upgraded host by host, under traffic."""

import json
import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from unittest import mock

import pytest

from shoal.cli.main import main
from shoal.tools.upgrade.machine import Checked
from tests.guarantees.hosts import daemon_pid, manager_pid
from tests.support import released_state
from tests.support.cluster import Cluster, Json, eventually
from tests.support.haproxy import path_with_haproxy
from tests.support.released_state import PAGE, PORT, SITE
from tests.support.releases import FIRST, RELEASES, SECOND, THIRD, VERSIONS, MixedCluster, released_playground
from tests.support.shoal_command import shoal

pytestmark = [pytest.mark.playground, pytest.mark.timeout(900)]

MANAGERS = ("host1", "host2", "host3")
_TRAFFIC = """
import json, select, sys, time, urllib.request
page, site, *urls = sys.argv[1:]
opener, answered, failed = urllib.request.build_opener(urllib.request.ProxyHandler({})), 0, []
while not select.select([sys.stdin], [], [], 0.1)[0]:
    for url in urls:
        try:
            request = urllib.request.Request(url, headers={"Host": site})
            said = opener.open(request, timeout=60).read().decode()
        except Exception as error:
            said = repr(error)
        if said == page:
            answered += 1
        else:
            failed.append(f"{time.strftime('%X')} {url}: {said}")
print(json.dumps([answered, failed]))
"""


@pytest.fixture(params=RELEASES)
def old(request: pytest.FixtureRequest, archive: Path) -> Iterator[MixedCluster]:
    ingress = () if request.param == FIRST else ("--http-port=80",)
    with (
        path_with_haproxy() as path,
        released_playground(request.param, path, daemon_args=ingress) as cluster,
    ):
        cluster.load(archive)
        yield cluster


@contextmanager
def traffic(cluster: MixedCluster) -> Iterator[None]:
    """Ask every host's published port and HTTP ingress all the while; no request may fail."""
    ports = (PORT,) if cluster.release == FIRST else (PORT, 80)
    urls = [f"http://{cluster.address(host)}:{port}/" for host in cluster.hosts for port in ports]
    for url in urls:
        ask = ("curl", "-fsS", "-m", "3", "-H", f"Host: {SITE}", url)
        eventually(f"{url} answers", lambda ask=ask: cluster.from_client(*ask).stdout == PAGE)
    command = [sys.executable, "-c", _TRAFFIC, PAGE, SITE, *urls]
    with cluster.playground.popen("client", command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as client:
        yield
        answered, failed = json.loads(client.communicate("")[0])
    assert failed == []
    assert answered >= len(urls)


def processes(cluster: Cluster) -> dict[str, tuple[int, int]]:
    """Return the processes of shoald and of the manager, by host."""
    return {host: (daemon_pid(cluster, host), manager_pid(cluster, host)) for host in cluster.hosts}


def containers(cluster: Cluster) -> dict[str, tuple[str, int]]:
    """Return the start and the process of each running container, by its name."""
    found = {}
    for host in cluster.hosts:
        api = cluster.client(host).api
        for each in api.containers():
            state = api.inspect_container(each["Id"])["State"]
            found[each["Names"][0]] = state["StartedAt"], state["Pid"]
    return found


def state(cluster: Cluster, host: str = "host1") -> Json:
    """Return what users have stored, in a version of the API that all releases speak."""

    def get(path: str) -> Json:
        return eventually(
            path, lambda: (said := cluster.curl(host, "GET", f"/v1.50{path}"))[0] == 200 and said
        )[1]

    swarm, services = get("/swarm"), {each["ID"]: each["Spec"] for each in get("/services")}
    for spec in services.values():
        spec["TaskTemplate"].setdefault("Placement", {})  # the first release did not show an empty one
    return {
        "cluster": [swarm["ID"], swarm["JoinTokens"], swarm["TLSInfo"]],
        "services": services,
        **{kind: {each["ID"]: each["Spec"] for each in get(f"/{kind}")} for kind in ("secrets", "configs")},
        "networks": {
            each["Id"]: [each["Name"], each["Labels"]]
            for each in get("/networks")
            if each["Scope"] == "swarm"
        },
    }


def images(cluster: Cluster) -> dict[str, set[str]]:
    return {host: {each["Id"] for each in cluster.client(host).api.images()} for host in cluster.hosts}


def tasks(cluster: Cluster) -> dict[str, str]:
    return {task["ID"]: task["DesiredState"] for task in cluster.client().api.tasks()}


def write(cluster: Cluster, host: str, text: str) -> None:
    """Change a service by way of a host, and see that every manager has applied the change."""
    words = ("service", "update", "--detach", "--no-resolve-image", "--label-add", f"step={text}", "idle")
    eventually("a write is taken", lambda: cluster.attempt(*words, host=host).returncode == 0, 120)
    for manager in MANAGERS:
        assert cluster.inspect("service", "idle", manager)["Spec"]["Labels"]["step"] == text

    def applied() -> list[int]:
        return [
            each["AppliedIndex"] for each in cluster.curl(host, "GET", "/shoal/cluster/health")[1]["Managers"]
        ]

    newest = max(applied())
    eventually("all managers have applied it", lambda: min(applied()) >= newest)


def leader(cluster: Cluster) -> str:
    def leading() -> str:
        nodes = cluster.nodes()
        return next((name for name in MANAGERS if nodes[name]["ManagerStatus"].get("Leader")), "")

    return eventually("there is a leader", leading)


def typed(cluster: Cluster, capfd: pytest.CaptureFixture[str], *words: str) -> tuple[object, str]:
    """Run today's `shoal` in this process; return its exit status and all that it prints."""
    capfd.readouterr()
    with pytest.raises(SystemExit) as ending:
        main(["--host", cluster.playground.host("host1").docker_host, *words])
    return ending.value.code, "".join(capfd.readouterr())


def check_commands(old: MixedCluster, capfd: pytest.CaptureFixture[str], folder: Path) -> None:
    """Check that today's commands work with the release's managers, or say that these are older."""
    (stack := folder / "stack.yml").write_text("services: {one: {image: busybox}}")
    lacking = ["quota ls", "volume ls", "cluster finalize"]
    later = ["top", "history", "service stats --no-stream", "audit", "user ls"]
    usual = ["service explain web", f"plan stack {stack} app", "cluster health", "service ps web", "node ls"]
    for line in (*lacking, *later, *usual):
        status, said = typed(old, capfd, *line.split())
        if (line in lacking and old.release != THIRD) or (line in later and old.release == FIRST):
            assert (status, "is an older Shoal" in said, "shoal upgrade" in said) == (1, True, True), said
        else:
            assert status == 0, f"{line}: {said}"

    (wheel := folder / "shoal.whl").touch()
    with mock.patch("shoal.tools.upgrade.machine.check", return_value=Checked()):  # these hosts have no sshd
        status, said = typed(old, capfd, "upgrade", "--dry-run", str(wheel))
    assert status == 0, said
    if old.release == THIRD:
        assert ("Different afterwards" in said, "finalize" in said) == (False, False), said
        return
    assert "service working: label shoal.allow=80=web did nothing" in said
    assert ("shoal.container.privileged=true did nothing" in said) == (old.release == FIRST)
    assert "service nonsense: label shoal.failover.after" in said
    assert "shoal cluster finalize" in said.splitlines()[-1]


def check_way_back(old: MixedCluster, capfd: pytest.CaptureFixture[str], folder: Path) -> None:
    """Check that `shoal upgrade` names all that the release would pass over, and nothing else."""
    checked = Checked(2) if old.release == SECOND else Checked(3, version=VERSIONS[old.release])
    with mock.patch("shoal.tools.upgrade.machine.check", return_value=checked):
        status, said = typed(old, capfd, "upgrade", "--dry-run", str(folder / "shoal.whl"))
    assert (status, "--allow-unprotected" in said) == (1, True), said
    named = {each[1] for each in re.finditer(r"^  ([\w ]+): ", said, re.MULTILINE)}
    if old.release == SECOND:
        services = {f"service {name}" for name in ("examples", "nonsense", "working")}
        assert named - {"replicated volume copied"} == services, said  # it has a lease, or soon will
    else:
        assert named == {"channel chat"}, said


def test_an_upgrade_from_a_release(
    old: MixedCluster, tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    token = released_state.fill(old)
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
        last = leader(old)
        for host in (*(each for each in MANAGERS if each != last), last):
            restart(old.upgrade, host)
        for service in ("nonsense", "examples"):  # labels that an update leaves alone are not judged
            old.update(service, "--label-add", "note=new")
            old.update(service, "--label-rm", "note")
        if old.release != FIRST:
            check_way_back(old, capfd, tmp_path)
        follower = next(each for each in MANAGERS if each != leader(old))
        restart(old.downgrade, follower)
        restart(old.upgrade, follower)
        assert typed(old, capfd, "cluster", "finalize", "--allow-privileges")[0] == 0
        write(old, "host1", "none")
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

    for host in MANAGERS[1:]:
        old.playground.stop_daemon(host)
    restore = ("cluster", "restore", "--force", "--advertise-addr", old.address("host1"))
    passphrase = ("--passphrase-file", str(backup.with_suffix(".pass")))
    shoal(old, *restore, *passphrase, str(backup))
    assert state(old) == stored
