"""A volume's folder is replaced by whole copies only."""

import os
from pathlib import Path

import pytest

from cluster.volumes.replicated import Verdict
from worker.replicated_volumes.contents import Contents
from worker.replicated_volumes.state import State, replaceable


@pytest.fixture
def data(tmp_path: Path) -> Path:
    found = tmp_path / "data" / "_data"
    found.mkdir(parents=True)
    (found / "file").write_text("old")
    return found


def test_what_is_there_stays_until_a_copy_is_whole(data: Path) -> None:
    contents = Contents(data)
    target, like = contents.begin({})
    assert like == [data]
    (target / "file").write_text("half")
    assert (data / "file").read_text() == "old"
    target, like = contents.begin({})
    assert [each.name for each in like] == ["earlier", "_data"], "the next copy begins with what was copied"
    (target / "file").write_text("new")
    contents.finish()
    assert (data / "file").read_text() == "new"
    assert os.listdir(data.parent) == ["_data"]


@pytest.mark.parametrize(
    ("state", "verdict", "safe"),
    [
        (State("present", 4), Verdict(generation=5, listed=True, handed_over=4), True),
        (State("present", 4), Verdict(generation=5, overtaken=True), False),
        (State("present", 4), Verdict(generation=5), False),
        (State("present", 6), Verdict(generation=5, listed=True), False),  # managers from a backup
        (State("present", 6), Verdict(generation=7, listed=True, handed_over=4), False),
        (State("copy", 4, 7), Verdict(generation=5, lineage=7), True),
        (State("copy", 4, 7), Verdict(generation=5, lineage=7, overtaken=True), False),
        (State("copy", 5, 7), Verdict(generation=5, lineage=7, overtaken=True), True),  # renewed since
        (State("copy", 4, 1), Verdict(generation=5, lineage=7), False),  # of another cluster's volume
        (State(), Verdict(generation=5), False),  # filled by a user
        (State(), Verdict(generation=5, listed=True), True),  # an earlier release's copy
        (State(generation=4), Verdict(generation=5, overtaken=True), False),
        (State("blank"), Verdict(generation=5, listed=True), False),  # its files came from somewhere
        (State("blank", for_image=True), Verdict(generation=5, overtaken=True), True),
    ],
)
def test_only_content_that_lives_on_elsewhere_is_overwritten(state, verdict, safe) -> None:
    assert replaceable(state, verdict) is safe


def owned_by_an_earlier_release(data: Path, generation: int, *, later: bool) -> None:
    """Write the one file that 4b1d2732 keeps, a second after today's record or before it."""
    (file := data.with_name("generation")).write_text(str(generation))
    at = data.with_name("state.json").stat().st_mtime_ns + (10**9 if later else -(10**9))
    os.utime(file, ns=(at, at))


@pytest.mark.parametrize("empty", [True, False])
@pytest.mark.parametrize(
    "record",
    [State("blank"), State("copy", 4, 7), State("present", 3), State("present", 5, handed_over=True)],
)
def test_what_an_earlier_release_has_owned_since_the_record_is_kept(data: Path, record, empty) -> None:
    Contents(data).note(record)
    owned_by_an_earlier_release(data, 5, later=True)
    if empty:
        (data / "file").unlink()
    state = Contents(data).state
    assert state == State(generation=5)
    assert not state.outdated(5)
    assert not replaceable(state, Verdict(generation=6, lineage=7, overtaken=True))


@pytest.mark.parametrize("record", [State("copy", 4, 7), State("present", 3, handed_over=True)])
def test_a_record_counts_if_nothing_was_owned_since(data: Path, record: State) -> None:
    Contents(data).note(record)
    owned_by_an_earlier_release(data, 3, later=False)
    assert Contents(data).state == record


def test_a_folder_with_files_is_not_blank_whatever_its_record_says(data: Path) -> None:
    Contents(data).note(State("blank"))
    contents = Contents(data)
    assert contents.state == State(), "as a copy that an earlier release made"
    assert not replaceable(contents.state, Verdict(generation=5))
    contents.note(State())
    assert data.with_name("state.json").read_text() == "{}", "0.2.0 would believe the old record"


def test_after_a_restart_what_an_image_may_have_put_there_is_neither_owned_nor_deleted(data: Path) -> None:
    Contents(data).note(State("blank", for_image=True))
    state = Contents(data).state
    assert state.role == "blank"
    assert not replaceable(state, Verdict(generation=5, listed=True))
