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
        (State(), Verdict(generation=5, listed=True), True),  # a copy without a record
        (State(generation=4), Verdict(generation=5, overtaken=True), False),
        (State("blank"), Verdict(generation=5, listed=True), False),  # its files came from somewhere
        (State("blank", for_image=True), Verdict(generation=5, overtaken=True), True),
    ],
)
def test_only_content_that_lives_on_elsewhere_is_overwritten(state, verdict, safe) -> None:
    assert replaceable(state, verdict) is safe


def test_a_damaged_record_keeps_data_that_is_newer_than_the_managers_know(data: Path) -> None:
    Contents(data).own(6)
    data.with_name("state.json").write_text("{")
    assert not replaceable(Contents(data).state, Verdict(generation=5, listed=True))


def test_a_folder_with_files_is_not_blank_whatever_its_record_says(data: Path) -> None:
    Contents(data).note(State("blank"))
    contents = Contents(data)
    assert contents.state == State()
    assert not replaceable(contents.state, Verdict(generation=5))
    contents.note(State())
    assert data.with_name("state.json").read_text() == "{}"


def test_after_a_restart_what_an_image_may_have_put_there_is_neither_owned_nor_deleted(data: Path) -> None:
    Contents(data).note(State("blank", for_image=True))
    state = Contents(data).state
    assert state.role == "blank"
    assert not replaceable(state, Verdict(generation=5, listed=True))
