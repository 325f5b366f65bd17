"""A host has a secret in every place that takes one, and its support bundle has none of them."""

import base64
import json
import re
import shlex
import subprocess
import sys
import tarfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.manual.blocks import block
from tests.support.cluster import Cluster, eventually, playground
from tests.support.shapes import ONE_HOST

pytestmark = pytest.mark.playground

PLANT = Path(__file__).with_name("plant.sh")
CSI_SOCKET = "/run/disk.sock"
SETTINGS = {
    "hosts": ["tcp://127.0.0.1:2375"],
    "require-token": True,
    "debug": True,
    "labels": ["key=hushenginelabel"],
    "proxies": {"http-proxy": "http://user:hushproxy@127.0.0.1:1", "no-proxy": "127.0.0.1,192.0.2.11"},
    "registry-mirrors": ["http://127.0.0.1:1/hushmirror"],
    "traces": "http://user:hushtraces@127.0.0.1:1",
    "prometheus": "http://user:hushprometheus@127.0.0.1:1",
    "csi-drivers": [f"disk={CSI_SOCKET}"],
    "log-opts": {"tag": "hushlogoption"},
}
FLAG = "--https-proxy=http://user:hushflag@127.0.0.1:1"
FAILING = ("pull", "crash", "entrypoint", "template", "unhealthy", "hook", "share", "bind", "waiting")
NEVER_LOGGED = (
    *("hushsecret", "hushconfig", "hushvariable", "hushoutput", "hushhealth", "hushready", "hushpoststart"),
    *("hushprestop", "hushtraces", "hushproxy", "hushflag", "hushhookpassword", "hushsmtp", "hushregistry"),
    *(
        "hushmount",
        "hushstored",
        "hushbuildsecret",
        "hushbackuppassphrase",
        "hushbearer",
        "hushloki@",
        "hushfloating",
        "hushdump",
        "hushhelpersecret",
        "hushcsisecret",
    ),
)
"""Not even the node's own log may have these, except in the field `quote`."""


def spellings(secret: str) -> set[str]:
    """A secret as it is, in hexadecimal, and in base64 at each alignment."""
    data = secret.encode()
    shifted = (data[at:][: (len(data) - at) // 3 * 3] for at in range(3))
    return {secret, secret.upper(), data.hex(), *(base64.b64encode(each).decode() for each in shifted)}


def unpacked(path: Path) -> dict[str, str]:
    assert path.stat().st_mode & 0o777 == 0o600
    with tarfile.open(path) as archive:
        return {Path(each.name).name: archive.extractfile(each).read().decode() for each in archive}


def leaks(files: dict[str, str], secrets: set[str]) -> list[str]:
    wanted = {"hush"}.union(*map(spellings, secrets))
    lines = (f"{name}: {line}" for name, text in files.items() for line in text.splitlines())
    # A random id may have "hush" inside, but hardly at its start.
    pattern = re.compile("|".join(r"\bhush" if each == "hush" else re.escape(each) for each in wanted))
    return list(filter(pattern.search, lines))


@contextmanager
def csi_driver(cluster: Cluster, storage: Path) -> Iterator[None]:
    storage.mkdir()
    command = [sys.executable, "-m", "tests.support.csi_driver", CSI_SOCKET, str(storage), "host1"]
    with cluster.playground.popen("host1", command, stdout=subprocess.PIPE, cwd=PLANT.parents[3]) as driver:
        try:
            assert driver.stdout.readline().startswith("ready")
            yield
        finally:
            driver.terminate()


def test_no_planted_secret_is_in_the_bundle(archive: Path, tmp_path: Path) -> None:
    helpers = {"credential-helpers": {"127.0.0.1:2375": str(tmp_path / "helper")}}
    (settings := tmp_path / "daemon.json").write_text(json.dumps(SETTINGS | helpers))
    with (
        playground(**ONE_HOST, daemon_args=(f"--config-file={settings}", FLAG)) as cluster,
        csi_driver(cluster, tmp_path / "disks"),
    ):

        def run(script: str) -> None:
            start = f'cd {shlex.quote(str(tmp_path))}; export HOME=$PWD; sudo() {{ "$@"; }}\n'
            done = cluster.playground.run("host1", ["bash", "-ec", start + script], timeout=240)
            assert done.returncode == 0, done.stderr[-3000:]

        host = cluster.playground.host("host1")
        cluster.load(archive)
        run(PLANT.read_text())
        for service in (*FAILING, "disk"):
            cluster.complaint(service)
        calls = tmp_path / "disks" / "calls"
        eventually(
            "the driver refuses a secret", lambda: calls.exists() and "wrong password" in calls.read_text()
        )
        eventually(
            "a problem quotes a task",
            lambda: "hushoutput" in str(cluster.curl("host1", "GET", "/shoal/problems")),
        )
        assert "hushoutput" not in str(cluster.curl("host1", "GET", "/shoal/problems?output=false"))
        secrets = set(re.findall(r"hush\w+", f"{PLANT.read_text()} {SETTINGS} {FLAG}"))
        for file in (*(tmp_path / "made").iterdir(), *host.data.rglob("*.key")):
            made = re.findall(r"[A-Za-z0-9+/_]{24,}|\S{40,}", file.read_text(errors="replace"))
            assert made, file
            secrets.update(made)

        run("SHOAL_TOKEN=$(cat made/api-token) shoal -H tcp://127.0.0.1:2375 support-bundle -o up.tar.gz")
        up = unpacked(tmp_path / "up.tar.gz")
        assert leaks(up, secrets) == []
        assert "Everything was collected" in up["README.txt"]
        assert "crash" in {each["Subject"] for each in json.loads(up["problems.json"])}
        assert json.loads(up["settings.json"])["File"]["require-token"] is True

        cluster.playground.stop_daemon("host1")
        settings.write_text(json.dumps(SETTINGS).replace('"key=hushenginelabel"', "hushdamage"))
        run(block("docs/how-to/report-a-bug.md", "sudo shoal support-bundle").text)
        down = unpacked(tmp_path / "bundle.tar.gz")
        assert leaks(down, secrets) == []
        assert "is no valid JSON in line 1" in down["README.txt"]
        assert "Not collected: shoald's state" in down["README.txt"]
        assert {"doctor.json", "machine.json", "settings.json"} <= down.keys()
        for log in (up["shoald.log"], down["shoald.log"]):
            assert 'msg="shoald starts" version=' in log
            assert 'msg="the manager starts" version=' in log
            assert 'msg="a deployment starts" stack=shop release=1' in log
            assert 'msg="a deployment has ended" stack=shop release=1 outcome=failed' in log
        own = host.log.read_text()
        assert "hush" in own
        unquoted = re.sub(r" quote=.*", "", own).splitlines()
        assert [line for line in unquoted if any(each in line for each in NEVER_LOGGED)] == []
