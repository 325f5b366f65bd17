"""A node tells the data that a task has run with from a volume or folder that only has its name."""

import os
import random
import shutil
from contextlib import suppress
from pathlib import Path
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from cluster.objects import Node, NodeDescription, Task, TaskStatus
from cluster.objects.data_claim import DataMark, DataUse
from cluster.seams import SECOND
from cluster.spec import BindOptions, ContainerSpec, Mount, TaskSpec
from cluster.states import TaskState
from cluster.volumes.catalog import Claimed
from cluster.volumes.marks import Copy, Verdict, judge
from manager.data.rewinds import last_rewind
from tests.fakes.clock import ManualClock
from worker.runtime.mounts.mountinfo import mount_of
from worker.volumes import claimed, disk_names, mark_attributes, marks, refill
from worker.volumes.inventory import with_content
from worker.volumes.mark_reports import MarkReports, _within_bound
from worker.volumes.places import place_of
from worker.volumes.pruning import NO_ANSWER, is_retained
from worker.volumes.store import Volume, VolumeStore

MARK = DataMark(identity="shop", generation=10, used_at=10)
LATER = DataMark(identity="shop", generation=20, used_at=20)
OTHER = DataMark(identity="blog", generation=10, used_at=10)


@pytest.fixture
def store(tmp_path: Path) -> VolumeStore:
    made = VolumeStore(tmp_path / "volumes", ManualClock(), random.Random(1))
    made.create("data")
    made.note_use("data", 5)
    return made


@pytest.fixture(params=["volume", "bind", "device"])
def data(request, store: VolumeStore, tmp_path: Path) -> tuple[str, Path]:
    """Return a source on which a task has run, and its folder."""
    if not mark_attributes.attach(tmp_path, MARK):
        pytest.skip("the temporary folder keeps no extended attributes")
    (disk := tmp_path / "disk").mkdir()
    store.create("device", options={"type": "none", "o": "bind", "device": str(disk)})
    kinds = {
        "volume": ("data", store.get("data").path),
        "bind": (str(disk), disk),
        "device": ("device", disk),
    }
    start(store, kinds[request.param][0])
    return kinds[request.param]


def start(store: VolumeStore, source: str, mark: DataMark = MARK, at: int = 10) -> None:
    claimed.mark(store, place_of(store, source), Task(id="t", created_at=at, data_marks={source: mark}))


def verdict(store: VolumeStore, source: str, wanted: DataMark = MARK) -> Verdict:
    store.refresh(source)
    return claimed.check(store, place_of(store, source), wanted)


def test_only_a_plain_volume_with_the_older_copy_is_set_aside(store, data) -> None:
    source, folder = data
    (folder / "rows").touch()
    task = Task(id="t", data_marks={source: LATER}, outdated_data=(source,))
    assert claimed.outdated_volumes(store, task) == (["data"] if source == "data" else [])
    start(store, source, LATER)
    assert claimed.outdated_volumes(store, task) == []
    mark_attributes.attach(folder, MARK)  # the old disk is back
    assert claimed.outdated_volumes(store, task) == (["data"] if source == "data" else [])


@pytest.mark.parametrize(
    ("name", "creates", "waits"),
    [("empty", False, True), ("missing", True, True), ("missing", False, False), ("filled", True, False)],
)
async def test_no_empty_folder_replaces_a_share(store, tmp_path, name, creates, waits) -> None:
    (tmp_path / "empty").mkdir()
    (tmp_path / "filled/uploads").mkdir(parents=True)
    source = str(tmp_path / name)
    mount = Mount(
        type="bind", source=source, target="/d", bind_options=BindOptions(create_mountpoint=creates)
    )
    spec = TaskSpec(container_spec=ContainerSpec(mounts=[mount]))
    task = Task(id="t", slot=1, spec=spec, foreign_data=(source,))
    assert await claimed.unusable_data(store, task) == ({source: Verdict.NO_SHARE} if waits else {})
    assert await claimed.unusable_data(store, task, foreign=[source]) == {}


def test_marked_data_looks_empty_and_passes_up_to_its_generation(store, data) -> None:
    source, folder = data
    assert os.listdir(folder) == []
    assert verdict(store, source) is Verdict.USABLE
    assert verdict(store, source, LATER) is Verdict.OLDER
    start(store, source, LATER)
    start(store, source, MARK)
    assert mark_attributes.read(folder) == (LATER,)


