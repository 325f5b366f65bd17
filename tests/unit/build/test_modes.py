"""`--chmod`, held against chmod(1) itself."""

import subprocess
from pathlib import Path

import pytest

from cluster.errors import InvalidArgument
from worker.build.syntax.modes import parse

SPECS = ("755", "0", "4711", "+x", "a-w", "u=rwX,go=rX", "g=u", "o=", "u+s,+t", "go-rwx", "ug+x-w", "g=o,o+w")


@pytest.mark.parametrize("spec", SPECS)
def test_it_does_what_chmod_does(spec: str, tmp_path: Path) -> None:
    file, folder = tmp_path / "file", tmp_path / "folder"
    file.touch()
    folder.mkdir()
    for path in (file, folder):
        for before in (0o640, 0o751, 0o000):
            path.chmod(before)
            # What is left out means all, but for the bits of umask.
            subprocess.run(["/bin/sh", "-c", 'umask 0; chmod "$0" "$1"', spec, path], check=True)
            assert parse(spec)(before, path is folder) == path.stat().st_mode & 0o7777, oct(before)


@pytest.mark.parametrize("spec", ["888", "10000", "z+x", "u", "u=rwq", "+x,", "x"])
def test_what_is_none_is_refused(spec: str) -> None:
    with pytest.raises(InvalidArgument, match="invalid chmod parameter"):
        parse(spec)
