"""Implements netlink framing: attributes, messages, and a socket that sends batches."""

import errno as errors
import os
import socket
import struct
import threading
from collections.abc import Sequence
from contextlib import suppress

from netplane.errors import NetworkError

ROUTE = 0
NETFILTER = 12

REQUEST, ACK, DUMP = 0x1, 0x4, 0x300
CREATE, EXCL, APPEND, REPLACE = 0x400, 0x200, 0x800, 0x100
NESTED = 0x8000

_ERROR, _DONE = 2, 3
_SO_SNDBUFFORCE, _SO_RCVBUFFORCE = 32, 33
_SOL_NETLINK, _NETLINK_CAP_ACK, _NETLINK_EXT_ACK = 270, 10, 11
_SO_NETNS_COOKIE = 71
_BUFFER = 4 << 20
_HEADER = struct.Struct("=IHHII")
# Each message of a batch costs an acknowledgement of 36 bytes in the receive buffer.
_INTERRUPTED = 0x10  # NLM_F_DUMP_INTR
_TRIES = 100
_ANSWER_SECONDS = 30
"""The kernel answers before `send` returns, but for dumps; what takes longer never comes."""
_MAX_UNREAD = 256


class NetlinkError(NetworkError):
    """The kernel refused a message. `errno` is its reason, `index` the message's place in the batch."""

    def __init__(self, errno: int, what: str = "", index: int = 0) -> None:
        super().__init__(f"{what or 'netlink'}: {os.strerror(errno)}")
        self.errno = errno
        self.index = index


def attribute(kind: int, data: bytes) -> bytes:
    """Encode one attribute, padded to four bytes."""
    return struct.pack("=HH", 4 + len(data), kind) + data + b"\0" * (-len(data) % 4)


def nested(kind: int, *attributes: bytes) -> bytes:
    """Encode an attribute that holds other attributes."""
    return attribute(kind | NESTED, b"".join(attributes))


def u32(kind: int, value: int) -> bytes:
    """Encode a 32-bit attribute in host order."""
    return attribute(kind, struct.pack("=I", value))


def n32(kind: int, value: int) -> bytes:
    """Encode an attribute of 32 bits in network order, as netfilter has them."""
    return attribute(kind, struct.pack(">I", value & 0xFFFFFFFF))


def text(kind: int, value: str) -> bytes:
    """Encode a zero-terminated string attribute."""
    return attribute(kind, value.encode() + b"\0")


def attributes(data: bytes) -> dict[int, bytes]:
    """Decode the attributes in `data` by type, without the nested flag."""
    by_kind: dict[int, bytes] = {}
    offset = 0
    while offset + 4 <= len(data):
        length, kind = struct.unpack_from("=HH", data, offset)
        if length < 4:
            break
        by_kind[kind & 0x3FFF] = data[offset + 4 : offset + length]
        offset += (length + 3) & ~3
    return by_kind


def message(kind: int, flags: int, body: bytes) -> bytes:
    """Encode a request; its sequence number is filled in when it is sent."""
    return _HEADER.pack(_HEADER.size + len(body), kind, REQUEST | flags, 0, 0) + body


