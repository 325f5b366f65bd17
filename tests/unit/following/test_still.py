"""Containers that stand still while they are copied go on afterwards, whatever happens."""

import asyncio
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from worker.following import still
from worker.following.still import Stillness, let_go


@pytest.fixture
def group(tmp_path: Path) -> Path:
    """A control group as the kernel shows one that freezes at once."""
    found = tmp_path / "group"
    found.mkdir()
    (found / "cgroup.freeze").write_text("0")
    (found / "cgroup.events").write_text("populated 1\nfrozen 1\n")
    return found


@pytest.fixture
def data(tmp_path: Path) -> Path:
    found = tmp_path / "volume" / "_data"
    found.mkdir(parents=True)
    return found


async def test_they_go_on_when_the_copy_fails(group: Path, data: Path) -> None:
    async def copy() -> None:
        async with Stillness().holding([group], data):
            assert (group / "cgroup.freeze").read_text() == "1"
            raise OSError("the disk is full")

    with pytest.raises(OSError, match="full"):
        await copy()
    assert (group / "cgroup.freeze").read_text() == "0"
    assert [each.name for each in data.parent.iterdir()] == ["_data"]


async def test_the_next_daemon_lets_them_go_on_after_one_that_was_killed(group: Path, data: Path) -> None:
    killed = Stillness().holding([group], data)
    await killed.__aenter__()
    let_go(data)
    assert (group / "cgroup.freeze").read_text() == "0"
    let_go(data)


async def test_a_container_that_has_ended_is_no_reason_to_fail(tmp_path: Path, data: Path) -> None:
    async with Stillness().holding([tmp_path / "gone"], data):
        pass


@pytest.mark.parametrize("other", ["volume", "another"])
async def test_a_container_stands_still_until_the_last_copy_is_through(
    group: Path, data: Path, other: str
) -> None:
    second = data.parent.with_name(other) / "_data"
    second.mkdir(parents=True, exist_ok=True)
    stillness, first_copy = Stillness(), AsyncExitStack()
    await first_copy.enter_async_context(stillness.holding([group], data))
    async with stillness.holding([group], second):
        await first_copy.aclose()
        assert (group / "cgroup.freeze").read_text() == "1"
        assert second.with_name("still").read_text() == f"{group}\n"
    assert (group / "cgroup.freeze").read_text() == "0"
    assert not list(data.parent.parent.glob("*/still*"))


async def test_copies_that_overlap_do_not_add_their_times_up(
    group: Path, data: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    stillness = Stillness()

    async def endless() -> None:
        async with stillness.holding([group], data):
            await asyncio.Event().wait()

    monkeypatch.setattr(still, "LONGEST_SECONDS", 0.05)
    first = asyncio.create_task(endless())
    await asyncio.sleep(0)
    monkeypatch.setattr(still, "LONGEST_SECONDS", 3600)
    ended = await asyncio.gather(first, endless(), return_exceptions=True)
    assert [type(each) for each in ended] == [TimeoutError, TimeoutError]
    assert (group / "cgroup.freeze").read_text() == "0"


async def test_they_go_on_in_time_though_the_copy_never_finishes_cleaning_up(
    group: Path, data: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(still, "LONGEST_SECONDS", 0.05)
    cleaning, cleaned = asyncio.Event(), asyncio.Event()

    async def copy() -> None:
        async with Stillness().holding([group], data):
            try:
                await asyncio.Event().wait()
            finally:
                cleaning.set()
                await cleaned.wait()

    copying = asyncio.create_task(copy())
    await cleaning.wait()
    state = (group / "cgroup.freeze").read_text()
    cleaned.set()
    await asyncio.gather(copying, return_exceptions=True)
    assert state == "0"
