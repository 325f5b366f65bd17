"""Listens to the kernel's tracepoints, and to new memory mappings, with perf_event_open(2).

The kernel only appends records to a ring for each processor, so no program ever waits for the listener.
Everything belongs to descriptors, and ends with the process.
"""

import errno
import fcntl
import mmap
import os
import re
import struct
from collections.abc import Callable, Iterable, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

from cluster.files import closing_fd
from worker import syscalls

RING_BYTES = 1 << 20
"""A processor's ring has room for about 18,000 records."""
_LONGEST_RECORD = 8192
"""The record of a mapping ends with a path."""
_MOUNTED = Path("/sys/kernel/tracing")
_PROCESSORS = Path("/sys/devices/system/cpu/online")
# The rest is from <linux/perf_event.h>.
_ATTRIBUTES = struct.Struct("IIQQQ8xQ64x")
_SOFTWARE, _TRACEPOINT, _DUMMY, _SAMPLE_RAW = 1, 2, 9, 1 << 10
_DISABLED, _WITH_MAPPINGS = 1, 1 << 8 | 1 << 17 | 1 << 23
_ENABLE, _SET_OUTPUT, _SET_FILTER = 0x2400, 0x2405, 0x40082406
_HEAD, _TAIL = 1024 // 8, 1032 // 8
_SAMPLE, _MAPPING = 9, 10
_RECORD = struct.Struct("=I2xH4xH")
"""Unpacks a record's kind and length, and for a sample, the number of its tracepoint."""
_FIELDS_AT = 12
_MAPPED_FILE = struct.Struct("=40xIIQ8xII")
"""Unpacks a mapping's major and minor device number, inode number, protection and flags."""
_INTEGERS = {4: "I", 8: "Q"}


class Tracepoint(NamedTuple):
    """A tracepoint's `name` is "system/event". `hear` gets the values of its integer `fields`."""

    name: str
    fields: Sequence[str]
    hear: Callable[..., None]


class Listener:
    """Passes the kernel's records to callbacks, whenever `drain` is called."""

    def __init__(
        self, wanted: Iterable[Tracepoint], condition: str, on_mapping: Callable[[int, int], None]
    ) -> None:
        """Start listening on all processors. Raises OSError if the kernel can't or won't.

        The kernel reports only what meets `condition`, a filter in the syntax of its event tracing.
        `on_mapping` gets the device and inode number of each file that gets a shared, writable mapping.
        """
        self._on_mapping, self._processors = on_mapping, _PROCESSORS.read_text()
        self._readers: dict[int, tuple[struct.Struct, list[int], Callable[..., None]]] = {}
        for each in wanted:
            number, layout, places = _layout(description_of(each.name), each.fields)
            self._readers[number] = layout, places, each.hear
        self._rings: list[mmap.mmap] = []
        with ExitStack() as stack:
            for processor in _listed(self._processors):
                owner = stack.enter_context(closing_fd(_open(_SOFTWARE, _DUMMY, _WITH_MAPPINGS, processor)))
                self._rings.append(stack.enter_context(mmap.mmap(owner, mmap.PAGESIZE + RING_BYTES)))
                for number in self._readers:
                    event = stack.enter_context(closing_fd(_open(_TRACEPOINT, number, _DISABLED, processor)))
                    fcntl.ioctl(event, _SET_FILTER, bytearray(condition.encode() + b"\0"))
                    fcntl.ioctl(event, _SET_OUTPUT, owner)
                    fcntl.ioctl(event, _ENABLE, 0)
            self.close = stack.pop_all().close

    def drain(self) -> bool:
        """Pass on all waiting records, and return whether none can have been lost since the last call."""
        is_complete = _PROCESSORS.read_text() == self._processors
        for ring in self._rings:
            with memoryview(ring) as view, view.cast("Q") as words:
                tail, head = words[_TAIL], words[_HEAD]
                os.sched_yield()  # Python has no memory barrier, but a system call orders the reads
                start, length = mmap.PAGESIZE + tail % RING_BYTES, head - tail
                data = ring[start : start + length]
                data += ring[mmap.PAGESIZE : mmap.PAGESIZE + length - len(data)]
                words[_TAIL] = head
                # The kernel tells of a loss only with its next record, which may never come.
                is_complete &= words[_HEAD] - tail < RING_BYTES - _LONGEST_RECORD
            self._pass_on(data)
        return is_complete

    def _pass_on(self, data: bytes) -> None:
        at = 0
        while at < len(data):
            kind, length, number = _RECORD.unpack_from(data, at)
            if kind == _SAMPLE:
                layout, places, hear = self._readers[number]
                hear(*map(layout.unpack_from(data, at + _FIELDS_AT).__getitem__, places))
            elif kind == _MAPPING:
                major, minor, inode, protection, flags = _MAPPED_FILE.unpack_from(data, at)
                if protection & mmap.PROT_WRITE and flags & mmap.MAP_SHARED:
                    self._on_mapping(os.makedev(major, minor), inode)
            at += length


def description_of(tracepoint: str) -> str:
    """Return the kernel's description of a tracepoint's records, or "" if it has none. Raises OSError."""
    is_mounted = (_MOUNTED / "events").exists()
    # Before Linux 6.1, a further mount would reset the options of the machine's own.
    with closing_fd(os.open(_MOUNTED, os.O_PATH) if is_mounted else syscalls.new_mount("tracefs")) as tracefs:
        file = Path(f"/proc/self/fd/{tracefs}/events/{tracepoint}/format")
        return file.read_text() if file.exists() else ""


def _layout(description: str, fields: Sequence[str]) -> tuple[int, struct.Struct, list[int]]:
    """Return a tracepoint's number, a struct that unpacks `fields`, and each field's place in the result.

    Offsets and order differ between kernels. Raises OSError if the tracepoint or a field is missing.
    """
    found = {
        name: (int(offset), int(size))
        for name, offset, size in re.findall(r"(\w+);\s+offset:(\d+);\s+size:([48]);", description)
    }
    if not (number := re.search(r"^ID: (\d+)$", description, re.MULTILINE)) or not found.keys() >= {*fields}:
        raise OSError(errno.EOPNOTSUPP, "the kernel lacks a tracepoint, or one of its fields")
    places, layout, end = sorted(found[each] for each in fields), "=", 0
    for offset, size in places:
        layout, end = f"{layout}{offset - end}x{_INTEGERS[size]}", offset + size
    return int(number[1]), struct.Struct(layout), [places.index(found[each]) for each in fields]


def _listed(processors: str) -> list[int]:
    """Return the numbers in a list such as "0-3,6"."""
    spans = [each.split("-") for each in processors.split(",")]
    return [number for span in spans for number in range(int(span[0]), int(span[-1]) + 1)]


def _open(kind: int, number: int, flags: int, processor: int) -> int:
    attributes = _ATTRIBUTES.pack(kind, _ATTRIBUTES.size, number, 1, _SAMPLE_RAW, flags)
    return syscalls.open_perf_event(attributes, processor)
