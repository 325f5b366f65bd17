"""The JSON copy of a log has dockerd's format, and each line once."""

import asyncio
import errno
import gzip
import json
import os
import shutil
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from cluster.protocol.log_lines import LogEntry
from cluster.seams import SystemClock
from tests.support.instant_clock import InstantClock
from tests.unit.logs.written import ID, TIME, Written, container, until, written
from worker.logs import json_file
from worker.logs.copies import LogCopies
from worker.logs.files import log_files
from worker.logs.format import STDOUT
from worker.logs.rotation import compress, shift


@pytest.fixture
async def log(tmp_path: Path) -> AsyncIterator[Written]:
    async with written(tmp_path) as made:
        yield made


def place(log: Written) -> Path:
    return log.path.parent / "containers" / ID / f"{ID}-json.log"


def records(log: Written) -> list[dict[str, Any]]:
    files = [
        (gzip.decompress if each.suffix == ".gz" else bytes)(each.read_bytes())
        for each in log_files(place(log))
    ]
    return [json.loads(line) for data in files for line in data.splitlines()]


def texts(log: Written) -> list[str]:
    return [each["log"] for each in records(log)]


async def copy(log: Written, options: dict[str, str] | None = None) -> None:
    config = container("json-file", options or {}, {"tier": "front"})
    await json_file.copy_log(config, log.source, place(log), log.path.with_name("note"), InstantClock())


def test_a_line_has_the_bytes_that_dockerd_writes() -> None:
    entry = LogEntry(TIME + 120_000_000, STDOUT, b'a<b>&\xff\xe2\x82\xe2\x80\xa8\t"\\\xc3\xa4\r\n')
    assert json_file.json_line(entry, json_file.attrs_member({"tag": "x"})).decode() == (
        r'{"log":"a\u003cb\u003e\u0026\ufffd\ufffd\ufffd\u2028\u0009\"\\ä\r\n",'
        '"stream":"stdout","attrs":{"tag":"x"},"time":"2023-11-14T22:13:20.12Z"}\n'
    )


async def test_partial_long_and_unfinished_lines(log: Written) -> None:
    log.write(b"be", kind="stdout P")
    log.write(b"error", kind="stderr F")
    log.write(b"gun", b"", b"x" + "ä".encode() * 9000)
    log.write(b"no end", kind="stdout P")
    log.ended.set()
    await copy(log, {"labels": "tier", "env": "STAGE", "tag": "{{.Name}}"})
    assert texts(log) == ["error\n", "begun\n", "\n", "x" + "ä" * 8191, "ä" * 809 + "\n", "no end"]
    assert records(log)[0] == {
        "log": "error\n",
        "stream": "stderr",
        "attrs": {"STAGE": "test", "tag": "web", "tier": "front"},
        "time": "2023-11-14T22:13:21Z",
    }
    assert len({each["time"] for each in records(log)}) == 6


async def test_a_restart_resumes_within_a_line_and_after_rotation(log: Written) -> None:
    log.write(b"same", b"same")
    log.write(b"ha", kind="stdout P")
    task = asyncio.create_task(copy(log))
    await until(lambda: len(texts(log)) == 2)
    log.write(b"error", kind="stderr F")
    await until(lambda: len(texts(log)) == 3)
    task.cancel()
    await asyncio.wait((task,))
    log.write(b"lf")
    shift(log.path, 3)
    log.write(b"new")
    compress(log.path)
    log.ended.set()
    for _ in range(2):
        await copy(log)
        assert texts(log) == ["same\n", "same\n", "error\n", "half\n", "new\n"]


