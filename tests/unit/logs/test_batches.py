"""A long log is read in batches, a block in each turn of the loop, and no faster than its reader takes it."""

import asyncio
import threading
from contextlib import aclosing, asynccontextmanager

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from cluster.errors import Unavailable
from cluster.protocol.log_lines import FRAME, GAP, LogEntry, chunk_weight, entries_of, framed, packed
from cluster.protocol.log_search import WINDOW
from cluster.protocol.messages import LogCancel, LogChunk, LogRead, LogRequest
from manager.dispatcher.queries.logs import MAX_BUFFERED, LogBroker
from shoal.daemon.agent.task_logs import TaskLogs
from tests.fakes.clock import settle
from worker.agent.log_server import LogServer
from worker.logs import files
from worker.logs.cursor import Cursor, Position
from worker.logs.format import Joiner, parse_line
from worker.logs.reader import LogQuery, read_batches
from worker.logs.rotation import compress

BLOCK_LINES = 1500
REQUEST = LogRequest(request=0, task_ids=(), window=WINDOW)


def write(folder, per_file, count=1, text=b""):
    """Write numbered lines to so many files, and return the newest."""
    path = folder / "container.log"
    for age in range(count):
        first = (count - 1 - age) * per_file
        lines = (
            b"2023-11-14T22:13:20.%09d+00:00 stdout F %s%d\n" % (n, text, n)
            for n in range(first, first + per_file)
        )
        (folder / f"container.log.{age}" if age else path).write_bytes(b"".join(lines))
    return path


@asynccontextmanager
async def lines_of_each_turn(monkeypatch):
    """Count the lines that are read from files in each turn of the loop."""
    counts, read = [0], files.Tail.read

    def counted(tail):
        lines = read(tail)
        counts[-1] += len(lines)
        return lines

    async def turn():
        while True:
            await asyncio.sleep(0)
            if counts[-1]:
                counts.append(0)

    monkeypatch.setattr(files.Tail, "read", counted)
    turning = asyncio.create_task(turn())
    yield counts
    turning.cancel()


@pytest.mark.parametrize("query", [LogQuery(), LogQuery(tail=15_000), LogQuery(tail=10**9)])
async def test_many_readers_together_take_few_blocks_in_a_turn(tmp_path, monkeypatch, query):
    path = write(tmp_path, 7000, 3)

    async def read():
        return [int(each.data) async for batch in read_batches(path, query) for each in batch]

    async with lines_of_each_turn(monkeypatch) as counts:
        results = await asyncio.gather(*(read() for _ in range(5)))
    assert results == [list(range(6000 if query.tail == 15_000 else 0, 21_000))] * 5
    assert 0 < max(counts) <= 3 * BLOCK_LINES  # one, or two where a line of waiting readers begins anew


async def test_a_short_tail_reads_only_the_end_also_of_a_cut_file(tmp_path, monkeypatch):
    path = write(tmp_path, 30_000, 2)
    files.cut(tmp_path / "container.log.1", 1000)
    async with lines_of_each_turn(monkeypatch) as counts:
        assert [len(batch) async for batch in read_batches(path, LogQuery(tail=3))] == [3]
    assert sum(counts) < 15_000
    lines = [int(each.data) async for batch in read_batches(path, LogQuery(tail=30_005)) for each in batch]
    assert lines == list(range(29_995, 60_000))


async def test_compressed_files_are_unpacked_beside_the_loop(tmp_path, monkeypatch):
    path, open_plain, threads = write(tmp_path, 10, 4), files._open_plain, set()
    compress(path)

    def noted(file):
        if file.suffix == ".gz":
            threads.add(threading.current_thread())
        return open_plain(file)

    monkeypatch.setattr(files, "_open_plain", noted)
    assert sum([len(batch) async for batch in read_batches(path, LogQuery())]) == 40
    assert sum([len(batch) async for batch in read_batches(path, LogQuery(tail=35))]) == 35
    first, second = Cursor(path, Position(), 100), Cursor(path, Position(), 100)
    await second.seek((await first.next()).start.after(3))
    assert len((await second.next()).entries) == 7
    first.close(), second.close()
    assert threads
    assert threading.current_thread() not in threads


raw_lines = st.tuples(
    st.sampled_from([b"2023-11-14T22:13:20", b"2023-11-14T22:13:21", b"2023-13-14T22:13:20"]),
    st.sampled_from([b".000000001", b".999999999", b".5", b".00000000x", b".0000_0001", b""]),
    st.sampled_from([b"+00:00", b"+00:00", b"-01:00", b"Z"]),
    st.sampled_from(
        [b" stdout F ", b" stdout F ", b" stderr F ", b" stdout P ", b" stderr P ", b" stdout F"]
    ),
    st.sampled_from([b"", b"a", b" stdout F b"]),
).map(b"".join)


