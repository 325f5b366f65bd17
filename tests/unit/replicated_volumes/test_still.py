"""Containers that stand still while they are copied go on afterwards, whatever happens."""

import asyncio
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from cluster.errors import Unavailable
from cluster.seams import SystemClock
from worker.replicated_volumes import freezer, watchdog_process
from worker.replicated_volumes.freezer import Freezer
from worker.replicated_volumes.watchdog import ProcessWatchdog


@pytest.fixture
def group(tmp_path: Path) -> Path:
    """A control group as the kernel shows one that freezes at once."""
    found = tmp_path / "group"
    found.mkdir()
    (found / "cgroup.freeze").write_text("0")
    (found / "cgroup.events").write_text("populated 1\nfrozen 1\n")
    return found


@pytest.fixture
def data(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A volume's folder; the watchdog's orders lie beside it, and tests carry them out themselves."""
    monkeypatch.setattr(ProcessWatchdog, "_start", lambda self: None)
    found = tmp_path / "volume" / "_data"
    found.mkdir(parents=True)
    return found


async def test_they_go_on_when_the_copy_fails(group: Path, data: Path) -> None:
    async def copy() -> None:
        async with Freezer(ProcessWatchdog(data.parent), SystemClock()).holding([group]):
            assert (group / "cgroup.freeze").read_text() == "1"
            raise OSError("the disk is full")

    with pytest.raises(OSError, match="full"):
        await copy()
    assert (group / "cgroup.freeze").read_text() == "0"
    assert [each.name for each in data.parent.iterdir()] == ["_data"]


async def test_the_next_daemon_lets_them_go_on_after_one_that_was_killed(group: Path, data: Path) -> None:
    killed = Freezer(ProcessWatchdog(data.parent), SystemClock()).holding([group])
    await killed.__aenter__()
    ProcessWatchdog(data.parent).resume()
    assert (group / "cgroup.freeze").read_text() == "0"


async def test_without_a_daemon_the_watchdog_lets_them_go_on_at_the_deadline(
    group: Path, data: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with Freezer(ProcessWatchdog(data.parent), SystemClock()).holding([group]):
        assert watchdog_process.look(str(data.parent))
        assert (group / "cgroup.freeze").read_text() == "1"
        monkeypatch.setattr(watchdog_process.time, "clock_gettime_ns", lambda clock: 1 << 62)
        watchdog_process.look(str(data.parent))
        assert (group / "cgroup.freeze").read_text() == "0"


async def test_a_copy_during_which_they_went_on_does_not_count(group: Path, data: Path) -> None:
    with pytest.raises(Unavailable, match="was thawed"):
        async with Freezer(ProcessWatchdog(data.parent), SystemClock()).holding([group]):
            (group / "cgroup.events").write_text("frozen 0")


async def test_a_slow_snapshot_goes_on_without_the_freeze(
    group: Path, data: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(freezer, "BRIEF_SECONDS", 0.01)
    async with Freezer(ProcessWatchdog(data.parent), SystemClock()).briefly([group]):
        assert (group / "cgroup.freeze").read_text() == "1"
        await asyncio.sleep(0.02)  # timers run in order
        assert (group / "cgroup.freeze").read_text() == "0"


async def test_a_container_that_has_ended_is_no_reason_to_fail(tmp_path: Path, data: Path) -> None:
    async with Freezer(ProcessWatchdog(data.parent), SystemClock()).holding([tmp_path / "gone"]):
        pass


async def test_a_container_stands_still_until_the_last_copy_is_through(group: Path, data: Path) -> None:
    stillness, first_copy = Freezer(ProcessWatchdog(data.parent), SystemClock()), AsyncExitStack()
    await first_copy.enter_async_context(stillness.holding([group]))
    async with stillness.holding([group]):
        await first_copy.aclose()
        assert (group / "cgroup.freeze").read_text() == "1"
    assert (group / "cgroup.freeze").read_text() == "0"
    assert not list(data.parent.glob("thaw*"))


async def test_copies_that_overlap_do_not_add_their_times_up(
    group: Path, data: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    stillness = Freezer(ProcessWatchdog(data.parent), SystemClock())

    async def endless() -> None:
        async with stillness.holding([group]):
            await asyncio.Event().wait()

    monkeypatch.setattr(freezer, "MAX_FREEZE_SECONDS", 0.05)
    first = asyncio.create_task(endless())
    await asyncio.sleep(0)
    monkeypatch.setattr(freezer, "MAX_FREEZE_SECONDS", 3600)
    ended = await asyncio.gather(first, endless(), return_exceptions=True)
    assert [type(each) for each in ended] == [TimeoutError, TimeoutError]
    assert (group / "cgroup.freeze").read_text() == "0"


async def test_they_go_on_in_time_though_the_copy_never_finishes_cleaning_up(
    group: Path, data: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(freezer, "MAX_FREEZE_SECONDS", 0.05)
    cleaning, cleaned = asyncio.Event(), asyncio.Event()

    async def copy() -> None:
        async with Freezer(ProcessWatchdog(data.parent), SystemClock()).holding([group]):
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


async def test_a_long_freeze_outlasts_the_usual_one_and_the_watchdog_ends_it(
    group: Path, data: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(freezer, "MAX_FREEZE_SECONDS", 0.01)
    async with Freezer(ProcessWatchdog(data.parent), SystemClock()).holding([group], 3600):
        await asyncio.sleep(0.05)
        watchdog_process.look(str(data.parent))
        assert (group / "cgroup.freeze").read_text() == "1"
        with monkeypatch.context() as later:
            later.setattr(watchdog_process.time, "clock_gettime_ns", lambda _: 2**62)
            watchdog_process.look(str(data.parent))
        assert (group / "cgroup.freeze").read_text() == "0"
