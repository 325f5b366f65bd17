"""crun starts from a copy that nobody can change; every other program from its own file."""

import fcntl
import os
import shutil
import subprocess
from pathlib import Path

import pytest

from worker.runtime.sealed import runnable
from worker.runtime.security import selinux


@pytest.fixture(autouse=True)
def plain_kernel(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(selinux, "supported", lambda: False)


def program(place: Path, source: str) -> str:
    """A program of this machine under the name of crun."""
    place.mkdir(exist_ok=True)
    found = shutil.which(source)
    assert found is not None
    shutil.copy(found, place / "new")
    (place / "new").rename(place / "crun")  # as package managers replace one
    return str(place / "crun")


def test_a_copy_that_cannot_be_changed_runs(tmp_path: Path) -> None:
    copy = runnable(program(tmp_path, "echo"))
    assert subprocess.check_output([copy, "well"], text=True) == "well\n"
    with open(copy, "rb") as file:
        assert fcntl.fcntl(file, fcntl.F_GET_SEALS) == 0b1111
    with pytest.raises(PermissionError):
        os.truncate(copy, 0)


def test_one_that_was_upgraded_runs_next(tmp_path: Path) -> None:
    old = runnable(program(tmp_path, "true"))
    new = runnable(program(tmp_path, "false"))
    assert [subprocess.run([each], check=False).returncode for each in (old, new)] == [0, 1]


def test_others_run_as_they_are_named(tmp_path: Path) -> None:
    script = tmp_path / "crun"
    script.write_text("#!/bin/sh\n")
    for named in ("/usr/bin/env", str(script), str(tmp_path / "missing" / "crun")):
        assert runnable(named) == named


def test_selinux_needs_the_file_itself(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    named = program(tmp_path, "true")
    monkeypatch.setattr(selinux, "supported", lambda: True)
    assert runnable(named) == named
