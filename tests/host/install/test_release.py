"""The copy of an installation that the service runs from: made for real."""

import subprocess
import sys
from pathlib import Path

import pytest

from cluster.errors import InvalidArgument
from shoal.tools.install import release

pytestmark = pytest.mark.host


@pytest.fixture(scope="module")
def copy(tmp_path_factory: pytest.TempPathFactory) -> Path:
    try:
        release.check_interpreter(Path(sys._base_executable).resolve())  # type: ignore[attr-defined]
    except InvalidArgument as error:
        pytest.skip(f"this Python can't be installed: {error}")  # a developer's own
    return release.make(tmp_path_factory.mktemp("opt"))


def test_the_copy_runs_by_itself_and_copies_itself_as_the_same(copy: Path, tmp_path: Path) -> None:
    program = "import shoal, sys; from shoal.tools.install import release; from pathlib import Path; "
    program += "print(shoal.__file__); print(release.make(Path(sys.argv[1])).name)"
    command = [copy / "bin/python", "-I", "-c", program, tmp_path]
    place, name = subprocess.run(command, capture_output=True, text=True, check=True).stdout.splitlines()
    assert Path(place).is_relative_to(copy)
    assert name == copy.name
    done = subprocess.run([copy / "bin/shoald", "--version"], capture_output=True, text=True, check=True)
    assert "version" in done.stdout


def test_the_copy_has_what_shoal_needs_and_no_tools_of_its_developers(copy: Path) -> None:
    (packages,) = copy.glob("lib/python3.*/site-packages")
    there = {path.name for path in packages.iterdir()}
    assert {"aiohttp", "pysyncobj", "cryptography", "worker", "manager"} <= there
    assert not there & {"pytest", "mypy", "ansible", "pip"}


def test_the_copy_keeps_to_its_version_of_python(copy: Path) -> None:
    assert (copy / "bin/python").readlink().name == f"python3.{sys.version_info.minor}"


def test_an_interrupted_copy_is_made_anew(copy: Path) -> None:
    (copy / "bin/shoald").unlink()
    (copy / "half").touch()
    assert release.make(copy.parent) == copy
    assert (copy / "bin/shoald").exists()
    assert not (copy / "half").exists()
