"""This is the client's end of a tunnel to a task (cluster/protocol/frames.py), which threads share."""

import selectors
import socket
import threading
from collections.abc import Mapping
from contextlib import suppress
from queue import SimpleQueue
from typing import Self
from urllib.parse import unquote

from cluster.errors import ShoalError, Unavailable
from cluster.protocol.frames import MAX_CHANNELS, MAX_PAYLOAD, WINDOW, Frame, FrameParser, Kind
from shoal.client.engine.errors import Closed
from shoal.client.engine.requests import Engine, Json
from shoal.client.engine.waits import WAITS

_LOOK_SECONDS = 1.0
_Selector = getattr(selectors, "PollSelector", selectors.SelectSelector)


class Lost(Unavailable):
    """The tunnel has ended before its work did."""


class Channel:
    """A channel is one two-way stream of a tunnel. One thread may receive while another one writes."""

    def __init__(self, tunnel: "Tunnel", number: int) -> None:
        self._tunnel, self.number = tunnel, number
        self._arrived: SimpleQueue[Frame | ShoalError] = SimpleQueue()
        self._changed = threading.Condition()
        self._credit, self._consumed = WINDOW, 0
        self._error: ShoalError | None = None

    def receive(self) -> Frame:
        """Return the node's next frame. Raises Closed or Lost, after all that came before."""
        frame = self._arrived.get()
        if isinstance(frame, ShoalError):
            self._arrived.put(frame)
            raise frame
        if frame.kind in (Kind.DATA, Kind.STDERR):
            WAITS.transferred += len(frame.payload)
            self._consumed += len(frame.payload)
            if self._consumed >= WINDOW // 4:
                self.send(Kind.CREDIT, self._consumed.to_bytes(4))
                self._consumed = 0
        return frame

    def write(self, data: bytes) -> None:
        """Send data, as fast as the other end consumes it. Raises Closed or Lost."""
        while data:
            with self._changed:
                self._changed.wait_for(lambda: self._credit or self._error)
                if self._error is not None:
                    raise self._error
                size = min(len(data), self._credit, MAX_PAYLOAD)
                self._credit -= size
            self.send(Kind.DATA, data[:size])
            WAITS.transferred += size
            data = data[size:]

    def send(self, kind: Kind, payload: bytes = b"") -> None:
        """Send a frame that needs no credit. If the tunnel is lost, `receive` says so."""
        if self._error is None:
            self._tunnel.send(Frame(kind, self.number, payload))

    def close(self) -> None:
        """Give the channel up."""
        self.send(Kind.CLOSE)
        self.deliver(Closed("the connection was closed"))
        self._tunnel.forget(self)

    def deliver(self, news: Frame | ShoalError) -> None:
        """Take what the tunnel has for this channel."""
        with self._changed:
            if isinstance(news, ShoalError):
                self._error = self._error or news
            if isinstance(news, Frame) and news.kind == Kind.CREDIT:
                self._credit += int.from_bytes(news.payload)
            else:
                self._arrived.put(news)
            self._changed.notify_all()


def _not_ready(sock: socket.socket) -> tuple[type[OSError], ...]:
    """Return the errors by which a socket says that it would block."""
    if type(sock) is socket.socket:
        return (BlockingIOError,)
    import ssl  # only a connection with TLS waits for it

    return BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError


class Tunnel:
    """A tunnel leads to one task. `main` is the channel of a command or a copy; `task` is the task's name."""

    def __init__(self, sock: socket.socket, headers: Mapping[str, str]) -> None:
        self.task = unquote(headers.get("x-shoal-task", ""))
        self.node = unquote(headers.get("x-shoal-node", ""))
        self.retired = False
        """New connections belong to another tunnel."""
        self._socket = sock
        self._again = _not_ready(sock)
        sock.setblocking(False)
        self._using = threading.Lock()  # TLS allows one call at a time
        self._sending = threading.Lock()
        self._lost: Lost | None = None
        self._last = 0
        self.main = Channel(self, 0)
        self._channels = {0: self.main}
        threading.Thread(target=self._read, daemon=True).start()
        self.main.send(Kind.OPEN)

    @classmethod
    def open(cls, engine: Engine, request: Json) -> Self:
        """Open a tunnel; `request` is a `TunnelRequest`. Raises EngineError, Unreachable."""
        return cls(*engine.upgrade("/shoal/tunnel", request))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    @property
    def full(self) -> bool:
        """Return whether the tunnel has no room for another connection."""
        return len(self._channels) > MAX_CHANNELS

    def channel(self) -> Channel:
        """Return a new channel."""
        with self._using:
            self._last += 1
            made = self._channels[self._last] = Channel(self, self._last)
        if self._lost is not None:
            made.deliver(self._lost)
        return made

    def forget(self, channel: Channel) -> None:
        """Drop a channel that is closed. A retired tunnel ends with its last connection."""
        self._channels.pop(channel.number, None)
        self._end_if_idle()

    def retire(self) -> None:
        """Let the tunnel end as soon as it carries no connection."""
        self.retired = True
        self._end_if_idle()

    def _end_if_idle(self) -> None:
        if self.retired and len(self._channels) <= 1:
            self.close()

    def close(self) -> None:
        """End the tunnel. The node ends what still runs for it."""
        self.retired = True
        with self._using, self._socket, suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)

    def send(self, frame: Frame) -> None:
        """Send a frame, unless the tunnel is lost."""
        data = memoryview(frame.encoded())
        with self._sending, suppress(OSError, ValueError):
            while data:
                try:
                    with self._using:
                        data = data[self._socket.send(data) :]
                except self._again:
                    self._wait(selectors.EVENT_WRITE)

    def _wait(self, event: int) -> None:
        with _Selector() as selector:
            selector.register(self._socket, event)
            selector.select(_LOOK_SECONDS)

    def _receive(self) -> bytes:
        while True:
            try:
                with self._using:
                    return self._socket.recv(2 * MAX_PAYLOAD)
            except self._again:
                self._wait(selectors.EVENT_READ)

    def _read(self) -> None:
        parser = FrameParser()
        with suppress(OSError, ValueError, ShoalError):
            while data := self._receive():
                for frame in parser.feed(data):
                    self._dispatch(frame)
        self._lost = Lost(f"the connection to task {self.task} on node {self.node} was lost")
        self.close()
        for channel in list(self._channels.values()):
            channel.deliver(self._lost)

    def _dispatch(self, frame: Frame) -> None:
        if frame.kind == Kind.RETIRED:
            self.retire()
        elif (channel := self._channels.get(frame.channel)) is not None:
            closed = frame.kind == Kind.CLOSE
            channel.deliver(Closed(frame.payload.decode(errors="replace")) if closed else frame)
