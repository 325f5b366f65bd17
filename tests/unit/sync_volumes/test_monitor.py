"""Many volumes share the processes that read DRBD's state, and none gets a stale state."""

import asyncio
import os
from contextlib import aclosing

import pytest

from worker.sync_volumes import monitor, programs


async def test_those_who_ask_during_a_reading_share_the_next_one(monkeypatch):
    roles = ["Secondary", "Primary"]

    async def run(*command):
        await asyncio.sleep(0)
        return f"exists resource name:x role:{roles.pop(0)}"

    monkeypatch.setattr(programs, "run_now", run)
    states = await asyncio.gather(*map(monitor.Monitor().state, "x" * 30))
    assert [each.promoted for each in states] == [False] + [True] * 29


async def test_an_event_wakes_its_own_resource_and_the_reader_s_end_all(tmp_path, monkeypatch):
    os.mkfifo(tmp_path / "events")
    (program := tmp_path / "drbdsetup").write_text(f"#!/bin/sh\nexec cat {tmp_path}/events\n")
    program.chmod(0o755)
    monkeypatch.setattr(monitor, "find_program", lambda name: str(program))
    shared = monitor.Monitor()
    async with aclosing(shared.changes("x")) as x, aclosing(shared.changes("y")) as y:
        await anext(x), await anext(y)
        other = asyncio.ensure_future(anext(y))
        with await asyncio.to_thread(open, tmp_path / "events", "wb", 0) as events:
            events.write(b"change resource name:x suspended:fencing\n")
            await anext(x)
            assert not other.done()
        for each in (other, anext(x)):
            with pytest.raises(programs.DrbdFailed, match="ended"):
                await each


async def test_programs_that_wait_for_a_suspended_volume_do_not_keep_it_from_being_resumed(monkeypatch):
    resumed = asyncio.Event()

    async def run(program, verb):
        if verb == "resume-io":
            resumed.set()
        await resumed.wait()
        return verb

    monkeypatch.setattr(programs, "run_now", run)
    monkeypatch.setattr(programs, "_starting", asyncio.Semaphore(1))
    monkeypatch.setattr(programs, "_START_SECONDS", 0.01)
    verbs = ["secondary", "secondary", "resume-io"]
    assert await asyncio.gather(*map(programs.setup, verbs)) == verbs
