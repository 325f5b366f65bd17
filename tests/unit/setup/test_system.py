"""`setup/system` on a system where a test decides what is there and how its package manager behaves."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

import shoal

ROOT = Path(shoal.__file__).parent.parent
TOOLS = "basename cat cut date dirname env find grep head ln mktemp rm sed sh sleep stty tail touch tr"
LIST = """\
# a comment
program a-tool|b-tool required  a-tools  a-tools  a-tools  a-tools  a-tools  work
program c-tool        required  c-old|c-new c-old c-old c-old c-old  work
file    FOLDER/a-file required  a-data   a-data   a-data   a-data   a-data   work
program d-tool        optional  d-tools  d-tools  d-tools  d-tools  d-tools  more
program haproxy       optional  haproxy  haproxy  haproxy  haproxy  haproxy  more
"""
INSTALL = """#!/bin/sh
echo "$(basename "$0") $*" >>FOLDER/calls
for word; do
  case $word in
    a-tools) ln -sf /bin/true FOLDER/bin/b-tool ;;
    c-new) ln -sf /bin/true FOLDER/bin/c-tool ;;
    d-tools) ln -sf /bin/true FOLDER/bin/d-tool ;;
    haproxy) ln -sf /bin/true FOLDER/bin/haproxy; touch FOLDER/enabled ;;
    a-data) touch FOLDER/a-file ;;
  esac
done
"""


class System:
    """A folder with the scripts and their list, and a PATH of its own."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        shutil.copytree(ROOT / "setup", folder / "setup")
        # The scripts add the machine's sbin folders to the PATH, and a real haproxy may be there.
        with (folder / "setup/steps.sh").open("a") as steps:
            steps.write(f"PATH={folder / 'bin'}\n")
        (folder / "shoal").mkdir()
        (folder / "shoal/needs.txt").write_text(LIST.replace("FOLDER", str(folder)))
        (folder / "bin").mkdir()
        for name in TOOLS.split():
            (folder / "bin" / name).symlink_to(shutil.which(name) or name)
        self.give("id", "echo 0")
        self.give("dpkg", "")

    def give(self, name: str, script: str) -> None:
        """A program of that name."""
        path = self.folder / "bin" / name
        path.write_text(script if script.startswith("#!") else f"#!/bin/sh\n{script}\n")
        path.chmod(0o755)

    def give_manager(self, name: str, before: str = "") -> None:
        """A package manager that installs what the list names, after `before`."""
        script = INSTALL.replace("FOLDER", str(self.folder))
        self.give(name, script.replace("for word", f"{before}\nfor word"))

    def set_up(self, wanted: str = "required") -> "subprocess.CompletedProcess[str]":
        """Run the script for a level or a name."""
        environment = {"PATH": str(self.folder / "bin"), "TMPDIR": str(self.folder)}
        command = [str(self.folder / "setup/system"), wanted]
        return subprocess.run(command, env=environment, capture_output=True, text=True, check=False)

    @property
    def calls(self) -> list[str]:
        """What the package manager was asked to install."""
        path = self.folder / "calls"
        lines = path.read_text().splitlines() if path.exists() else []
        return [line for line in lines if " update" not in line]


@pytest.fixture
def system(tmp_path: Path) -> System:
    return System(tmp_path)


def test_only_what_is_missing_is_installed_and_then_nothing(system: System) -> None:
    system.give("a-tool", "")
    system.give_manager("apt-get")
    done = system.set_up()
    assert done.returncode == 0, done.stderr
    assert done.stdout.splitlines()[0] == "Shoal needs some packages of the system: c-old a-data"
    assert [line.split("=2 ")[-1] for line in system.calls] == ["c-old a-data", "c-new"]
    assert list(system.folder.glob("shoal-setup.*")) == []
    again = system.set_up()
    assert (again.returncode, again.stdout, len(system.calls)) == (0, "", 2)


