"""Caches upstream DNS answers for their TTL (RFC 1035), negative ones too (RFC 2308)."""

import struct
from dataclasses import dataclass

from netplane.names.dns import wire

MAX_ANSWERS = 1024
"""The cache holds at most this many answers, and evicts the oldest first."""
MAX_TTL = 3600
"""An answer is cached for at most this many seconds, and a negative one for at most NEGATIVE."""
NEGATIVE = 300
_SIZE = 4096  # longer answers are not kept


@dataclass(frozen=True)
class _Kept:
    answer: bytes
    since: float
    until: float
    lifetimes: tuple[tuple[int, int], ...]  # where each stands, and what it was


class Cache:
    """The cache holds the answers of one set of servers. Times are seconds of one monotonic clock."""

    def __init__(self) -> None:
        self._kept: dict[tuple[bool, bytes], _Kept] = {}

    def get(self, data: bytes, end: int, now: float, *, tcp: bool) -> bytes | None:
        """Return the cached answer to the query in `data`, whose question ends at `end`, or None."""
        key = _key(data, end, tcp=tcp)
        kept = self._kept.get(key)
        if kept is None:
            return None
        if kept.until <= now:
            del self._kept[key]
            return None
        answer = bytearray(kept.answer)
        answer[:2] = data[:2]
        answer[12:end] = data[12:end]  # in the asker's own case
        age = int(now - kept.since)
        for offset, seconds in kept.lifetimes:
            struct.pack_into(">I", answer, offset, max(0, seconds - age))
        return bytes(answer)

    def put(self, data: bytes, end: int, answer: bytes, now: float, *, tcp: bool) -> None:
        """Cache an answer if it has a usable TTL."""
        ttl = lifetime(answer, end) if len(answer) <= _SIZE else None
        if ttl is None or ttl[0] <= 0:
            return
        seconds, places = ttl
        key = _key(data, end, tcp=tcp)
        self._kept.pop(key, None)
        while len(self._kept) >= MAX_ANSWERS:
            del self._kept[next(iter(self._kept))]
        self._kept[key] = _Kept(answer, now, now + seconds, places)


def lifetime(answer: bytes, end: int) -> tuple[int, tuple[tuple[int, int], ...]] | None:
    """Return an answer's TTL in seconds, and the offsets and values of all its TTL fields.

    Return None if it must not be cached: it is truncated, a failure, malformed, a reply to another question
    than the one that ends at `end`, or empty without a negative TTL.
    """
    if len(answer) < end or answer[4:6] != b"\0\1" or answer[2] & 0x02:
        return None
    code = answer[3] & 0x0F
    if code not in (wire.NOERROR, wire.NXDOMAIN):
        return None
    counts = struct.unpack_from(">HHH", answer, 6)
    places: list[tuple[int, int]] = []
    shortest, negative = MAX_TTL, -1
    offset = end
    for section, count in enumerate(counts):
        for _ in range(count):
            offset = _after_name(answer, offset)
            if not offset or offset + 10 > len(answer):
                return None
            kind, _, seconds, length = struct.unpack_from(">HHIH", answer, offset)
            after = offset + 10 + length
            if after > len(answer):
                return None
            if kind != wire.OPT:
                if seconds >> 31:  # RFC 2181: means zero
                    return None
                places.append((offset + 4, seconds))
                shortest = min(shortest, seconds)
                if kind == wire.SOA and section == 1 and length >= 22:
                    negative = min(seconds, struct.unpack_from(">I", answer, after - 4)[0], NEGATIVE)
            offset = after
    if code == wire.NXDOMAIN or not counts[0]:
        return (min(shortest, negative), tuple(places)) if negative >= 0 else None
    return shortest, tuple(places)


def _after_name(data: bytes, offset: int) -> int:
    """The offset behind a name; 0 if it is cut off."""
    while offset < len(data):
        length = data[offset]
        if length == 0:
            return offset + 1
        if length >= 0xC0:
            return offset + 2
        offset += 1 + length
    return 0


def _key(data: bytes, end: int, *, tcp: bool) -> tuple[bool, bytes]:
    return tcp, data[2:12] + data[12:end].lower() + data[end:]
