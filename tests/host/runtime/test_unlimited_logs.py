"""A container that was created without a log limit gets one, and keeps what it wrote before the upgrade."""

import asyncio
from pathlib import Path

import pytest

from tests.host.runtime.conftest import Node
from tests.support.runtime_conformance import MakeConfig
from worker.logs.files import log_files, rotating_files
from worker.logs.reader import LogQuery
from worker.migrations.chain import migrate
from worker.runtime.oci import OCIRuntime

pytestmark = pytest.mark.host
LINE = 8000
BURST = f"n=$((n+1)); yes $n$(printf %0{LINE}d 0) | head -n $lines; echo end $n"
"""Each line begins with the number of its burst."""


async def test_a_running_containers_log_outlasts_every_rotation(
    node: Node, config: MakeConfig, tmp_path: Path
) -> None:
    async def until(condition: object) -> None:
        async with asyncio.timeout(120):
            while not await condition():  # type: ignore[operator]
                await asyncio.sleep(0.1)

    async def burst(runtime: OCIRuntime | None, number: int) -> None:
        async def is_rotated() -> bool:
            return path.exists() and path.stat().st_size < 10_000_000 and await has_ended()

        async def has_ended() -> bool:
            return any(b"end %d\n" % number in file.read_bytes()[-80:] for file in log_files(path)[-2:])

        (path.parent / "upper" / f"go{number}").touch()
        await until(is_rotated if runtime else has_ended)

    wait = "until ls / | grep -q go$((n+1)); do sleep 0.1; done"
    made = config(
        "sh", "-c", f"n=0; for lines in 5000 1500 1500 1500 1500; do {wait}; {BURST}; done; sleep 999"
    )
    first = await node.runtime()
    await first.create(made)
    await first.start_container(made.id)
    path = first.log_path(made.id)
    await first.close()
    await burst(None, 1)  # 40 MB, which nothing rotates

    migrate(tmp_path, tmp_path / "exec")
    runtime = await node.runtime()
    for number in range(2, 6):
        await until(lambda: asyncio.to_thread(path.exists))
        await burst(runtime, number)
    migrate(tmp_path, tmp_path / "exec")

    lines = [entry.data async for entry in runtime.logs(made.id, LogQuery())]
    assert lines[:5001] == [b"1" + b"0" * LINE + b"\n"] * 5000 + [b"end 1\n"]
    assert lines[-1] == b"end 5\n"
    assert b"end 2\n" not in lines
    assert len(rotating_files(path)) == 3
    assert len(log_files(path)) == 4
