"""What `shoal node add` decides, and what it sends."""

import shutil
import socket
import subprocess
import sys
import tomllib
from contextlib import closing
from pathlib import Path

import click
import pytest

from cluster.errors import ShoalError
from shoal.client.engine.ssh import Destination
from shoal.tools.install.libraries import HOME, requirements
from shoal.tools.provision import decide, machine, wheel
from shoal.tools.provision.decide import Survey


def state(name: str, node: str = "") -> dict[str, str]:
    return {"LocalNodeState": name, "NodeID": node}


@pytest.mark.parametrize(
    ("survey", "installs"),
    [
        (Survey(), True),
        (Survey(digest="ours"), True),
        (Survey(digest="older", swarm=state("inactive")), True),
        (Survey(digest="ours", swarm=state("inactive"), systemd=False), False),
        (Survey(digest="older", swarm=state("active", "member")), False),
    ],
)
def test_only_what_is_missing_is_installed(survey: Survey, installs: bool) -> None:
    assert decide.obstacle(survey, ["member"], "ours") == ""
    assert decide.needs_installation(survey, "ours") is installs


@pytest.mark.parametrize(
    ("survey", "words"),
    [
        (Survey(docker=True), "Docker's daemon"),
        (Survey(swarm=state("active", "stranger")), "another cluster"),
        (Survey(swarm=state("locked")), "swarm unlock"),
        (Survey(swarm=state("pending")), "still joining"),
        (Survey(member_on_disk=True), "does not answer"),
        (Survey(systemd=False), "systemd"),
    ],
)
def test_refusals(survey: Survey, words: str) -> None:
    assert words in decide.obstacle(survey, ["member"], "ours")


def test_the_first_three_are_managers_unless_the_user_says_otherwise() -> None:
    assert [decide.role([{}] * count, None) for count in (1, 2, 3)] == ["manager", "manager", "worker"]
    assert (decide.role([{}], False), decide.role([{}] * 5, True)) == ("worker", "manager")


def test_pip_installs_the_wheel_as_this_very_code(tmp_path: Path) -> None:
    code = wheel.code()
    (tmp_path / wheel.NAME).write_bytes(wheel.pack(code, requirements()))
    pip = [sys.executable, "-m", "pip", "install", "--quiet", "--no-deps", "--no-index", "--no-compile"]
    subprocess.run(
        [*pip, "--target", tmp_path / "there", tmp_path / wheel.NAME], check=True, capture_output=True
    )
    assert wheel.digest(wheel.code(tmp_path / "there")) == wheel.digest(code)
    assert {path.name for path in (tmp_path / "there/bin").iterdir()} == {"shoal", "shoald"}
    data = tomllib.loads((HOME / "pyproject.toml").read_text())["tool"]["setuptools"]["package-data"]["*"]
    assert {*wheel.SUFFIXES} == {".py", *(pattern.removeprefix("*") for pattern in data)}


@pytest.mark.parametrize(
    ("variables", "named", "expected"),
    [
        ("", "", "/var/run/docker.sock"),
        ("DOCKER_HOST=unix:///run/docker.sock", "", "/var/run/docker.sock"),
        ("DOCKER_HOST=unix:///run/shoal.sock", "", "/run/shoal.sock"),
        ("DOCKER_HOST=unix:///run/d.sock SHOAL_HOST=unix:///run/s.sock", "", "/run/s.sock"),
        ("DOCKER_HOST=tcp://other", "/run/named.sock", "/run/named.sock"),
        ("DOCKER_HOST=tcp://other", "", None),
    ],
)
def test_the_socket_is_the_one_that_later_commands_reach(
    variables: str, named: str, expected: str | None, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    programs = {  # a login as root, which runs its command here
        "ssh": f'for last; do :; done\ncase $last in "sh -c "*) {variables} exec sh -c "$last";; esac',
        "id": "echo 0",
        "shoal": 'echo "$2"',
    }
    for name, script in programs.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / name).chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:/usr/bin:/bin")
    for name in ("SHOAL_HOST", "DOCKER_HOST"):
        monkeypatch.delenv(name, raising=False)
    with closing(machine.Machine(Destination("one", socket=named))) as there:
        if expected is None:
            with pytest.raises(ShoalError, match=r"no socket there.*ssh://one/var/run/docker\.sock"):
                there.log_in()
        else:
            there.log_in()
            assert there.shoal("info") == f"unix://{expected}"