@pytest.mark.parametrize("step", range(16))
async def test_a_failure_at_any_write_loses_and_doubles_nothing(
    log: Written, monkeypatch: pytest.MonkeyPatch, step: int
) -> None:
    steps, write, rename = iter(range(1000)), os.write, Path.rename
    failed = []

    def fail() -> None:
        if next(steps) == step:
            failed.append(step)
            raise OSError(errno.ENOSPC, "full")

    def short_write(descriptor: int, data: bytes) -> int:
        fail()
        return write(descriptor, data[:100])

    def failing_rename(old: Path, new: Path) -> Path:
        fail()
        return rename(old, new)

    log.write(*(b"%d" % number for number in range(12)))
    log.ended.set()
    with monkeypatch.context() as patch:
        patch.setattr(os, "write", short_write)
        patch.setattr(Path, "rename", failing_rename)
        await copy(log, {"max-size": "200", "max-file": "9"})
    assert (failed, texts(log)) == ([step], [f"{number}\n" for number in range(12)])


@pytest.mark.parametrize(
    ("options", "suffixes"),
    [
        ({}, [".1", ""]),
        ({"max-file": "3"}, [".2", ".1", ""]),
        ({"max-file": "2", "compress": "true"}, [".1.gz", ""]),
    ],
)
async def test_rotation(log: Written, options: dict[str, str], suffixes: list[str]) -> None:
    log.write(*(b"%d" % number for number in range(100)))
    log.ended.set()
    await copy(log, {"max-size": "1k", **options})
    assert [each.name.removeprefix(place(log).name) for each in log_files(place(log))] == suffixes
    assert all(each.stat().st_size < 1100 for each in log_files(place(log)))
    assert texts(log) == [f"{number}\n" for number in range(100 - len(texts(log)), 100)] != []


async def test_a_copy_of_one_file_is_kept_as_two_halves(log: Written) -> None:
    log.write(*(b"%d" % number for number in range(100)))
    log.ended.set()
    await copy(log, {"max-size": "1k"})
    older, newer = (each.stat().st_size for each in log_files(place(log)))
    assert 500 <= older < 600
    assert 0 < newer < 600


@pytest.mark.parametrize("how", ["deleted", "moved", "folder deleted"])
async def test_a_deleted_copy_comes_back_with_the_next_line(
    log: Written, caplog: pytest.LogCaptureFixture, how: str
) -> None:
    log.write(b"old")
    task = asyncio.create_task(copy(log))
    await until(lambda: texts(log))
    if how == "deleted":
        place(log).unlink()
    elif how == "moved":
        place(log).rename(log.path.with_name("elsewhere"))
    else:
        shutil.rmtree(place(log).parent)
    log.write(b"new")
    log.ended.set()
    await task
    assert texts(log) == ["new\n"]
    await copy(log)
    assert texts(log) == ["new\n"]
    assert caplog.text.count("deleted or moved") == 1


async def test_the_copy_goes_with_its_container_and_returns_with_the_setting(log: Written) -> None:
    log.write(b"one")
    copies = LogCopies(SystemClock(), lambda _: place(log))
    for _ in range(2):
        copies.begin(container("json-file", {}), log.source)
        await until(lambda: texts(log) == ["one\n"])
        await copies.finish(ID)
        assert not place(log).parent.exists()


async def test_no_task_runs_without_the_setting_or_for_other_drivers(log: Written) -> None:
    before = asyncio.all_tasks()
    LogCopies(SystemClock()).begin(container("json-file", {}), log.source)
    LogCopies(SystemClock(), lambda _: place(log)).begin(container("local", {}), log.source)
    assert asyncio.all_tasks() == before


@pytest.mark.parametrize("later", [[], [b"3"], [b"3", b"4", b"5"]])
async def test_an_emptied_copy_gets_no_line_again_after_a_restart(log: Written, later: list[bytes]) -> None:
    log.write(b"0")
    task = asyncio.create_task(copy(log))
    await until(lambda: len(texts(log)) == 1)
    log.write(b"1", b"2")
    await until(lambda: len(texts(log)) == 3)
    place(log).write_bytes(b"")
    log.write(*later)
    await until(lambda: len(texts(log)) == len(later))
    task.cancel()
    await asyncio.wait((task,))
    log.ended.set()
    await copy(log)
    assert texts(log) == [f"{line.decode()}\n" for line in later]
