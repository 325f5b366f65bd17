"""The stories, Docker's records and the manual's table fit together, and the verdict is strict."""

import re
import subprocess

import pytest

from tests.compare.behaviour.events import EVENTS
from tests.compare.behaviour.playing import Seen
from tests.compare.behaviour.scenes import Scene, scenes
from tests.compare.behaviour.verdict import (
    MANUAL,
    NOT_RECORDED,
    Difference,
    Record,
    differences,
    explained,
    opened,
)

STORIES = {
    beside: [story for scene in scenes() if scene.beside == beside for story in scene.stories]
    for beside in ("swarm", "compose")
}
RECORD = Record("dockerd", {"pause": {"tasks": "Failed"}})


@pytest.mark.parametrize("got", ["Running", "Failed"])
def test_what_is_wanted_or_what_swarm_did_is_no_difference(got: str) -> None:
    assert differences({"pause": {"tasks": Seen("Running", got)}}, RECORD) == set()


def test_anything_else_is_one() -> None:
    found = differences({"pause": {"tasks": Seen("Running", "Shutdown")}}, RECORD)
    assert found == {Difference("pause", "tasks", "Failed", "Shutdown")}


def test_an_observation_that_was_left_out_is_one() -> None:
    assert differences({"pause": {}}, RECORD) == {Difference("pause", "tasks", "Failed", "not seen")}


def test_a_story_without_a_record_must_show_what_it_wants() -> None:
    seen = {"mesh": {"first": Seen("1", "1"), "second": Seen("2", "failed")}}
    assert differences(seen, RECORD) == {Difference("mesh", "second", NOT_RECORDED, "failed")}


@pytest.mark.parametrize(
    ("docker", "wanted", "got", "is_open"),
    [
        ("direct+published", "published", "published", False),
        ("published", "published", "closed", False),
        ("closed", "direct", "direct", True),
        ("direct", "closed", "direct", True),
    ],
)
def test_a_way_needs_both_docker_and_the_story(docker: str, wanted: str, got: str, is_open: bool) -> None:
    record = Record("", {"swarm-reach": {"cell": docker}})
    assert bool(opened({"swarm-reach": {"cell": Seen(wanted, got)}}, record)) == is_open


def test_a_row_of_the_table_counts_only_with_a_reason() -> None:
    page = "\n## Behaviour beside Swarm and Compose\n"
    page += "| `a`: tasks | `2` | `1` | Why. |\n| `b`: tasks | `2` | `1` |  |\n"
    assert explained(page) == {Difference("a", "tasks", "2", "1")}


def test_each_story_has_its_own_name_and_a_known_tool() -> None:
    names = {story.name for stories in STORIES.values() for story in stories}
    assert sorted(names) == sorted(story.name for scene in scenes() for story in scene.stories)


@pytest.mark.parametrize("beside", STORIES)
def test_the_record_has_each_story_that_docker_can_run_and_no_other(beside: str) -> None:
    recorded = [name for name, seen in Record.read(beside).stories.items() if seen]
    assert recorded == sorted(story.name for story in STORIES[beside] if not story.unrecorded)


def test_the_manual_names_the_recorded_versions_and_quotes_the_records() -> None:
    page, recorded = MANUAL.read_text(), {}
    for record in map(Record.read, STORIES):
        assert record.engine.partition(",")[0] in page
        recorded |= record.stories
    for row in explained(page):
        assert recorded[row.story][row.what] == row.docker


@pytest.mark.parametrize(("beside", "least"), [("swarm", 30), ("compose", 20)])
def test_half_of_the_stories_come_from_outside(beside: str, least: int) -> None:
    stories = STORIES[beside]
    assert 2 * sum(story.source.startswith("https://") for story in stories) >= len(stories) >= least


@pytest.mark.parametrize("scene", scenes(), ids=lambda scene: scene.name)
def test_scripts_are_bash_and_wait_only_for_their_scenes_events(scene: Scene) -> None:
    assert set(scene.events) <= EVENTS.keys()
    for story in scene.stories:
        assert set(re.findall(r'^after "(.+)"', story.script, re.MULTILINE)) <= set(scene.events)
        subprocess.run(["bash", "-n", "-c", story.script], check=True)