@pytest.mark.parametrize("kind", ["was a disk", "is a disk", "other disk", "was a database", "is a database"])
def test_unmarked_files_at_a_bound_path_wait_until_they_are_chosen(
    store, tmp_path, monkeypatch, kind
) -> None:
    (folder := tmp_path / "bound").mkdir()
    source, dump = str(folder), folder / "dump.rdb"
    monkeypatch.setattr(marks, "is_mount_point", lambda path: path == folder and kind == "was a disk")
    start(store, source)
    if not mark_attributes.read(folder):
        pytest.skip("the temporary folder keeps no extended attributes")
    dump.write_text("REDIS" if kind == "was a database" else "")
    claimed.renew(store, [Task(id="t", data_marks={source: MARK})])
    shutil.rmtree(folder)
    folder.mkdir()
    dump.write_text("REDIS" if kind == "is a database" else "")
    monkeypatch.setattr(marks, "is_mount_point", lambda path: path == folder and kind == "is a disk")
    if kind == "other disk":
        monkeypatch.setattr(os, "statvfs", lambda _: Mock(f_fsid=-1))
    assert verdict(store, source) in (Verdict.UNMARKED, Verdict.OLDER)
    start(store, source, LATER)
    assert verdict(store, source, LATER) is Verdict.USABLE


def test_only_an_ordinary_bound_folder_may_be_made_anew(store, data) -> None:
    source, folder = data
    shutil.rmtree(folder)
    (folder / "lost+found").mkdir(parents=True)
    assert verdict(store, source) is Verdict.BLANK
    (folder / "rows").touch()
    assert verdict(store, source) is (Verdict.USABLE if source.startswith("/") else Verdict.UNMARKED)
    mark_attributes.attach(folder, OTHER)
    assert verdict(store, source) is Verdict.OTHER


def test_an_earlier_copy_with_its_attributes_is_older(store, data) -> None:
    source, folder = data
    start(store, source, at=15)
    mark_attributes.attach(folder, MARK)
    assert verdict(store, source) is Verdict.OLDER


@pytest.mark.parametrize("failing", [(os, "setxattr"), (marks, "write_durably")])
def test_a_write_that_fails_causes_no_wait(store, data, monkeypatch, failing) -> None:
    monkeypatch.setattr(*failing, Mock(side_effect=OSError("no space")))
    claimed.renew(store, [Task(id="t", data_marks={data[0]: MARK})])
    assert verdict(store, data[0]) is Verdict.USABLE
    start(store, data[0], LATER)
    assert verdict(store, data[0], LATER) is Verdict.USABLE


async def test_a_node_reports_only_what_it_holds(store, data) -> None:
    source, folder = data
    clock = Mock(monotonic=lambda: 0)
    reports = MarkReports(VolumeStore(store.root, ManualClock(), random.Random(1)), clock)
    assert await reports.refresh()
    assert reports.marks == {source: MARK}
    assert not await reports.refresh()
    folder.rmdir()
    folder.mkdir()
    clock.monotonic = lambda: 30 * SECOND
    assert await reports.refresh()
    assert reports.marks == {}


@pytest.mark.parametrize("syncs", range(5))
def test_an_interrupted_refill_leaves_all_old_files_or_all_new_ones(store, monkeypatch, syncs: int) -> None:
    place = place_of(store, "data")
    start(store, "data")
    (place.path / "old").touch()
    unpacked = refill.begin(store, place, place.path, 1)
    (unpacked / "new").touch()
    monkeypatch.setattr(
        refill, "sync_file_system", Mock(side_effect=[*[None] * syncs, OSError("power loss")])
    )
    with suppress(OSError):
        refill.commit(store, place, unpacked, LATER)
        refill.settle(store, place, place.path)
    monkeypatch.setattr(refill, "sync_file_system", Mock())
    restarted = VolumeStore(store.root, ManualClock(), random.Random(1))
    assert verdict(restarted, "data", LATER if syncs else MARK) is Verdict.USABLE
    assert os.listdir(place.path) == ["new" if syncs else "old"]


def test_two_owners_may_bind_one_folder(store, tmp_path) -> None:
    start(store, str(tmp_path))
    assert verdict(store, str(tmp_path), OTHER) is Verdict.USABLE
    start(store, str(tmp_path), OTHER)
    assert verdict(store, str(tmp_path)) is Verdict.USABLE


