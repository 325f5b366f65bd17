"""The daemon's own switches and files."""

import json
import re
import subprocess
import time
from pathlib import Path

import pytest

from shoal.tools.playground.boxes import default_daemon
from tests.guarantees.hosts import daemon_pid, manager_pid
from tests.support import loaded_libraries
from tests.support.cluster import Cluster, eventually, playground

pytestmark = pytest.mark.playground

LIBRARIES = {
    *("aiohappyeyeballs", "aiohttp", "aiosignal", "attr", "frozenlist", "multidict", "propcache", "yarl"),
    *("cryptography", "msgspec", "prometheus_client", "cronsim", "idna", "pysyncobj"),
}
SHOALDS_LIBRARIES = {*LIBRARIES, "click", "isal", "pyroute2", "zstandard"}


def shoald(tmp_path: Path, *arguments: str) -> "subprocess.CompletedProcess[str]":
    """Start another shoald that is expected to refuse, in a network namespace of its own."""
    command = ["unshare", "--net", "--mount", *default_daemon(), f"--data-root={tmp_path}/data"]
    command += [f"--exec-root={tmp_path}/run", f"--pidfile={tmp_path}/pid", *arguments]
    return subprocess.run(command, capture_output=True, text=True, timeout=30, check=False)


def test_an_api_without_tls_is_for_loopback_only(tmp_path: Path) -> None:
    done = shoald(tmp_path, "--host=tcp://0.0.0.0:2375")
    assert done.returncode != 0
    assert "tls" in done.stderr.lower()
    assert "0.0.0.0:2375" in done.stderr


def test_an_api_on_loopback_is_served() -> None:
    with playground(hosts=1, managers=0, daemon_args=("--host=tcp://127.0.0.1:2375",)) as cluster:
        done = cluster.playground.run("host1", ["curl", "-fsS", "http://127.0.0.1:2375/info"])
        assert json.loads(done.stdout)["Name"] == "host1"
        outside = cluster.from_client(
            "curl", "-sS", "-m", "2", f"http://{cluster.address('host1')}:2375/info"
        )
        assert outside.returncode != 0


def test_foreign_files_in_the_data_root_do_not_stop_a_node() -> None:
    with playground(hosts=1, managers=1) as cluster:
        data = cluster.playground.host("host1").data
        cluster.playground.stop_daemon("host1")
        foreign = (".keep", "notes.txt", ".snapshots/1", "lost+found/1")
        for folder in [data, *data.glob("*/"), *data.glob("*/*/")]:
            for path in (folder / name for name in foreign if folder.is_dir()):
                path.parent.mkdir(exist_ok=True)
                path.write_text("mine")
        cluster.playground.restart_daemon("host1")
        cluster.wait_ready(1)
        cluster.docker("system", "df")
        cluster.docker("system", "prune", "--all", "--volumes", "--force")
        for part in (".", "volumes", "containers", "images", "images/l", "images/configs"):
            assert [name for name in foreign if not (data / part / name).exists()] == [], part


def test_what_an_operator_moved_copied_or_mounted_stays(archive: Path) -> None:
    with playground(hosts=1, managers=0) as cluster:
        cluster.load(archive)
        data = cluster.playground.host("host1").data
        made = cluster.docker("create", "-v", "moved:/moved", "-v", "/anonymous", "busybox", "true")
        (mounted,) = set(cluster.docker("volume", "ls", "--quiet").split()) - {"moved"}
        cluster.playground.stop_daemon("host1")
        script = (
            f"cd {data}; cp -a containers/{made} containers/{made}.bak; "
            "mv volumes/moved/_data volumes/moved/old; "
            f"mkdir nas; touch nas/file; mount --bind nas volumes/{mounted}/_data"
        )
        assert cluster.playground.run("host1", ["sh", "-ec", script]).returncode == 0
        cluster.playground.restart_daemon("host1")
        assert "moved/_data" in cluster.refused("start", made)
        cluster.docker("rm", "--volumes", made)
        assert "unmount it first" in cluster.refused("volume", "rm", mounted)
        cluster.docker("volume", "create", "whole")
        cluster.docker("volume", "create", "--driver", "shoal", "--opt", "storage=folder", "replicated")
        for name, point in (("whole", "whole"), ("replicated", "replicated/_data")):
            cluster.playground.run("host1", ["mount", "--bind", f"{data}/nas", f"{data}/volumes/{point}"])
            assert "unmount it first" in cluster.refused("volume", "rm", name)
        cluster.docker("volume", "prune", "--all", "--force")
        for kept in ("nas/file", "volumes/moved/old", f"containers/{made}.bak"):
            assert (data / kept).exists()


def test_a_hangup_reloads_the_configuration(tmp_path: Path) -> None:
    """Also one that a terminal sends to the whole process group."""
    tmp_path.chmod(0o755)
    file = tmp_path / "daemon.json"
    file.write_text("{}")
    with playground(hosts=1, managers=1, daemon_args=(f"--config-file={file}",)) as cluster:
        before = daemon_pid(cluster, "host1"), manager_pid(cluster, "host1")
        begun = str(int(time.time()))

        def hang_up(content: object) -> None:
            file.write_text(json.dumps(content))
            done = cluster.playground.run("host1", ["kill", "-HUP", "--", f"-{before[0]}"])
            assert done.returncode == 0, done.stderr

        hang_up({"labels": ["tier=gold"], "metrics-addr": "127.0.0.1:9323"})
        eventually(
            "it is told to the managers", lambda: "gold" in str(cluster.nodes()["host1"]["Description"])
        )
        assert cluster.docker("info", "--format", "{{.Labels}}") == "[tier=gold]"
        log = cluster.playground.host("host1").log.read_text()
        assert 'msg="setting changes when shoald is restarted" key=metrics-addr' in log
        hang_up({"labels": "silver"})
        eventually(
            "a broken one is told",
            lambda: "nothing changes" in cluster.playground.host("host1").log.read_text(),
        )
        until = str(int(time.time()) + 1)
        told = cluster.docker("events", "--since", begun, "--until", until, "--filter", "type=daemon")
        assert told.count(" daemon reload ") == 1
        assert (daemon_pid(cluster, "host1"), manager_pid(cluster, "host1")) == before


def _modules(cluster: Cluster, host: str, program: str, pid: int) -> list[str]:
    cluster.playground.run(host, ["kill", "-USR2", str(pid)])
    log = cluster.playground.host(host).log
    told = re.compile(rf"^{loaded_libraries.MARK} {program} (\[.*\])$", re.MULTILINE)
    return json.loads(eventually(f"{program} names its modules", lambda: told.findall(log.read_text()))[0])


def test_idle_daemons_load_no_library_of_an_optional_feature() -> None:
    with playground(hosts=2, managers=1, daemon=loaded_libraries.TELLING_DAEMON) as cluster:
        for host, program, pid, libraries in (
            ("host2", "shoald", daemon_pid, SHOALDS_LIBRARIES),
            ("host1", "shoald", daemon_pid, SHOALDS_LIBRARIES),
            ("host1", "manager", manager_pid, LIBRARIES),
        ):
            loaded_libraries.check(program, _modules(cluster, host, program, pid(cluster, host)), libraries)
