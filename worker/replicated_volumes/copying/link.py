"""Defines the messages and frames that two nodes exchange about a replicated volume.

The node with the data says HELLO, the other gives an Order. Data follows in one direction or both, and each
side ends its part with an outcome: so a stream that breaks off is never taken for a whole one.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Literal, TypeVar

import msgspec

from cluster.cancellation import cancel_and_wait
from cluster.errors import ShoalError
from cluster.objects.data_claim import DataMark
from cluster.objects.restore import Earlier
from cluster.rbac import SHOAL, Caller
from worker.replicated_volumes.copying.pipes import CopyFailed, Stream

T = TypeVar("T")
HELLO = b"shoal-volume/2"
KEEPALIVE_SECONDS, IDLE_TIMEOUT_SECONDS = 10.0, 60.0
_MESSAGE, _DATA, _END, _ALIVE = b"m", b"d", b"e", b"k"
BROKEN = "the connection to the other node broke off"

Action = Literal[
    "copy",
    "move",
    "export",
    "import",
    "convert",
    "restore",
    "discard",
    "list-local",
    "read-local",
    "write-local",
    "room-local",
    "remove-local",
    "group",
    "capture",
    "put-back",
]
Purpose = Literal["renew", "prepare", "last"]


class Order(msgspec.Struct, frozen=True):
    """An Order is the request of the connecting node.

    Of a copy: `purpose` says whether it renews a copy, prepares a move, or ends one; `still`: it must be of
    one moment, whatever that costs; `bases` are the Btrfs snapshots that the node has, None if it takes none.
    """

    action: Action
    purpose: Purpose = "renew"
    still: bool = False
    bases: tuple[str, ...] | None = None
    set_aside: str = ""
    force: bool = False
    ticket: str = ""
    user: Caller = SHOAL
    options: dict[str, str] = {}
    labels: dict[str, str] = {}
    sync: bool = False
    """See `Located.sync`."""
    measure_for: int | None = None
    """With this, `list-local` is answered by a `Listing`, whose sizes may take so long (ns)."""
    used_at: int = 0
    """`write-local` counts as a task's use at this time."""
    mark: DataMark | None = None
    """`write-local` gives the data this mark."""
    seeded: str | None = None
    """`write-local` gives the data this record (`worker.volumes.seed_records`)."""
    after: str | None = None
    """Only a move has this. Its copy is as this pass has left it; "" if unknown."""
    stamp: str = ""
    """The data that a write or `put-back` displaces gets this stamp, and the order is safe to repeat."""
    earlier: Earlier = Earlier.UNKNOWN
    """`put-back` undoes the write whose stamp is `set_aside`, before which the volume had this."""
    keep: bool = False
    """`put-back` keeps the displaced files even if they are a backup's, and untouched."""
    unmarked: bool = False
    """`put-back` only records the `mark`: the data guard had refused these files, and must do so again."""


class Offer(msgspec.Struct, frozen=True):
    """An offer says how a copy is sent: as the named Btrfs snapshot, or else as file stamps and then by
    rsync. `whole` means that it is a point-in-time copy."""

    whole: bool
    snapshot: str = ""


class Done(msgspec.Struct, frozen=True):
    """A user's order is carried out; `set_aside` names the data that was there before."""

    set_aside: str = ""
    warnings: tuple[str, ...] = ()
    seeded: bool = False
    """The data has the order's record. Only 0.5.0 reads this."""
    unchanged: bool = False
    """`put-back` has found that the write did not happen."""
    removed: bool = False
    """`put-back` has removed a local volume that the write had created."""
    generation: int = 0
    """After `put-back`, the node reports a mark of this generation for the local volume; 0: none."""


class LinkBroken(CopyFailed):
    """The connection to the other node broke off."""


class _Outcome(msgspec.Struct, frozen=True):
    error: str = ""
    status: int = 500


_BROKEN = _Outcome(BROKEN, 503)


class Link:
    """A link adds messages and outcomes to a stream. As a Stream, it carries data up to the next outcome."""

    def __init__(self, stream: Stream, frames: AsyncIterator[bytes]) -> None:
        self._stream, self._frames = stream, frames
        self._outcome: _Outcome | None = None
        self._sending = asyncio.Lock()
        self.watch: Callable[[bytes], Awaitable[None]] | None = None
        """This callback sees each chunk first, and ends the part by raising ShoalError or OSError."""

    async def send_message(self, message: msgspec.Struct) -> None:
        """Send a message. Raises OSError."""
        await self._send(_MESSAGE + msgspec.json.encode(message))

    async def hear(self, kind: type[T]) -> T:
        """Return the next message. Raises ShoalError with the other node's reason."""
        frame = await self._next()
        if frame is None:
            self._raise()
        try:
            return msgspec.json.decode((frame or b"")[1:], type=kind)
        except msgspec.DecodeError as error:
            raise CopyFailed(
                f"the other node sent a message that this version can't read: {error}"
            ) from error

    async def send(self, data: bytes) -> None:
        """Send data. Raises OSError."""
        await self._send(_DATA + data)

    def __aiter__(self) -> "Link":
        return self

    async def __anext__(self) -> bytes:
        if (frame := await self._next()) is None:
            raise StopAsyncIteration
        try:
            if self.watch is not None:
                await self.watch(frame[1:])
        except (ShoalError, OSError) as error:
            self._outcome = _Outcome(str(error))
            raise StopAsyncIteration from error
        return frame[1:]

    async def end(self, error: Exception | None = None) -> None:
        """End this node's part. Raises OSError."""
        outcome = _Outcome()
        if error is not None:
            outcome = _Outcome(str(error) or type(error).__name__, getattr(error, "status", 500))
        await self._send(_END + msgspec.json.encode(outcome))

    async def ended(self) -> None:
        """Wait for the end of the other node's part. Raises ShoalError unless that went well."""
        async for _ in self:
            pass
        self._raise()
        self._outcome = None

    def check(self) -> None:
        """Raise ShoalError if the other node's part has failed by now: that says more than what follows."""
        self._raise()

    async def keep_alive(self) -> None:
        """Send keepalive frames until cancelled."""
        with contextlib.suppress(OSError):
            while True:
                await asyncio.sleep(KEEPALIVE_SECONDS)
                await self._send(_ALIVE)

    def _raise(self) -> None:
        if self._outcome is not None and self._outcome.error:
            error = (LinkBroken if self._outcome is _BROKEN else CopyFailed)(self._outcome.error)
            error.status = self._outcome.status
            raise error

    async def _send(self, frame: bytes) -> None:
        async with self._sending:
            await self._stream.send(frame)

    async def _next(self) -> bytes | None:
        """Return the next message or data; None at the end of a part."""
        while self._outcome is None:
            try:
                async with asyncio.timeout(IDLE_TIMEOUT_SECONDS):
                    frame = await anext(self._frames, b"")
                if frame.startswith(_END):
                    self._outcome = msgspec.json.decode(frame[1:], type=_Outcome)
            except (OSError, msgspec.DecodeError):  # a timeout, too
                frame = b""
            if not frame:
                self._outcome = _BROKEN
            elif frame.startswith((_MESSAGE, _DATA)):
                return frame
        return None


@contextlib.asynccontextmanager
async def linked(stream: Stream, frames: AsyncIterator[bytes]) -> AsyncIterator[Link]:
    """Keep a link alive. `frames` iterates over the stream."""
    link = Link(stream, frames)
    alive = asyncio.create_task(link.keep_alive())
    try:
        yield link
    finally:
        await cancel_and_wait(alive)
