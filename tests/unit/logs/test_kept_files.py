"""What a container without a log limit wrote before the upgrade stays, and no reader gets it twice."""

from pathlib import Path

import pytest

from worker.docker_root import DockerRoot
from worker.logs.cursor import Cursor, Position
from worker.logs.files import log_files
from worker.logs.reader import LogQuery, read_log
from worker.logs.rotation import RotationPolicy, rotate, trim
from worker.migrations import unlimited_logs
from worker.migrations.unlimited_logs import keep_unlimited_logs
from worker.model.container import ContainerConfig, LogConfig, encode_config

POLICY = RotationPolicy(500, 3)


def stamp(nanoseconds):
    return f"2023-11-14T22:13:20.{nanoseconds:09}+00:00"


def container(root: Path, **options: str) -> Path:
    (home := root / "containers" / "c").mkdir(parents=True)
    config = ContainerConfig(id="c", layers=(), args=("sh",), log=LogConfig(options=options))
    (home / "container.json").write_bytes(encode_config(config))
    return home / "container.log"


def write(path: Path, numbers: range) -> None:
    with path.open("a") as file:
        file.writelines(f"{stamp(number)} stdout F {number}\n" for number in numbers)


def write_and_rotate(path: Path, *firsts: int) -> None:
    for first in firsts:
        write(path, range(first, first + 10))
        rotate(path, path.with_name("ctl"), POLICY.max_files)
        path.touch()
        trim(path, POLICY)


def upgrade(root: Path) -> None:
    """Stop after each change, as a daemon that is killed."""
    while changes := keep_unlimited_logs(root):
        changes[0].apply()


async def numbers(path: Path, tail: int = -1) -> list[int]:
    return [int(entry.data) async for entry in read_log(path, LogQuery(tail=tail))]


async def test_the_log_stays_also_after_going_back(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(unlimited_logs, "DEFAULT_SIZE", POLICY.max_size)
    path = container(tmp_path)
    write(path, range(100))
    upgrade(tmp_path)
    write_and_rotate(path, 100, 110, 120)
    write(path, range(130, 132))
    assert keep_unlimited_logs(tmp_path) == []
    assert await numbers(path) == [*range(100), *range(110, 132)]
    assert await numbers(path, tail=23) == [99, *range(110, 132)]

    write(path, range(132, 200))  # 0.5.0 rotates nothing
    upgrade(tmp_path)
    write_and_rotate(path, 200, 210, 220)
    assert await numbers(path) == [*range(100), *range(110, 200), *range(210, 230)]


def test_the_copy_for_shippers_stays_too(tmp_path: Path) -> None:
    container(tmp_path)
    (copy := DockerRoot(tmp_path).log_path("c")).parent.mkdir(parents=True)
    copy.write_text("before\n")
    upgrade(tmp_path)
    write_and_rotate(copy, 0, 10, 20)
    assert log_files(copy)[0].read_text() == "before\n"


@pytest.mark.parametrize("size", ["1m", "-1"])
def test_a_log_with_its_own_setting_is_left_alone(tmp_path: Path, size: str) -> None:
    write(container(tmp_path, **{"max-size": size}), range(10))
    assert keep_unlimited_logs(tmp_path) == []


def test_a_reader_that_rotation_overtakes_does_not_begin_again(tmp_path: Path) -> None:
    def read(cursor: Cursor) -> list[int]:
        return [int(entry.data) for block in iter(cursor.read, None) for entry in block.entries]

    path = container(tmp_path)
    write(path, range(100))
    follower = Cursor(path, Position(), 100)
    assert read(follower) == list(range(100))
    upgrade(tmp_path)
    write(path, range(100, 105))
    assert read(follower) == list(range(100, 105))
    stored = follower.position
    rotate(path, path.with_name("ctl"), POLICY.max_files)
    write_and_rotate(path, 110, 120)
    for cursor in (follower, Cursor(path, stored, 100)):
        assert read(cursor) == list(range(110, 130))
        cursor.close()