def test_a_bound_file_may_be_replaced(store, tmp_path) -> None:
    (file := tmp_path / "acme.json").touch()
    start(store, str(file))
    file.unlink()
    assert verdict(store, str(file)) is Verdict.MISSING
    file.touch()
    assert verdict(store, str(file)) is Verdict.USABLE


def test_a_data_root_may_be_copied_without_attributes(store, tmp_path) -> None:
    start(store, "data")
    copied = VolumeStore(shutil.copytree(store.root, tmp_path / "new"), ManualClock(), random.Random(1))
    mark_attributes.clear(copied.get("data").path)
    assert verdict(copied, "data") is Verdict.USABLE


def test_files_that_lay_beneath_a_disk_are_not_its_data() -> None:
    assert judge(Copy(recorded=(MARK,), unmounted=True, changed=False), MARK) is Verdict.OLDER
    assert judge(Copy(recorded=(MARK,), unmounted=True, changed=True), MARK) is Verdict.UNMARKED


def test_an_unmarked_volume_that_was_always_empty_is_here(store: VolumeStore) -> None:
    assert verdict(VolumeStore(store.root, ManualClock(), random.Random(1)), "data") is Verdict.USABLE


@pytest.mark.parametrize("folder", ["data", "data/_data"])
def test_a_volume_that_was_deleted_by_hand_is_missing_also_if_made_anew(store, folder: str) -> None:
    start(store, "data")
    shutil.rmtree(store.root / folder)
    assert verdict(store, "data") is Verdict.MISSING
    (store.create("data").path / "of the image").touch()
    assert verdict(store, "data") is Verdict.MADE_ANEW


def test_an_anonymous_volume_that_a_mount_names_is_here(store: VolumeStore) -> None:
    assert verdict(store, store.create().name) is Verdict.USABLE


def test_a_volume_that_is_put_back_is_here(store: VolumeStore, tmp_path: Path) -> None:
    (store.root / "data").rename(tmp_path / "away")
    assert verdict(store, "data") is Verdict.MISSING
    (tmp_path / "away").rename(store.root / "data")
    assert verdict(store, "data") is Verdict.USABLE


def test_thousands_of_guarded_volumes_are_reported() -> None:
    names = [f"{number:030}" for number in range(5000)]
    marked = _within_bound((name, MARK) for name in names)
    assert 4000 < len(marked) < len(names)
    use = DataUse(service_name="shop_db", path="/data", source=names[0])
    assert 2800 < len(_within_bound((name, DataMark(uses=(use,))) for name in names)) < 3000
    volumes = [Volume(name=name, created_at=1) for name in names]
    assert with_content(volumes, dict.fromkeys(names, 1), marked).keys() == marked.keys()


async def test_a_copy_from_the_middle_of_a_run_is_older(store, data, tmp_path) -> None:
    source, folder = data
    mark = replace(MARK, uses=(DataUse(service_name="shop_db", path="/data", source=source, at=10),))
    start(store, source, mark)  # managers send the uses, which the folder's attribute lacks
    task, clock = Task(id="t", data_marks={source: mark}), Mock(monotonic=lambda: 0)
    reports = MarkReports(store, clock)
    await reports.refresh()
    snapshot = shutil.copytree(folder, tmp_path / "snapshot")
    clock.monotonic = lambda: 60 * SECOND
    assert not await reports.refresh([(task, TaskStatus(state=TaskState.RUNNING))])
    assert verdict(store, source) is Verdict.USABLE
    snapshot.replace(folder)
    claimed.renew(store, [task])  # the snapshot does not catch up
    assert verdict(store, source) is Verdict.OLDER
    start(store, source, LATER)
    assert verdict(store, source, LATER) is Verdict.USABLE


async def test_a_snapshot_of_the_whole_node_shows_in_its_report(store) -> None:
    async def report() -> NodeDescription:
        reports = MarkReports(store, ManualClock())
        await reports.refresh()
        return NodeDescription(data_marks=reports.marks, data_hours=reports.hours)

    def lost(before: NodeDescription, after: NodeDescription) -> tuple[str, ...]:
        rewind = last_rewind(Node(id="n", description=before), after, 1)
        return tuple(rewind.copies) if rewind else ()

    store.create("rows")
    start(store, "rows")
    first_run = await report()
    for _ in range(60):
        claimed.renew(store, [Task(id="t", data_marks={"rows": MARK})])
    an_hour_later = await report()
    start(store, "rows", replace(MARK, used_at=MARK.used_at + 1))
    second_run = await report()
    for earlier, later in ((first_run, an_hour_later), (an_hour_later, second_run)):
        assert lost(later, earlier) == ("rows",)
        assert not lost(earlier, later)
        assert not lost(later, later)


