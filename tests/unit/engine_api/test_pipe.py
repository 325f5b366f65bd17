"""Bodies on their way between a request and a thread."""

import asyncio
import hashlib
import os
import random

import pytest

from worker.api.container import pipe


def _take(end: int, pause: int) -> str:
    digest, count = hashlib.sha256(), 0
    with open(end, "rb", buffering=0) as file:
        while piece := file.read(70_000):
            digest.update(piece)
            count += 1
            if count % pause == 0:
                os.sched_yield()
    return digest.hexdigest()


async def test_what_is_written_arrives_whole_and_in_order() -> None:
    read_end, write_end = pipe.open_pipe()
    os.set_blocking(write_end, False)
    rng, sent = random.Random(1), hashlib.sha256()
    taking = asyncio.create_task(asyncio.to_thread(_take, read_end, 3))
    for _ in range(60):
        data = rng.randbytes(rng.randrange(300_000))
        sent.update(data)
        await pipe.write(write_end, data)
    os.close(write_end)
    assert await taking == sent.hexdigest()


async def test_what_a_thread_writes_is_read_to_its_end() -> None:
    read_end, write_end = pipe.open_pipe()
    os.set_blocking(read_end, False)
    content = random.Random(2).randbytes(5_000_000)

    def give() -> None:
        with open(write_end, "wb", buffering=100_000) as file:
            file.write(content)

    giving, found = asyncio.create_task(asyncio.to_thread(give)), bytearray()
    while piece := await pipe.read(read_end, 1 << 18):
        found += piece
    await giving
    os.close(read_end)
    assert bytes(found) == content


async def test_a_reader_that_gives_up_is_told_at_once() -> None:
    read_end, write_end = pipe.open_pipe()
    os.set_blocking(write_end, False)
    writing = asyncio.create_task(pipe.write(write_end, bytes(8 << 20)))
    await asyncio.sleep(0.01)
    assert not writing.done()
    os.close(read_end)
    with pytest.raises(BrokenPipeError):
        await writing
    os.close(write_end)