SUDO = """\
import os, sys
words = sys.argv[1:]
if "-n" in words:
    sys.exit(1)
read = b""
while not b"\\n" in read:
    read += os.read(0, {at_once})
if not read.startswith(b"secret\\n"):
    sys.exit(1)
os.execvp("sh", words[words.index("sh"):])
"""


@pytest.mark.parametrize("at_once", [1, 8192], ids=["sudo", "sudo-rs 0.2.5"])
def test_what_follows_sudos_password_arrives_whole(
    at_once: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    programs = {
        "ssh": '#!/bin/sh\nfor last; do :; done\ncase $last in *"sh -c "*) exec sh -c "$last";; esac',
        "id": "#!/bin/sh\necho 1000",
        "shoal": "#!/bin/sh\ncat",
        "sudo": f"#!{sys.executable}\n{SUDO.format(at_once=at_once)}",
    }
    for name, script in programs.items():
        (tmp_path / name).write_text(f"{script}\n")
        (tmp_path / name).chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:/usr/bin:/bin")
    for name in ("SHOAL_HOST", "DOCKER_HOST"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setattr(sys.stdin, "isatty", lambda: True)
    monkeypatch.setattr(click, "prompt", lambda *_, **__: "secret")
    with closing(machine.Machine(Destination("one"))) as there:
        there.log_in()
        assert there.shoal("swarm", "join", told="a token\nand more") == "a token\nand more"


@pytest.mark.parametrize(
    ("python", "broken"), [("/bin/true", []), ("/bin/false", ["broken=0.2.0"]), ("/gone", ["broken=0.2.0"])]
)
def test_a_release_that_cannot_start_is_found(python: str, broken: list[str], tmp_path: Path) -> None:
    version = tmp_path / "lib/python3.13/site-packages/cluster/values/version.py"
    version.parent.mkdir(parents=True)
    version.write_text('VERSION = "0.2.0"\n')
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin/python").symlink_to(python)
    script = (
        (HOME / "shoal/tools/provision/survey.sh").read_text().replace("/opt/shoal/current", str(tmp_path))
    )
    said = subprocess.check_output(["sh", "-c", script, "sh", str(tmp_path / "e.sock"), ""], text=True)
    assert [line for line in said.splitlines() if line.startswith("broken")] == broken


def test_a_member_that_cannot_start_is_repaired_but_by_no_older_release() -> None:
    assert decide.needs_repair(Survey(member_on_disk=True, broken=""))
    assert not decide.needs_repair(Survey(member_on_disk=True)), "its daemon is only stopped"
    assert not decide.needs_repair(Survey(broken="0.2.0")), "it gets an ordinary installation"
    assert [decide.repair_obstacle(Survey(broken=each), "0.9.0") for each in ("", "0.9.0.dev0")] == ["", ""]
    assert "upgrade this client" in decide.repair_obstacle(Survey(broken="0.10.0"), "0.9.0")


def test_the_installation_is_a_script_of_any_shell() -> None:
    subprocess.run(["sh", "-n"], input=machine.installation(), text=True, check=True)
    assert "btrfs=btrfs-progs" in machine.installation()


def test_a_socket_counts_as_another_engines_only_while_that_listens(tmp_path: Path) -> None:
    programs, path = tmp_path / "bin", tmp_path / "e.sock"
    programs.mkdir()
    for name in ("awk", "grep", "readlink"):  # and no shoal
        (programs / name).symlink_to(str(shutil.which(name)))

    def found() -> list[str]:
        command = ["/bin/sh", str(HOME / "shoal/tools/provision/survey.sh"), str(path), ""]
        return subprocess.check_output(command, env={"PATH": str(programs)}, text=True).split()

    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(path))
        listener.listen()
        assert "docker=yes" in found()
    assert "docker=yes" not in found()
