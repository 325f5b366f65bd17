"""The copy of an installation that the service runs from."""

from pathlib import Path

import pytest

from cluster.errors import InvalidArgument
from shoal.tools.install import release


def test_the_release_in_use_and_the_one_before_stay(tmp_path: Path) -> None:
    releases = [tmp_path / f"{name}-python3.11" for name in "abc"]
    for each in releases:
        each.mkdir()
        release.take_into_use(each)
    assert release.in_use(tmp_path) == releases[-1]
    release.remove_old(tmp_path)
    assert sorted(tmp_path.glob("*-python3.11")) == releases[1:]


def test_an_interpreter_that_others_can_change_is_refused(tmp_path: Path) -> None:
    python = tmp_path / "python3"
    python.touch()
    tmp_path.chmod(0o777)
    with pytest.raises(InvalidArgument, match="must be root's alone to change"):
        release.check_interpreter(python)
    if Path("/usr/bin/python3").exists():
        release.check_interpreter(Path("/usr/bin/python3").resolve())


def test_only_what_runs_shoal_is_looked_for() -> None:
    needed = {found.name.lower() for found in release._needed("shoal", set())}
    assert "shoal" in needed
    assert "aiohttp" in needed
    assert "pytest" not in needed