class NetlinkSocket:
    """This is a thread-safe netlink socket in the network namespace of the thread that created it.

    It keeps that namespace alive until closed.
    """

    def __init__(self, family: int) -> None:
        self._socket = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_CLOEXEC, family)
        try:
            self._socket.bind((0, 0))
            self._socket.setsockopt(_SOL_NETLINK, _NETLINK_CAP_ACK, 1)
            with suppress(PermissionError):  # only batches of changes need these; any user may read
                for option in (_SO_SNDBUFFORCE, _SO_RCVBUFFORCE):
                    self._socket.setsockopt(socket.SOL_SOCKET, option, _BUFFER)
            timeout = struct.pack("@ll", _ANSWER_SECONDS, 0)
            self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVTIMEO, timeout)
        except OSError:
            self._socket.close()
            raise
        self._lock = threading.Lock()
        self._sequence = 0

    @property
    def port(self) -> int:
        """Return the socket's netlink port id, which appears in the events of its changes."""
        return int(self._socket.getsockname()[0])

    def close(self) -> None:
        """Close the socket, which releases the namespace."""
        self._socket.close()

    def namespace_cookie(self) -> int:
        """Return the cookie of the socket's network namespace (since Linux 5.14). Raises OSError."""
        return int(struct.unpack("=Q", self._socket.getsockopt(socket.SOL_SOCKET, _SO_NETNS_COOKIE, 8))[0])

    def execute(self, messages: Sequence[bytes], what: str = "", ignore: Sequence[int] = ()) -> None:
        """Send independent messages at once; raises NetlinkError for the first that failed.

        The messages before and after a failed one are carried out. Errors in `ignore` are none.
        """
        failure: NetlinkError | None = None
        with self._lock:
            for start in range(0, len(messages), _MAX_UNREAD):
                part = messages[start : start + _MAX_UNREAD]
                for index, errno in self._exchange(part, [ACK] * len(part)):
                    if failure is None and errno not in ignore:
                        failure = NetlinkError(errno, what, start + index)
        if failure is not None:
            raise failure

    def transaction(self, begin: bytes, messages: Sequence[bytes], end: bytes, what: str = "") -> None:
        """Send one nfnetlink batch: all or nothing. Only its last message asks for an acknowledgement.

        Without messages nothing is sent: kernels before 6.10 acknowledge neither `begin` nor `end`.
        """
        if not messages:
            return
        batch = [begin, *messages, end]
        flags = [0] * len(batch)
        flags[-2] = ACK
        with self._lock:
            failed = self._exchange(batch, flags)
        if failed:
            index, errno = failed[0]
            raise NetlinkError(errno, what, index - 1)

    def dump(self, request: bytes, *, strict: bool = False) -> list[bytes]:
        """Send a dump request and return the replies (type-specific header and attributes).

        A dump's last message can carry an error, as for a missing module. `strict` raises that, too.
        """
        return self._ask(request, DUMP, strict=strict)

    def request(self, request: bytes) -> list[bytes]:
        """Send a plain request and return its one reply."""
        return self._ask(request, ACK)

    def _ask(self, request: bytes, flags: int, *, strict: bool = False) -> list[bytes]:
        """Ask until the answer is whole: where something changed meanwhile it may lack entries."""
        for _ in range(_TRIES):
            replies, interrupted = self._asked(request, flags, strict=strict)
            if not interrupted:
                break
        return replies

    def _asked(self, request: bytes, flags: int, *, strict: bool) -> tuple[list[bytes], bool]:
        replies: list[bytes] = []
        interrupted = False
        with self._lock:
            self._sequence += 1
            self._send(_stamp(request, flags, self._sequence))
            while True:
                data = self._received()
                offset = 0
                while offset < len(data):
                    length, kind, marks, sequence, _ = _HEADER.unpack_from(data, offset)
                    body = data[offset + _HEADER.size : offset + length]
                    offset += (length + 3) & ~3
                    if sequence != self._sequence:
                        continue
                    interrupted |= bool(marks & _INTERRUPTED)
                    if kind == _DONE and not strict:
                        return replies, interrupted
                    if kind in (_DONE, _ERROR):
                        errno = -struct.unpack_from("=i", body)[0]
                        if errno:
                            raise NetlinkError(errno, "asking the kernel")
                        return replies, interrupted
                    replies.append(body)

    def _send(self, data: bytes) -> None:
        try:
            self._socket.send(data)
        except OSError as error:  # no memory, say
            raise NetlinkError(error.errno or 0, "sending to the kernel") from error

    def _received(self) -> bytes:
        try:
            return self._socket.recv(1 << 18)
        except BlockingIOError as error:
            raise NetlinkError(errors.ETIMEDOUT, "waiting for the kernel's answer") from error
        except OSError as error:
            raise NetlinkError(error.errno or 0, "waiting for the kernel's answer") from error

    def _exchange(self, messages: Sequence[bytes], flags: Sequence[int]) -> list[tuple[int, int]]:
        """Send all in one system call and gather (index, errno) of those that failed."""
        first = self._sequence + 1
        self._sequence += len(messages)
        stamped = [
            _stamp(each, flag, first + i) for i, (each, flag) in enumerate(zip(messages, flags, strict=True))
        ]
        self._send(b"".join(stamped))
        failed: list[tuple[int, int]] = []
        awaited = {first + i for i, flag in enumerate(flags) if flag & ACK}
        # A transaction that fails may be answered for a message that asked for nothing, and not for the last.
        transactional = len(awaited) < len(messages)
        while awaited:
            data = self._received()
            offset = 0
            while offset < len(data):
                length, kind, _, sequence, _ = _HEADER.unpack_from(data, offset)
                if kind == _ERROR and first <= sequence < first + len(messages):
                    errno = -struct.unpack_from("=i", data, offset + _HEADER.size)[0]
                    awaited.discard(sequence)
                    if errno:
                        failed.append((sequence - first, errno))
                        if transactional:
                            awaited.clear()
                offset += (length + 3) & ~3
        return failed


def _stamp(each: bytes, flags: int, sequence: int) -> bytes:
    length, kind, given, _, _ = _HEADER.unpack_from(each)
    return _HEADER.pack(length, kind, given | flags, sequence, 0) + each[_HEADER.size :]