@given(st.lists(st.lists(raw_lines, min_size=1, max_size=3).map(lambda lines: lines * 2), max_size=8))
def test_a_batch_is_parsed_as_its_lines_are(groups):
    raws, one, many = [raw for group in groups for raw in group], Joiner(), Joiner()
    wanted = [entry for raw in raws if (line := parse_line(raw)) and (entry := one.add(line))]
    assert (many.add_all(raws), many.rest()) == (wanted, one.rest())


def test_each_line_has_its_frame_and_long_details_make_no_long_piece():
    entries = [LogEntry(10**9 + 5, 1, b"a\n"), LogEntry(10**9 + 5, 2, b"b\n"), LogEntry(10**9 + 6, 1, b"c")]
    lines = [b"1970-01-01T00:00:01.00000000%dZ k=v %s" % (each.timestamp % 10, each.data) for each in entries]
    frames = [FRAME.pack(each.stream, len(line)) + line for each, line in zip(entries, lines, strict=True)]
    assert list(framed(entries, raw=False, timestamps=True, details=b"k=v ")) == [b"".join(frames)]
    assert list(framed(entries, raw=True)) == [b"a\nb\nc"]
    assert len(list(framed(entries, raw=True, details=bytes(1 << 20)))) == 3


def test_a_damaged_batch_is_named():
    chunk = LogChunk(request=0, task_id="t", timestamp=0, stream=0, data=b"")
    assert entries_of(packed(chunk, [LogEntry(1, 2, b"x")])) == [LogEntry(1, 2, b"x")]
    with pytest.raises(Unavailable, match="task t arrived damaged"):
        entries_of(replace(chunk, packed=True))


class Node:
    """A node whose tasks all have this log, with both ends of its session."""

    def __init__(self, broker, path):
        self.id = self.node_id = "n"
        self.broker, self.path, self.sent = broker, path, []
        self.server = LogServer(TaskLogs(self))
        self.server.reset(self.Channel(self))

    class Channel:
        def __init__(self, node):
            self.node = node

        async def send(self, message):
            if isinstance(message, LogChunk):
                self.node.sent.append(chunk_weight(message))
                self.node.broker.chunk(self.node, message)
            else:
                self.node.broker.ended(self.node, message)

    def batches(self, id, query):
        return read_batches(self.path, query)

    def send(self, message):
        if isinstance(message, LogCancel):
            self.server.cancel(message.request)
        elif isinstance(message, LogRead):
            self.server.read(message)
        else:
            self.server.begin(message)

    def read(self, request=REQUEST, tasks=("t",)):
        return aclosing(self.broker.read(request, {"n": ("n", tasks)}, lambda _: self))


async def test_a_node_waits_for_a_slow_reader_however_long_the_logs_are(tmp_path):
    node = Node(LogBroker(), write(tmp_path, 5000, text=b" " * 1000))
    lines, read = {"t": [], "u": []}, 0
    async with node.read(tasks=tuple(lines)) as chunks:
        async for chunk in chunks:
            await settle()
            assert sum(node.sent) - read <= WINDOW + max(node.sent)
            read += chunk_weight(chunk)
            lines[chunk.task_id] += [int(each.data) for each in entries_of(chunk)]
    assert read > MAX_BUFFERED
    assert len(node.sent) < 200
    assert lines == {task: list(range(5000)) for task in "tu"}


async def test_a_request_without_a_window_goes_line_by_line(tmp_path):
    node = Node(LogBroker(), write(tmp_path, 3000))
    async with node.read(replace(REQUEST, window=0)) as chunks:
        assert [int(chunk.data) async for chunk in chunks] == list(range(3000))


async def test_a_request_without_a_window_fails_a_reader_that_is_too_slow(tmp_path):
    node = Node(LogBroker(), write(tmp_path, 9000, text=b" " * 1000))
    async with node.read(replace(REQUEST, window=0)) as chunks:
        await anext(chunks)
        while sum(node.sent[1:]) <= MAX_BUFFERED + node.sent[0]:
            if not node.server._requests:
                break
            await asyncio.sleep(0)
        with pytest.raises(Unavailable, match="too slow"):
            _ = [chunk async for chunk in chunks]


@pytest.mark.parametrize("stderr", [True, False])
async def test_a_waiting_reader_hears_of_lines_that_rotation_took(tmp_path, stderr):
    source = TaskLogs(Node(LogBroker(), write(tmp_path, 2, 3)))
    chunks = source.read("t", replace(REQUEST, stderr=stderr))
    lines = [each.data for each in entries_of(await anext(chunks))]
    for age in (1, 2):
        (tmp_path / f"container.log.{age}").unlink()
    lines += [each.data for each in entries_of(await anext(chunks))]
    assert lines == [b"0\n", b"1\n", *[GAP] * stderr, b"4\n", b"5\n"]
    with pytest.raises(StopAsyncIteration if stderr else Unavailable):
        await anext(chunks)
