"""The helpers that all packages share for descriptors, files and waiting."""

import asyncio
import os
from pathlib import Path

import pytest

from cluster.cancellation import race, until_ready
from cluster.files import closing_fd, remove_path, text_or_empty


def test_a_descriptor_is_closed_after_an_error_too() -> None:
    with pytest.raises(KeyError), closing_fd(os.open("/", os.O_PATH)) as descriptor:
        raise KeyError
    with pytest.raises(OSError, match="Bad file descriptor"):
        os.fstat(descriptor)


def test_a_link_is_removed_without_the_folder_that_it_names(tmp_path: Path) -> None:
    (folder := tmp_path / "folder").mkdir()
    (folder / "file").write_text("kept")
    (tmp_path / "link").symlink_to(folder)
    remove_path(tmp_path / "link")
    assert (os.listdir(tmp_path), text_or_empty(folder / "file")) == (["folder"], "kept")
    remove_path(folder)
    assert (os.listdir(tmp_path), text_or_empty(folder / "file")) == ([], "")


async def test_a_race_names_its_winner_or_raises_its_error_and_ends_the_others() -> None:
    async def fail() -> None:
        raise KeyError

    slow, slower = (asyncio.ensure_future(asyncio.Event().wait()) for _ in range(2))
    assert await race(slow, asyncio.sleep(0)) == 1
    with pytest.raises(KeyError):
        await race(slower, fail())
    assert slow.cancelled()
    assert slower.cancelled()


async def test_a_pipe_is_ready_once_it_has_data_and_then_no_longer_watched() -> None:
    ends = os.pipe()
    with closing_fd(ends[0]) as reading, closing_fd(ends[1]) as writing:
        assert await race(until_ready(reading), until_ready(writing, writing=True)) == 1
        os.write(writing, b"x")
        await until_ready(reading)
        assert not asyncio.get_running_loop().remove_reader(reading)
