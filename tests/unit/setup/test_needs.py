"""The list of what Shoal needs of the system: whole, the same for Python and for sh, and true of the code."""

import re
import subprocess
from importlib import resources
from pathlib import Path

import pytest
import yaml

import shoal
from shoal.needs import MANAGERS, Kind, Level, Need, install_command, missing, needs, parse

ROOT = Path(shoal.__file__).parent.parent
LIST = resources.files("shoal").joinpath("needs.txt")
LINE = "program crun|runc required crun crun - crun apk-crun starting containers, fast\n"


def test_a_line_is_read_whole() -> None:
    (need,) = parse(f"# a comment\n\n{LINE}")
    assert need == Need(
        Kind.PROGRAM,
        ("crun", "runc"),
        Level.REQUIRED,
        {"apt": ("crun",), "dnf": ("crun",), "zypper": (), "pacman": ("crun",), "apk": ("apk-crun",)},
        "starting containers, fast",
    )


@pytest.mark.parametrize("line", ["program crun required crun", LINE.replace("required", "requird")])
def test_a_broken_line_is_refused(line: str) -> None:
    with pytest.raises(ValueError):
        parse(line)


def test_sh_reads_the_same_list() -> None:
    script = """while read -r kind name level apt dnf zypper pacman apk use; do
        case $kind in ''|'#'*) continue;; esac
        echo "$kind;$name;$level;$apt;$dnf;$zypper;$pacman;$apk;$use"
    done"""
    text = LIST.read_text(encoding="utf-8")
    seen = subprocess.run(["sh", "-c", script], input=text, capture_output=True, text=True, check=True).stdout
    ours = [
        ";".join(
            [need.kind, "|".join(need.names), need.level]
            + ["|".join(need.packages[manager]) or "-" for manager in MANAGERS]
            + [need.use]
        )
        for need in needs()
    ]
    assert seen.splitlines() == ours


def test_every_library_that_the_code_opens_is_listed() -> None:
    listed = {name for need in needs() if need.kind is Kind.LIBRARY for name in need.names}
    opened = set()
    for part in ("cluster", "netplane", "worker", "manager", "shoal"):
        for source in (ROOT / part).rglob("*.py"):
            opened |= set(re.findall(r'CDLL\("([^"]+)"', source.read_text()))
    assert opened == listed


def test_what_is_missing_and_the_command_that_brings_it(monkeypatch: pytest.MonkeyPatch) -> None:
    gone = parse("program no-such-program|nor-this required one two three four five x\n" + LINE)
    monkeypatch.setattr("shoal.needs.needs", lambda: gone)
    monkeypatch.setattr(
        "shoal.needs.shutil.which", lambda name, path: "/bin/runc" if name == "runc" else None
    )
    assert missing(Level.REQUIRED) == [gone[0]]
    assert missing(Level.OPTIONAL) == []
    assert gone[1].found() == "/bin/runc"
    assert install_command(gone, "dnf") == "dnf install two crun"
    assert install_command(gone[1:], "zypper") is None
    assert install_command(gone, None) is None


def test_the_page_of_dependencies_names_the_same() -> None:
    """And says of each as the list does when it is needed."""
    page = (
        (ROOT / "docs/reference/dependencies.md")
        .read_text()
        .partition("## Programs and libraries of the system")[2]
    )
    words = {"always": Level.REQUIRED, "optional": Level.OPTIONAL}
    told = {}
    for names, when in re.findall(
        r"^\| ([^|]+) \| (always|by playgrounds[^|]*|optional) \|", page, re.MULTILINE
    ):
        for name in re.split(r", | or ", names):
            told[name] = words.get(when, Level.PLAYGROUND)
    listed = {
        (
            need.packages["apt"][0] if need.kind is Kind.FILE else re.sub(r"\.so.*", "", need.names[0])
        ): need.level
        for need in needs()
        if need.kind is not Kind.PYTHON
    }
    listed["tini"] = listed.pop("docker-init")
    del told["catatonit"]  # serves as well
    assert told == listed


def test_ansible_installs_all_that_is_required() -> None:
    defaults = yaml.safe_load((ROOT / "ansible/roles/shoal/defaults/main.yml").read_text())
    required = {need.packages["apt"][0] for need in needs() if need.level is Level.REQUIRED}
    assert required <= set(defaults["shoal_packages"])


def test_each_way_to_install_brings_what_replicated_volumes_backups_and_the_ingress_use() -> None:
    (names,) = re.findall(r"^RECOMMENDED := (.*)", (ROOT / "Makefile").read_text(), re.MULTILINE)
    recommended = [need for need in needs() if need.names[0] in names.split()]
    assert {need.level for need in recommended} == {Level.OPTIONAL}
    packages = {need.packages["apt"][0] for need in recommended}
    assert packages == {"rsync", "btrfs-progs", "haproxy", "restic"}
    assert (
        f"\nRecommends: {', '.join(sorted(packages))}, docker-cli | docker-ce-cli\n"
        in (ROOT / "setup/deb.py").read_text()
    )
    defaults = yaml.safe_load((ROOT / "ansible/roles/shoal/defaults/main.yml").read_text())
    assert packages <= set(defaults["shoal_packages"])


def test_the_tutorial_takes_the_demos_python_environment() -> None:
    (target,) = re.findall(r"^\d\. `make (\w+)`", (ROOT / "docs/tutorial.md").read_text(), re.MULTILINE)
    for name in ("demo", target):
        (recipe,) = re.findall(rf"^{name}:\n((?:\t.*\n)+)", (ROOT / "Makefile").read_text(), re.MULTILINE)
        assert re.findall(r"setup/python.*", recipe) == ["setup/python"]
