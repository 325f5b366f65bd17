"""In a safe stack, what a project binds writable can be written."""

from pathlib import Path

import pytest

from cluster.extensions.storage.writable_configs import PRIVATE, SEED
from tests.unit.stack.project_folder import Folder, files


@pytest.fixture
def folder(tmp_path: Path) -> Folder:
    made = Folder(tmp_path)
    made.safe = True
    made.write("config/a, 100%.ini", b"a")
    made.write("config/bin/run", b"b", 0o755)
    made.write("one.conf", b"c")
    return made


def test_a_folder_s_files_are_seeded_and_a_single_file_is_private(folder: Folder) -> None:
    folder.write("config/key", b"k", 0o600)
    web = "volumes: ['./config:/c', './one.conf:/c/one', './one.conf:/c/ro:ro']"
    spec = folder.specs(web)["web"]
    assert SEED.get(spec["Labels"]) == ("/c/a, 100%.ini", "/c/bin/run")
    assert PRIVATE.get(spec["Labels"]) == ("/c/one",)
    modes = {"/c/a, 100%.ini": 0o644, "/c/bin/run": 0o755, "/c/one": 0o644, "/c/ro": 0o444}
    assert files(spec["TaskTemplate"]) == modes
    assert files(spec["TaskTemplate"], "Secrets") == {"/c/key": 0o400}
    notes = "\n".join(folder.load(web).notes)
    assert notes.count("Add `:ro` if the file is only read") == 1
    assert "changes are lost when the task ends" in notes
    assert "writes fail on key in" in notes


def test_an_earlier_stack_and_read_only_mounts_stay_as_they_are(folder: Folder) -> None:
    specs = [folder.specs("volumes: ['./config:/c:ro', './one.conf:/one:ro']")["web"]]
    folder.safe = False
    specs.append(folder.specs("volumes: ['./config:/c', './one.conf:/one']")["web"])
    for spec in specs:
        assert not spec["Labels"].keys() & {SEED.label, PRIVATE.label}
        assert set(files(spec["TaskTemplate"]).values()) == {0o444, 0o555}


@pytest.mark.parametrize("secret", [False, True])
def test_a_reader_of_a_written_folder_can_t_write_unless_it_needs_mount_points(
    folder: Folder, secret: bool
) -> None:
    if secret:
        folder.write("config/key", b"k", 0o600)
    project = "volumes: ['./config:/c:ro']", "  writer: {image: a, volumes: ['./config:/c']}"
    spec = folder.specs(*project)["web"]
    assert SEED.label in spec["Labels"]
    assert spec["TaskTemplate"]["ContainerSpec"]["Mounts"][0].get("ReadOnly", False) is not secret
    assert bool(folder.load(*project).warnings) is secret


def test_paths_that_the_file_lists_are_kept(folder: Folder) -> None:
    web = "volumes: ['./one.conf:/one'], configs: [own], x-shoal: {configs: {private: [/own]}}"
    spec = folder.specs(web, "configs: {own: {content: x}}")["web"]
    assert PRIVATE.get(spec["Labels"]) == ("/own", "/one")
