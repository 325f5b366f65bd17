"""What `shoal install` and the Debian package do for the peculiarities of systems, held by stand-ins."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from setup import deb
from shoal import needs
from shoal.tools.install import commands, release


@pytest.fixture
def programs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The only folder of the PATH."""
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.delenv("DPKG_MAINTSCRIPT_PACKAGE", raising=False)
    return tmp_path


def program(path: Path, script: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"#!/bin/sh\n{script}\n")
    path.chmod(0o755)


@pytest.mark.parametrize(
    ("sudo", "lacks"),
    [
        ("echo /sbin:/bin:/usr/sbin:/usr/bin", True),  # Rocky, Alma
        ("echo /usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin", False),
        ('echo "$PATH"', False),  # no secure_path
        ("exit 1", False),
        (None, False),
    ],
)
def test_a_sudo_that_would_not_find_the_command_is_noticed(
    programs: Path, sudo: str | None, lacks: bool
) -> None:
    if sudo:
        program(programs / "sudo", sudo)
    assert commands._sudo_lacks(Path("/usr/local/bin")) is lacks


def test_apt_is_told_to_keep_the_systems_python(programs: Path) -> None:
    program(programs / "apt-mark", f'echo "$@" >>{programs}/marked')
    commands._keep_python(Path("/opt/python/bin/python3.12"))
    commands._keep_python(Path("/usr/bin/python3.13"))
    assert (programs / "marked").read_text() == "manual python3.13\n"


@pytest.mark.parametrize("first", [True, False])
def test_a_first_installation_brings_nft_and_an_init_and_a_later_one_names_them(
    programs: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], first: bool
) -> None:
    done: list[str] = []
    monkeypatch.setattr(needs.Need, "found", lambda _: None)
    monkeypatch.setattr(needs, "replaceable", lambda _: [])
    monkeypatch.setattr(needs, "manager", lambda: "dnf")
    monkeypatch.setattr(release, "in_use", lambda: None if first else programs)
    monkeypatch.setattr(commands, "_run_package_manager", done.append)
    commands._bring_tools(yes=True)
    named = [line.rpartition(": ")[2] for line in capsys.readouterr().err.splitlines()]
    wanted = ["dnf install nftables", "dnf install tini-static"]
    assert (done, named) == ((wanted, []) if first else ([], wanted))


@pytest.mark.skipif(not shutil.which("dpkg-deb"), reason="not a Debian system")
@pytest.mark.parametrize("old_python_goes", [False, True])
def test_a_full_upgrade_to_another_python_does_not_remove_the_package(
    tmp_path: Path, old_python_goes: bool
) -> None:
    """apt itself decides, over a made-up system."""
    old, new = (f"3.{sys.version_info.minor + step}" for step in (0, 1))
    control = deb._control("all")
    (depends,) = (line for line in control.splitlines() if line.startswith("Depends"))
    others = [each.split()[0] for each in depends.split(", ")[1:]]

    def package(name: str, version: str, more: str = "") -> str:
        return f"Package: {name}\nVersion: {version}\nArchitecture: all\n{more}"

    installed = [
        control,
        package("python3", f"{old}.2", f"Depends: python{old}\n"),
        *(package(name, "1") for name in (f"python{old}", *others)),
    ]
    breaks = f"Breaks: python{old}\n" if old_python_goes else ""
    offered = [
        package("python3", f"{new}.0", f"Depends: python{new}\n{breaks}"),
        package(f"python{new}", "1"),
    ]
    (tmp_path / "status").write_text("".join(f"Status: install ok installed\n{each}\n" for each in installed))
    (tmp_path / "Packages").write_text("".join(f"{each}Filename: x.deb\nSize: 1\n\n" for each in offered))
    (tmp_path / "extended_states").write_text(f"Package: python{old}\nAuto-Installed: 1\n")
    (tmp_path / "apt.conf").write_text(
        f'Dir "{tmp_path}"; Dir::State "{tmp_path}"; Dir::State::status "{tmp_path}/status";\n'
    )
    command = [
        "apt-get",
        "--simulate",
        "--with-source",
        str(tmp_path / "Packages"),
        "--autoremove",
        "full-upgrade",
    ]
    environment = {"APT_CONFIG": str(tmp_path / "apt.conf"), "PATH": "/usr/bin:/bin"}
    said = subprocess.check_output(command, env=environment, text=True)
    steps = {tuple(line.split()[:2]) for line in said.splitlines() if line.startswith(("Inst", "Remv"))}
    assert ("Inst", "python3") in steps
    assert {name for step, name in steps if step == "Remv"} == (
        {f"python{old}"} if old_python_goes else set()
    )


def test_the_package_can_be_removed_without_its_python_and_not_be_installed(tmp_path: Path) -> None:
    def run(name: str, verb: str) -> "subprocess.CompletedProcess[str]":
        script = deb.scripts()[name]
        for folder in ("/usr/", "/opt/", "/run/"):
            script = script.replace(folder, f"{tmp_path}{folder}")
        return subprocess.run(["sh", "-c", script, "sh", verb], capture_output=True, text=True, check=False)

    for folder in ("run/systemd/system", "opt/shoal"):
        (tmp_path / folder).mkdir(parents=True)
    assert (run("preinst", "install").returncode, run("prerm", "remove").returncode) == (1, 0)
    assert "Python is gone" in run("prerm", "remove").stderr
    program(tmp_path / f"usr/bin/python3.{sys.version_info.minor}", "")
    program(tmp_path / "opt/shoal/current/bin/python", "")
    program(tmp_path / "opt/shoal/current/bin/shoal", "exit 7")  # a repaired node that is in a cluster
    assert (run("preinst", "install").returncode, run("prerm", "remove").returncode) == (0, 7)
