"""What earlier versions left in a data root gets today's form, however often the migration is interrupted."""

import hashlib
import os
import random
from pathlib import Path

import pytest

from cluster.volumes.marks import Verdict
from cluster.volumes.replicated import Verdict as Knowledge
from tests.fakes.clock import ManualClock
from worker.migrations import chain, changes
from worker.model.container import ContainerConfig, MountKind, MountPoint, encode_config
from worker.replicated_volumes.contents import Contents
from worker.replicated_volumes.state import State, replaceable
from worker.runtime.mounts import mountinfo
from worker.volumes import claimed
from worker.volumes.places import place_of
from worker.volumes.store import VolumeStore


def migrate(root: Path) -> None:
    chain.migrate(root, root / "no exec root")


def files(root: Path) -> dict[Path, bytes | None]:
    return {path: path.read_bytes() if path.is_file() else None for path in root.rglob("*")}


def replicated(root: Path, name: str, record: State | None, owned: int, *, later: bool = True) -> Path:
    """Make a folder that 0.1.0 has owned, a second after the record was written or before that."""
    (data := root / "volumes" / name / "_data").mkdir(parents=True)
    (data / "file").write_text("rows")
    if record is not None:
        Contents(data).note(record)
        os.utime(data.with_name("state.json"), (1000, 1000))
    (file := data.with_name("generation")).write_text(str(owned))
    os.utime(file, (1001, 1001) if later else (999, 999))
    return data


def note_mount_point(root: Path, source: str) -> Path:
    (notes := root / "volumes" / ".mount-points").mkdir(parents=True, exist_ok=True)
    (note := notes / hashlib.sha256(source.encode()).hexdigest()).touch()
    return note


def bind(root: Path, folder: Path) -> None:
    mounts = (MountPoint(MountKind.BIND, "/data", folder),)
    (home := root / "containers" / ("a" * 64)).mkdir(parents=True)
    (home / "container.json").write_bytes(encode_config(ContainerConfig(home.name, (), (), mounts=mounts)))


def store_in(root: Path) -> VolumeStore:
    return VolumeStore(root / "volumes", ManualClock(), random.Random(1))


def verdict(root: Path, source: str) -> Verdict:
    store = store_in(root)
    return claimed.check(store, place_of(store, source))


@pytest.mark.parametrize(
    "record",
    [None, State("blank"), State("copy", 4, 7), State("present", 3), State("present", 5, handed_over=True)],
)
def test_what_the_first_version_has_owned_since_the_record_is_kept(tmp_path: Path, record) -> None:
    data = replicated(tmp_path, "data", record, 5)
    migrate(tmp_path)
    data.with_name("generation").unlink()
    state = Contents(data).state
    assert state == State(generation=5)
    assert not state.outdated(5)
    assert not replaceable(state, Knowledge(generation=6, lineage=7, overtaken=True))


@pytest.mark.parametrize(
    ("record", "later"),
    [
        (State("copy", 4, 7), False),
        (State("present", 3, handed_over=True), False),
        (State("present", 3), True),
    ],
)
def test_a_record_counts_if_nothing_else_was_owned_since(tmp_path: Path, record: State, later: bool) -> None:
    data = replicated(tmp_path, "data", record, 3, later=later)
    migrate(tmp_path)
    assert Contents(data).state == record


def test_a_damaged_record_is_left_to_its_volume(tmp_path: Path) -> None:
    (state := replicated(tmp_path, "data", None, 3).with_name("state.json")).write_text("{")
    migrate(tmp_path)
    assert state.read_text() == "{"


@pytest.mark.parametrize("known_by", ["volume", "container", "fstab"])
def test_an_empty_mount_point_is_not_taken_for_the_data(tmp_path: Path, monkeypatch, known_by: str) -> None:
    (root := tmp_path / "root").mkdir()
    (folder := tmp_path / "disk").mkdir()
    source = str(folder)
    if known_by == "volume":
        source, folder = "data", store_in(root).create("data").path
    elif known_by == "container":
        bind(root, folder)
    else:
        monkeypatch.setattr(mountinfo, "FSTAB", tmp_path / "fstab")
        mountinfo.FSTAB.write_text(f"/dev/sdb {folder} ext4 nofail\n")
    note = note_mount_point(root, source)
    migrate(root)
    assert not note.parent.exists()
    assert verdict(root, source) is Verdict.UNMOUNTED
    (folder / "copied").touch()
    assert verdict(root, source) is Verdict.USABLE


def test_the_note_of_an_unknown_path_waits_for_a_later_start(tmp_path: Path) -> None:
    (folder := tmp_path / "disk").mkdir()
    note_mount_point(root := tmp_path / "root", str(folder))
    migrate(root)
    bind(root, folder)
    migrate(root)
    assert verdict(root, str(folder)) is Verdict.UNMOUNTED


class Killed(BaseException):
    pass


def old_root(root: Path) -> Path:
    replicated(root, "first", None, 5)
    replicated(root, "second", State("copy", 4, 7), 5)
    (root / "volumes" / "plain" / "_data").mkdir(parents=True)
    bind(root, Path("/srv/disk"))
    for source in ("plain", "/srv/disk"):
        note_mount_point(root, source)
    return root


def kill_after(count: int, patch: pytest.MonkeyPatch) -> None:
    left = iter(range(count))
    for kind in (changes.Write, changes.Remove):

        def apply(self, real=kind.apply) -> None:
            if next(left, None) is None:
                raise Killed
            real(self)

        patch.setattr(kind, "apply", apply)


@pytest.mark.parametrize("done", range(8))
def test_a_killed_migration_goes_on_and_a_second_changes_nothing(tmp_path: Path, done: int) -> None:
    migrate(root := old_root(tmp_path / "root"))
    whole = files(root)
    root.rename(tmp_path / "whole")
    old_root(root)
    with pytest.MonkeyPatch.context() as patch:
        kill_after(done, patch)
        with pytest.raises(Killed):
            migrate(root)
    migrate(root)
    assert files(root) == whole
    with pytest.MonkeyPatch.context() as patch:
        kill_after(0, patch)
        migrate(root)
