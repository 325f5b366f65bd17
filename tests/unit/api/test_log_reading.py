"""A task's log that breaks off is read on from where it was, each piece once."""

from collections.abc import AsyncIterator, Sequence

import pytest

from cluster.errors import Unavailable
from cluster.objects import Task
from cluster.protocol.log_lines import GAP, entries_of, packed
from cluster.protocol.messages import LogChunk, LogRequest
from manager.api.monitoring.log_follow import read_on
from tests.fakes.clock import ManualClock
from tests.unit.api.manager import LoneManager

FOLLOW = LogRequest(request=0, task_ids=(), follow=True, tail=2)


class Breaking(LoneManager):
    """Has this log; each reading breaks off after so many pieces, the last does not."""

    def __init__(self, times: Sequence[int], breaks: Sequence[int]) -> None:
        super().__init__()
        self.clock: ManualClock = ManualClock()
        self.log = [
            LogChunk(request=0, task_id="t", timestamp=time, stream=1, data=str(number).encode())
            for number, time in enumerate(times)
        ]
        self.breaks = list(breaks)

    async def logs(self, query: LogRequest) -> AsyncIterator[LogChunk]:
        self.log_requests.append(query)
        wanted = [chunk for chunk in self.log if chunk.timestamp >= query.since]
        wanted = wanted if query.tail < 0 else wanted[-query.tail :]
        ends = self.breaks.pop(0) if self.breaks else len(wanted) + 1
        for chunk in wanted[:ends]:
            yield chunk
        if ends <= len(wanted):
            raise Unavailable("the connection to node w1 was lost")


async def read(manager: Breaking, query: LogRequest) -> str:
    await manager.store.update(lambda tx: tx.create(Task(id="t")))
    found = ""
    async for chunk in read_on(manager, "t", query):
        found += chunk.data.decode()
    return found


class Impatient(ManualClock):
    """Whoever sleeps wakes at once."""

    async def sleep(self, nanoseconds: int) -> None:
        self._passed += nanoseconds


@pytest.mark.parametrize("breaks", [[], [0], [3], [3, 1, 2], [2, 2, 0, 4], [5, 5, 5]])
async def test_each_piece_comes_once(breaks: list[int]) -> None:
    # One read of a pipe is one time: a break may fall among pieces that share it.
    manager = Breaking([5, 7, 7, 7, 7, 9, 9], breaks)
    manager.clock = Impatient()
    every = LogRequest(request=0, task_ids=(), follow=True)
    assert await read(manager, every) == "0123456"


@pytest.mark.parametrize(("oldest", "wanted"), [(1, "01234"), (3, f"01{GAP.decode()}34")])
async def test_a_line_tells_of_what_rotation_took_during_a_break(oldest: int, wanted: str) -> None:
    class Rotating(Impatient):
        async def sleep(self, nanoseconds: int) -> None:
            del manager.log[:oldest]

    manager = Breaking([1, 2, 3, 4, 4], [2])
    manager.clock = Rotating()
    assert await read(manager, LogRequest(request=0, task_ids=(), follow=True)) == wanted


@pytest.mark.parametrize("breaks", [[1], [1, 1, 2], [2, 1]])
async def test_each_line_of_packed_chunks_comes_once(breaks: list[int]) -> None:
    class Packing(Breaking):
        async def logs(self, query: LogRequest) -> AsyncIterator[LogChunk]:
            wanted = [entries_of(chunk)[0] for chunk in self.log if chunk.timestamp >= query.since]
            ends = 3 * self.breaks.pop(0) if self.breaks else len(wanted) + 1
            for first in range(0, min(ends, len(wanted)), 3):
                yield packed(self.log[0], wanted[first : first + 3])
            if ends <= len(wanted):
                raise Unavailable("the connection to node w1 was lost")

    manager = Packing([5, 7, 7, 7, 7, 9, 9], breaks)
    manager.clock = Impatient()
    await manager.store.update(lambda tx: tx.create(Task(id="t")))
    chunks = read_on(manager, "t", LogRequest(request=0, task_ids=(), follow=True))
    assert b"".join([each.data async for chunk in chunks for each in entries_of(chunk)]) == b"0123456"


async def test_the_tail_is_counted_once() -> None:
    manager = Breaking([1, 2, 3, 4], [0, 1])
    manager.clock = Impatient()
    assert await read(manager, FOLLOW) == "23"
    assert [(query.tail, query.since) for query in manager.log_requests] == [(2, 0), (2, 0), (-1, 3)]


@pytest.mark.parametrize("query", [FOLLOW, LogRequest(request=0, task_ids=())])
async def test_what_stays_out_of_reach_is_given_up(query: LogRequest) -> None:
    manager = Breaking([1], [0] * 1000)
    manager.clock = Impatient()
    with pytest.raises(Unavailable, match="w1"):
        await read(manager, query)
    assert len(manager.log_requests) == (61 if query.follow else 1)