def test_the_record_protects_data_whose_bind_mount_is_gone(store, data, monkeypatch) -> None:
    source, folder = data
    with monkeypatch.context() as mounted:
        mounted.setattr(marks, "is_mount_point", lambda path: path == folder)
        start(store, source)
        mark_attributes.clear(folder)
        assert not marks.vacant_mount_point(store, place_of(store, source))  # a blank replacement
    assert verdict(store, source) is Verdict.UNMOUNTED
    assert marks.vacant_mount_point(store, place_of(store, source)) == str(folder)
    assert is_retained(store, store.get("device"), NO_ANSWER) == (source == "device")


def test_a_global_service_s_volume_is_kept_until_the_service_is_removed(store) -> None:
    store.create("metrics")
    volume, removed = store.get("metrics"), Claimed(prunable=(), mounted=())
    claimed.mark(store, place_of(store, "metrics"), Task(id="t"))
    assert is_retained(store, volume, NO_ANSWER)
    assert is_retained(store, volume, Claimed(prunable=(), mounted=("metrics",)))
    assert not is_retained(store, volume, removed)
    start(store, "metrics")
    assert is_retained(store, volume, removed), "marked data needs the managers' word"


@pytest.fixture
def mount_without_attributes(data, tmp_path, monkeypatch):
    """Return a function that puts a device or a share, or nothing, under the data's folder."""
    folder = data[1]
    mark_attributes.clear(folder)
    monkeypatch.setattr(os, "setxattr", Mock(side_effect=OSError("not supported")))

    def mount(source: str, uuid: str = "") -> None:
        links = tmp_path / "by-uuid"
        shutil.rmtree(links, ignore_errors=True)
        if uuid:
            links.mkdir()
            (links / uuid).symlink_to(source)
        table = f"9 1 0:9 / {folder} rw - any {source} rw" if source else ""
        monkeypatch.setattr(disk_names, "BY_UUID", links)
        monkeypatch.setattr(disk_names, "mount_of", lambda path: mount_of(path, table))
        monkeypatch.setattr(marks, "is_mount_point", lambda path: bool(source) and path == folder)

    return mount


@pytest.mark.parametrize(
    ("first", "same", "other"),
    [
        (("/dev/sdx1", "AAAA-0001"), ("/dev/sdy1", "AAAA-0001"), ("/dev/sdx1", "BBBB-0002")),
        (("nas:/shop",), ("nas:/shop/",), ("nas:/shop-old",)),
        (("nas:/shop",), ("nas:/shop",), ("tmpfs",)),
        (("//nas/shop",), ("//nas/shop",), ("",)),
    ],
)
def test_another_disk_without_attributes_waits_until_it_is_chosen(
    store, data, mount_without_attributes, first, same, other
) -> None:
    source, folder = data
    (folder / "rows").touch()
    mount_without_attributes(*first)
    start(store, source)
    mount_without_attributes(*other)
    claimed.renew(store, [Task(id="t", data_marks={source: MARK})])
    assert verdict(store, source) in (Verdict.UNMARKED, Verdict.OLDER)
    mount_without_attributes(*same)
    assert verdict(store, source) is Verdict.USABLE
    mount_without_attributes(*other)
    start(store, source, LATER)
    assert verdict(store, source, LATER) is Verdict.USABLE


@pytest.mark.parametrize(
    ("file", "when_emptied_in_use"), [("job", Verdict.USABLE), ("dump.rdb", Verdict.BLANK)]
)
def test_a_disk_without_attributes_may_be_blank_only_if_its_task_left_it_so(
    store, data, mount_without_attributes, file, when_emptied_in_use
) -> None:
    source, folder = data
    task = Task(id="t", data_marks={source: MARK})
    mount_without_attributes("nas:/shop")
    start(store, source)
    assert verdict(store, source) is Verdict.USABLE
    (folder / file).write_text("REDIS0011")
    claimed.renew(store, [task])
    (folder / file).unlink()
    assert verdict(store, source) is Verdict.BLANK
    claimed.renew(store, [task])
    assert verdict(store, source) is when_emptied_in_use
