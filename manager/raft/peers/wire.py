"""Defines Raft's messages: msgpack structs in length-prefixed frames. Nothing is unpickled."""

import logging
import struct
from typing import get_args

import msgspec

from cluster.protocol.codec import UNREADABLE

log = logging.getLogger("shoal.raft.wire")

ALPN = "shoal-raft/1"
MAX_FRAME = 24 << 20
"""This limit exceeds the largest legal message: a batch of entries plus one entry."""

_LENGTH = struct.Struct("<I")


class Message(msgspec.Struct, tag_field="t", tag=str.lower, omit_defaults=True):
    """This is the base class of all messages."""


class Hello(Message):
    """The dialling side sends this first frame, with the address at which it can be dialled back.

    generation: that of forced new clusters, as far as the dialler knows; -1 if it is no member (yet).
    format: the newest that the dialler's version reads; versions name it from the seventh on.
    """

    address: str
    generation: int  # always sent, as 0.5.0 takes a manager without it for an older one
    format: int = 0


class Welcome(Message):
    """The accepting side sends this first frame if the dialler may speak."""


class Refused(Message):
    """The accepting side sends this as its only frame, with the reason for refusing the dialler.

    generation: not 0 when the dialler was left behind by the forced new cluster of that number.
    """

    reason: str
    generation: int = 0


class RequestVote(Message):
    """A candidate requests a vote in this term."""

    term: int
    last_log_index: int
    last_log_term: int


class Vote(Message):
    """The sender grants its vote in this term."""

    term: int


class RequestPreVote(Message):
    """A node asks whether it would get a vote in this term, which has not started yet."""

    term: int
    last_log_index: int
    last_log_term: int


class PreVote(Message):
    """The sender says whether it would grant its vote, and gives its own term."""

    term: int
    granted: bool
    own_term: int


class AppendEntries(Message):
    """The leader sends the entries after (previous_index, previous_term), and its commit index.

    election_timeout: the ns for which followers are to wait for it, if that is longer than usual.
    """

    term: int
    commit_index: int
    previous_index: int
    previous_term: int
    entries: list[tuple[bytes, int, int]]
    election_timeout: int = 0


class Heartbeat(Message):
    """The leader sends a heartbeat when it has nothing that fits this follower's log right now.

    confirmed: answers a Progress that asked; all writes acknowledged before are at or before this index.
    """

    term: int
    asked: int = 0
    confirmed: int = 0


class SnapshotChunk(Message):
    """The leader sends a chunk of its snapshot at `index`, starting at byte `offset` of the file."""

    term: int
    index: int
    offset: int
    data: bytes
    last: bool


class Progress(Message):
    """A follower answers its leader of `term` with its progress.

    success: the log durably matches the leader's before next_index. reset: send from next_index on. full: the
    follower's disk is full, and it takes no entries until it has space again. asked: not 0 if the follower
    wants a confirmed index; this time of its own clock comes back with the index.
    """

    term: int
    next_index: int
    reset: bool = False
    success: bool = False
    asked: int = 0
    full: bool = False


class TimeoutNow(Message):
    """The leader transfers leadership: the receiver must start an election at once."""

    term: int


class HigherTerm(Message):
    """The sender tells a stale leader of a newer term."""

    term: int


class ConfirmLeader(Message):
    """The leader asks whether a member still follows it in this term."""

    term: int
    round: int


class LeaderConfirmed(Message):
    """A member confirms that it still follows the leader in this term."""

    term: int
    round: int


AnyMessage = (
    Hello
    | Welcome
    | Refused
    | RequestVote
    | Vote
    | RequestPreVote
    | PreVote
    | AppendEntries
    | Heartbeat
    | SnapshotChunk
    | Progress
    | TimeoutNow
    | HigherTerm
    | ConfirmLeader
    | LeaderConfirmed
)

_encoder = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(AnyMessage)
_KINDS = {kind.__struct_config__.tag for kind in get_args(AnyMessage)}


def encode(message: Message) -> bytes:
    """Encode a message as one frame."""
    body = _encoder.encode(message)
    return _LENGTH.pack(len(body)) + body


class BadFrame(Exception):
    """The peer sent something that isn't a message."""


class _Tag(msgspec.Struct):
    t: str


def _message(frame: bytes) -> AnyMessage | None:
    """The message in a frame; None for a kind that only a newer version has (docs/concepts/versions.md)."""
    try:
        message: AnyMessage = _decoder.decode(frame)
        return message
    except UNREADABLE as error:
        if _kind(frame) in (None, *_KINDS):
            raise BadFrame(str(error)) from error
        log.info("skipping a message of an unknown kind", extra={"reason": str(error)})
        return None


def _kind(frame: bytes) -> str | None:
    try:
        return msgspec.msgpack.decode(frame, type=_Tag).t
    except (msgspec.MsgspecError, UnicodeDecodeError):
        return None


class FrameReader:
    """The reader splits a byte stream into messages."""

    def __init__(self) -> None:
        self._buffer = bytearray()

    def feed(self, data: bytes) -> list[AnyMessage]:
        """Return the messages that these bytes complete. Raises BadFrame."""
        buffer = self._buffer
        buffer += data
        messages: list[AnyMessage] = []
        offset = 0
        while len(buffer) - offset >= _LENGTH.size:
            (length,) = _LENGTH.unpack_from(buffer, offset)
            if length > MAX_FRAME:
                raise BadFrame(f"a frame of {length} bytes")
            start = offset + _LENGTH.size
            if len(buffer) - start < length:
                break
            message = _message(bytes(buffer[start : start + length]))
            if message is not None:
                messages.append(message)
            offset = start + length
        del buffer[:offset]
        return messages