def test_a_package_that_this_release_lacks_gives_way_to_the_next(system: System) -> None:
    system.give("apt-cache", '[ "$2" = c-old ] || echo "Package: $2"')
    system.give_manager(
        "apt-get", 'case "$*" in *c-old*) echo "E: Unable to locate package"; exit 100;; esac'
    )
    done = system.set_up()
    assert done.returncode == 0, done.stderr
    assert [line.split("=2 ")[-1] for line in system.calls] == ["a-tools c-new a-data"]


@pytest.mark.parametrize(
    ("manager", "command"),
    [
        ("dnf", "dnf install -y a-tools c-old a-data"),
        ("zypper", "zypper --non-interactive install a-tools c-old a-data"),
        ("pacman", "pacman -S --needed --noconfirm a-tools c-old a-data"),
        ("apk", "apk add a-tools c-old a-data"),
    ],
)
def test_other_package_managers(system: System, manager: str, command: str) -> None:
    system.give("c-tool", "exit 1")
    system.give_manager(manager)
    assert system.set_up().returncode == 0
    assert system.calls == [command.replace(" c-old", "")]


@pytest.mark.parametrize(
    ("said", "cause", "cure"),
    [
        ("E: You don't have enough free space in /var/cache/apt/archives/.", "the disk is full", "df -h"),
        ("Temporary failure resolving 'mirror.example.org'", "can't be reached", "network"),
        ("E: Could not get lock /var/lib/dpkg/lock-frontend.", "another program is installing", "Wait"),
        ("E: Release file for x is not valid yet", "not accepted", "clock"),
        ("E: something new", "for the reason above", "something new"),
    ],
)
def test_a_failure_shows_its_cause_and_the_cure(system: System, said: str, cause: str, cure: str) -> None:
    system.give_manager("apt-get", f'case "$*" in *install*) echo "{said}"; exit 100;; esac')
    done = system.set_up()
    assert done.returncode == 1
    assert cause in done.stderr
    assert cure in done.stderr
    assert said in done.stderr


def test_without_root_the_packages_are_named_and_nothing_is_tried(system: System) -> None:
    system.give("id", "echo 1000")
    system.give_manager("apt-get")
    done = system.set_up()
    assert done.returncode == 1
    assert "a-tools" in done.stdout
    assert "sudo" in done.stderr
    assert system.calls == []


def test_an_optional_program_is_installed_by_its_name(system: System) -> None:
    system.give_manager("dnf")
    assert system.set_up("d-tool").returncode == 0
    assert system.calls == ["dnf install -y d-tools"]


@pytest.mark.parametrize("before", ["", "enabled", "bin/haproxy"])
def test_only_a_new_haproxy_loses_its_service(system: System, before: str) -> None:
    system.give_manager("apt-get")
    system.give(
        "systemctl", 'case $1 in is-*) test -e $TMPDIR/enabled ;; *) echo "$*" >>$TMPDIR/calls ;; esac'
    )
    if before:
        (system.folder / before).touch(0o755)
    assert system.set_up("haproxy").returncode == 0
    assert ("disable --now haproxy.service" in system.calls) == (not before)


def test_what_no_package_brought_is_named(system: System) -> None:
    system.give("apt-get", "true")
    done = system.set_up()
    assert done.returncode == 1
    assert "still not here: a-tool c-tool" in done.stderr


def test_an_installation_that_was_interrupted_is_finished_first(system: System) -> None:
    system.give_manager("apt-get")
    system.give("dpkg", 'echo "dpkg $*" >>$TMPDIR/calls; [ "$1" != --audit ] || echo "is half-configured"')
    assert system.set_up().returncode == 0
    assert system.calls[:3] == [
        "dpkg --audit",
        "dpkg --configure -a",
        "apt-get install -y --fix-broken",
    ]


def test_every_script_is_clean_for_sh() -> None:
    for script in (each for each in (ROOT / "setup").iterdir() if each.suffix != ".py"):
        subprocess.run(["sh", "-n", script], check=True)
        assert os.access(script, os.X_OK) == (script.suffix != ".sh")
