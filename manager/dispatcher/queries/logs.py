"""Gathers container logs over the agents' sessions, for a reader at the managers."""

import asyncio
import itertools
from collections import Counter
from collections.abc import AsyncGenerator, Callable, Collection, Mapping, Sequence
from contextlib import ExitStack, aclosing
from dataclasses import dataclass, field

from msgspec.structs import replace

from cluster.errors import Unavailable
from cluster.protocol.log_lines import chunk_weight, matches_of
from cluster.protocol.log_merge import merged
from cluster.protocol.log_search import WINDOW
from cluster.protocol.messages import LogCancel, LogChunk, LogEnd, LogRead, LogRequest
from manager.dispatcher.session import Session

INCOMPLETE = "warning: incomplete log stream. some logs could not be retrieved for the following reasons: "
"""This message copies SwarmKit's."""
MAX_BUFFERED = 8 << 20
"""The nodes' windows share this many bytes for a slow reader."""


@dataclass
class _Stream:
    """One reader. `open` maps session ids to the node's name; `failures` name nodes that gave no logs."""

    number: int
    failures: list[str]
    window: int
    search: bool
    open: dict[str, str] = field(default_factory=dict)
    asked: list[Session] = field(default_factory=list)
    queue: asyncio.Queue[tuple[Session, LogChunk] | None] = field(default_factory=asyncio.Queue)
    buffered: Counter[str] = field(default_factory=Counter)
    """This weight is queued: by session for packed chunks, and under "" for all others."""

    def end(self, session_id: str, failure: str = "") -> None:
        """Nothing more comes from this session."""
        if self.open.pop(session_id, None) is None:
            return
        if failure:
            self.failures.append(failure)
        if not self.open:
            self.queue.put_nowait(None)

    async def chunks(self, *, paced: bool = False) -> AsyncGenerator[LogChunk, None]:
        """Yield the chunks as they arrive. A node waits to hear that packed ones were read; `paced`: all."""
        read: Counter[str] = Counter()
        while self.open or not self.queue.empty():
            if (queued := await self.queue.get()) is None:
                return
            session, chunk = queued
            weight = chunk_weight(chunk)
            self.buffered[session.id if chunk.packed else ""] -= weight
            for each in matches_of(chunk, session.node_id) if self.search and chunk.packed else (chunk,):
                yield each
            if (paced or chunk.packed) and session.id in self.open:
                read[session.id] += weight
                if read[session.id] >= self.window // 2:
                    session.send(LogRead(request=self.number, weight=read.pop(session.id)))


class LogBroker:
    """The broker requests logs from agents and passes their chunks to the readers."""

    def __init__(self) -> None:
        self._numbers = itertools.count(1)
        self._streams: dict[int, _Stream] = {}

    async def read(
        self,
        query: LogRequest,
        nodes: Mapping[str, tuple[str, Sequence[str]]],
        session_of: Callable[[str], Session | None],
        searching: Collection[str] = (),
    ) -> AsyncGenerator[LogChunk, None]:
        """Yield log chunks. `nodes` maps a node id to its name and the ids of its tasks; `query` has the
        options. The chunks of the nodes `searching` come first, merged by time; the others' as they arrive.

        Raises Unavailable, after all available chunks, if some nodes could not be asked or fell silent, and
        names them.
        """
        failures: list[str] = []
        if query.window:
            query = replace(query, window=min(query.window, MAX_BUFFERED // max(1, len(nodes))))
        with ExitStack() as stack:

            def ask(node_ids: Sequence[str]) -> _Stream:
                stream = _Stream(next(self._numbers), failures, query.window or WINDOW, bool(query.search))
                self._streams[stream.number] = stream
                stack.callback(self._forget, stream)
                for node_id in node_ids:
                    name, task_ids = nodes[node_id]
                    if (session := session_of(node_id)) is None:
                        failures.append(f"node {name} is not connected")
                        continue
                    stream.open[session.id] = name
                    stream.asked.append(session)
                    session.send(replace(query, request=stream.number, task_ids=tuple(task_ids)))
                return stream

            ordered = [(0, ask([id]).chunks(paced=True)) for id in searching]
            async with aclosing(merged(ordered, lambda chunk: chunk.timestamp)) as chunks:
                async for chunk in chunks:
                    yield chunk
            async with aclosing(ask([id for id in nodes if id not in searching]).chunks()) as chunks:
                async for chunk in chunks:
                    yield chunk
        if failures:
            raise Unavailable(INCOMPLETE + "; ".join(failures))

    def _forget(self, stream: _Stream) -> None:
        del self._streams[stream.number]
        for session in stream.asked:
            if session.id in stream.open:
                session.send(LogCancel(request=stream.number))

    def chunk(self, session: Session, chunk: LogChunk) -> None:
        """Queue an agent's log chunk for its reader."""
        stream = self._streams.get(chunk.request)
        if stream is None or session.id not in stream.open:
            return
        account = session.id if chunk.packed else ""
        stream.buffered[account] += chunk_weight(chunk)
        if stream.buffered[account] > MAX_BUFFERED:
            session.send(LogCancel(request=chunk.request))
            stream.end(session.id, f"the reader is too slow for node {stream.open[session.id]}")
            return
        stream.queue.put_nowait(
            (session, replace(chunk, node_id=session.node_id) if chunk.task_name else chunk)
        )

    def ended(self, session: Session, end: LogEnd) -> None:
        """Record that an agent has sent all logs of a request."""
        stream = self._streams.get(end.request)
        if stream is not None:
            name = stream.open.get(session.id, "")
            stream.end(session.id, f"node {name}: {end.error}" if end.error else "")

    def closed(self, session: Session) -> None:
        """Fail the pending log requests of a session that ended."""
        for stream in list(self._streams.values()):
            name = stream.open.get(session.id, "")
            stream.end(session.id, f"the connection to node {name} was lost")
