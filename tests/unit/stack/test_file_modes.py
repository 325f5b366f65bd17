"""The modes and owners that a project's files have in its containers."""

import os
from pathlib import Path

import pytest

from tests.unit.stack.project_folder import Folder, files

SECRET = "secrets: {key: {file: key}}\n"


@pytest.fixture
def folder(tmp_path: Path) -> Folder:
    made = Folder(tmp_path)
    made.safe = True
    return made


def owned_by(monkeypatch: pytest.MonkeyPatch, file: Path, owner: int, deployer: int) -> None:
    """Only root could really give the file away."""
    real = Path.stat

    def stat(path: Path, *, follow_symlinks: bool = True) -> os.stat_result:
        status = real(path, follow_symlinks=follow_symlinks)
        return os.stat_result((*status[:4], owner, owner, *status[6:])) if path == file else status

    monkeypatch.setattr(Path, "stat", stat)
    for name in ("getuid", "getgid"):
        monkeypatch.setattr(os, name, lambda: deployer)


@pytest.mark.parametrize(("here", "there"), [(0o600, 0o600), (0o640, 0o640), (0o775, 0o755), (0o664, 0o644)])
@pytest.mark.parametrize("part", ["secrets", "configs"])
def test_a_file_keeps_its_mode(folder: Folder, part: str, here: int, there: int) -> None:
    folder.write("key", b"a", here)
    task = folder.task(
        f"{part}: [key, {{source: key, target: b, mode: 0440}}]", f"{part}: {{key: {{file: key}}}}"
    )
    assert files(task, part.title()) == {"key": there, "b": 0o440}


@pytest.mark.parametrize(("mode", "noted"), [(0o600, True), (0o755, True), (0o644, False)])
def test_an_earlier_stack_stays_as_it_is_and_is_told(folder: Folder, mode: int, noted: bool) -> None:
    folder.safe = False
    folder.write("key", b"a", mode)
    web = "restart: always, secrets: [key]"
    (secret,) = folder.task(web, SECRET)["ContainerSpec"]["Secrets"]
    assert secret["File"] == {"Name": "key", "UID": "0", "GID": "0", "Mode": 0o444}
    told = f"has the mode {mode:04o}, but 0444 in the container"
    assert [told in note for note in folder.load(web, SECRET).notes] == [True] * noted


@pytest.mark.parametrize("how", ["secrets: [key]", "volumes: ['./key:/key:ro']"])
@pytest.mark.parametrize(
    ("owner", "deployer", "user", "uid", "readers"),
    [
        (1000, 1000, "''", "1000", "root and user 1000"),
        (501, 501, "node", "1000", "root and user 1000"),
        (999, 0, "''", "999", "root and user 999"),
        (0, 0, "''", "0", "root"),
        (0, 0, "'1000:1000'", "1000", ""),
        (501, 501, "root", "0", ""),
    ],
)
def test_a_private_file_belongs_to_the_program_or_the_plan_says_to_whom(
    folder: Folder,
    monkeypatch: pytest.MonkeyPatch,
    how: str,
    owner: int,
    deployer: int,
    user: str,
    uid: str,
    readers: str,
) -> None:
    folder.write("key", b"a", 0o600)
    owned_by(monkeypatch, folder.path / "key", owner, deployer)
    web = f"user: {user}, {how}"
    (secret,) = folder.task(web, SECRET)["ContainerSpec"]["Secrets"]
    assert secret["File"]["UID"] == uid
    notes = [note for note in folder.load(web, SECRET).notes if "is not world-readable here" in note]
    assert [f"only by {readers} in the container" in note for note in notes] == [True] * bool(readers)


def test_the_owner_that_the_service_names_counts(folder: Folder) -> None:
    folder.write("key", b"a", 0o600)
    task = folder.task("user: '5', secrets: [{source: key, uid: '7', gid: '8'}]", SECRET)
    assert task["ContainerSpec"]["Secrets"][0]["File"] == {
        "Name": "key",
        "UID": "7",
        "GID": "8",
        "Mode": 0o600,
    }
