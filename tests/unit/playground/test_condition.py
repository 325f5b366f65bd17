"""What state a playground is in, and what to type then."""

import errno
import shlex
from pathlib import Path

import pytest

from cluster.errors import InvalidArgument
from shoal.tools.playground.condition import Condition, check_quorum, explained, judge, to_type
from shoal.tools.playground.layout import USUAL_DIRECTORY, Layout, Settings

RUNNING = ("underlay", "client", "host1")


def settings(hosts: int, managers: int) -> Settings:
    return Settings(hosts=hosts, managers=managers, daemon=("shoald",))


@pytest.mark.parametrize(
    ("files", "running", "condition"),
    [
        ([], (), Condition.NONE),
        (["playground.json"], (), Condition.OFF),
        (["playground.json"], RUNNING, Condition.WHOLE),
        (["playground.json"], ("underlay", "client"), Condition.WHOLE),  # its hosts lost power
        (["playground.json"], ("client", "host1"), Condition.HALF_MADE),  # its network died
        (["playground.json", ".unfinished"], RUNNING, Condition.HALF_MADE),
        (["playground.json", ".disposable"], (), Condition.HALF_MADE),
        ([".disposable"], (), Condition.HALF_MADE),
    ],
)
def test_the_condition(
    tmp_path: Path, files: list[str], running: tuple[str, ...], condition: Condition
) -> None:
    for name in files:
        (tmp_path / name).touch()
    assert judge(Layout(tmp_path), running) is condition


def test_advice_names_the_folder_and_can_be_typed() -> None:
    words = shlex.split(to_type(Path("/srv/my playground"), "start", "host2"))
    assert words[words.index("playground") :] == [
        *("playground", "start", "--dir", "/srv/my playground", "host2")
    ]
    assert "--dir" not in to_type(USUAL_DIRECTORY, "down")


@pytest.mark.parametrize(
    ("before", "wanted", "refused"),
    [
        (settings(3, 3), settings(1, 1), True),
        (settings(5, 5), settings(2, 2), True),
        (settings(3, 3), settings(2, 2), False),
        (settings(3, 1), settings(1, 1), False),
        (settings(3, 3), settings(5, 3), False),
        (settings(3, 0), settings(1, 1), False),  # no cluster yet
        (settings(3, 3), settings(1, 0), False),  # no cluster wanted
    ],
)
def test_a_cluster_without_a_quorum_is_not_taken_up(
    before: Settings, wanted: Settings, refused: bool
) -> None:
    if not refused:
        check_quorum(Path("/p"), before, wanted)
        return
    with pytest.raises(InvalidArgument) as caught:
        check_quorum(Path("/p"), before, wanted)
    again = f"up --dir /p --hosts {before.hosts} --managers {before.managers}"
    assert again in str(caught.value)
    assert "down --dir /p" in str(caught.value)


def test_a_full_disk_is_called_by_its_name() -> None:
    text = explained(OSError(errno.ENOSPC, "No space left on device", "/p/host1"), Path("/p"))
    assert text.startswith("the disk is full")
    assert "/p/host1" in text
    assert "down --dir /p" in text
