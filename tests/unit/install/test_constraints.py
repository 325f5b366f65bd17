"""Every way to install gets the libraries that these tests run with."""

import importlib.metadata
import json
import os
import shutil
import subprocess
import sys
import zipfile
from collections.abc import Iterator
from itertools import product
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from packaging.specifiers import SpecifierSet

from setup import deb
from setup.constraints import PROCESSORS, PYTHONS
from shoal.tools.install import commands, libraries, release
from shoal.tools.provision import machine as new_machine
from shoal.tools.provision import wheel
from shoal.tools.upgrade import machine

PINS = "click==1.0\n"


def required(lines: list[str], system: dict[str, str], extras: set[str]) -> Iterator[Requirement]:
    """Yield the requirements that apply on a system, and theirs, as far as they are installed here."""
    for each in map(Requirement, lines):
        if not each.marker or any(each.marker.evaluate(system | {"extra": x}) for x in {"", *extras}):
            yield each
            for installed in importlib.metadata.distributions(name=each.name):
                yield from required(installed.requires or [], system, each.extras)


def test_exactly_what_any_supported_system_needs_is_pinned() -> None:
    pinned, needed = libraries.pinned(), set()
    for python, processor in product(PYTHONS, PROCESSORS):
        system = {"python_version": python, "python_full_version": f"{python}.2"}
        for each in required(libraries.requirements(), system | {"platform_machine": processor}, set()):
            needed.add(name := libraries.normalized(each.name))
            assert name in pinned, "renew the file with setup/constraints.py"
            assert pinned[name] in each.specifier
    assert needed == set(pinned)


def test_the_tests_run_with_the_pinned_versions_which_support_every_python() -> None:
    pinned = libraries.pinned()
    for name in {libraries.normalized(each.name) for each in required(libraries.requirements(), {}, set())}:
        about = importlib.metadata.metadata(name)
        assert about["Version"] == pinned[name], name
        assert all(f"{each}.2" in SpecifierSet(about.get("Requires-Python", "")) for each in PYTHONS), name
    assert release.untested() == []


@pytest.fixture
def index(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Make click 1.0 the only tested library, and return the folder that stands for the package index."""
    (tmp_path / "constraints.txt").write_text(PINS)
    monkeypatch.setattr(libraries, "CONSTRAINTS", tmp_path / "constraints.txt")
    monkeypatch.setattr(libraries, "requirements", lambda: ["click"])
    monkeypatch.setenv("PIP_NO_INDEX", "1")
    monkeypatch.setenv("PIP_FIND_LINKS", str(tmp_path))

    def copy_click(prefix: Path, fetched: Path | None = None) -> Path:
        return Path(shutil.copy(release.contents(fetched)[1]["click/__init__.py"], prefix))

    monkeypatch.setattr(release, "make", copy_click)
    return tmp_path


def test_install_fetches_the_tested_version_in_place_of_another(index: Path) -> None:
    for version in ("1.0", "2.0"):
        with zipfile.ZipFile(index / f"click-{version}-py3-none-any.whl", "w") as packed:
            about = f"click-{version}.dist-info"
            packed.writestr("click/__init__.py", version)
            packed.writestr(f"{about}/METADATA", f"Metadata-Version: 2.1\nName: click\nVersion: {version}\n")
            packed.writestr(f"{about}/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\n")
            packed.writestr(f"{about}/RECORD", "click/__init__.py,,\n")
    assert commands._copy(index, keep_libraries=False).read_text() == "1.0"


def test_untested_libraries_are_installed_with_a_warning_when_offline_or_on_request(
    index: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sys, "executable", "/bin/false")
    assert "import Command" in commands._copy(index, keep_libraries=False).read_text()
    told = capsys.readouterr().err
    assert "could not be fetched" in told
    assert "untested libraries: click" in told
    assert "import Command" in commands._copy(index, keep_libraries=True).read_text()
    assert "warning: the service gets untested libraries: click" in capsys.readouterr().err
    with pytest.raises(SystemExit, match=r"untested libraries: click \S+ \(tested: 1.0\)"):
        deb.build(index)


def given_to_pip(script: str, file: Path) -> str:
    """Run an installation's script with stand-ins for its programs; return the constraints that pip gets."""
    programs = file.parent / "bin"
    programs.mkdir()
    scripts = {
        "python": f'[ "$2" = venv ] || exec {sys.executable} "$@"\nmkdir "$3"; ln -s {programs} "$3/bin"',
        "pip": f'while [ "$1" != -c ]; do shift || exit; done; cp "$2" {file.parent}/given',
        **dict.fromkeys(("shoal", "sudo"), ""),
    }
    for name, text in scripts.items():
        (programs / name).write_text(f"#!/bin/sh\n{text}\n")
        (programs / name).chmod(0o755)
    for python in ("/opt/shoal/current/bin/python", "/usr/bin/python3"):
        script = script.replace(python, f"{programs}/python")
    command = ["sh", "-c", script.replace("/run/shoal", f"{file.parent}/shoal"), "sh", file.name]
    environment = {"PATH": f"{programs}:{os.defpath}", "PYTHONS": "", "RECOMMENDED": ""}
    subprocess.run(command, input=file.read_bytes(), env=environment, check=True)
    return (file.parent / "given").read_text()


def test_node_add_uses_the_constraints_of_the_client(tmp_path: Path) -> None:
    name = "shoal/constraints.txt"
    (file := tmp_path / wheel.NAME).write_bytes(wheel.pack({name: wheel.code()[name]}, []))
    assert given_to_pip(new_machine._script("install.sh"), file) == libraries.CONSTRAINTS.read_text()


@pytest.mark.parametrize("kind", ["wheel", "source"])
def test_upgrade_and_ansible_use_the_constraints_of_the_given_release(kind: str, tmp_path: Path) -> None:
    name = "shoal/constraints.txt"
    if kind == "wheel":
        (file := tmp_path / wheel.NAME).write_bytes(wheel.pack({name: PINS.encode()}, []))
    else:
        (tmp_path / "shoal-1/shoal").mkdir(parents=True)
        (tmp_path / "shoal-1" / name).write_text(PINS)
        file = Path(shutil.make_archive(str(tmp_path / "release"), "gztar", tmp_path, "shoal-1"))
    assert given_to_pip(machine.installation(file), file) == PINS
    pack = [sys.executable, libraries.HOME / "ansible/roles/shoal/files/pack.py", file, tmp_path]
    assert json.loads(subprocess.check_output(pack))["constraints"] == PINS
