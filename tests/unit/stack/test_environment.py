"""`.env` beside a Compose file."""

from pathlib import Path

import pytest

from cluster.errors import InvalidArgument
from shoal.compose.compose_file import read_files


@pytest.fixture
def file(tmp_path: Path) -> str:
    path = tmp_path / "compose.yml"
    path.write_text("services: {}\n")
    return str(path)


def test_it_gives_what_the_environment_does_not(file: str, tmp_path: Path) -> None:
    (tmp_path / ".env").write_text("A=file\nB=file\nC\n")
    found = read_files([file], {"A": "own", "D": ""}).variables
    assert dict(found) == {"A": "own", "B": "file", "D": ""}
    assert "C" not in found
    assert len(found) == 3


def test_one_with_a_mistake_stops_only_who_needs_it(file: str, tmp_path: Path) -> None:
    (tmp_path / ".env").write_text("A=1\n- not a variable\n")
    found = read_files([file], {"A": "own"}).variables
    assert found["A"] == "own"
    with pytest.raises(InvalidArgument, match=r"\.env:2: .* sets no variable"):
        found.get("B")
