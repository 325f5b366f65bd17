"""Shortens a seccomp filter by testing ranges of numbers, where libseccomp tests each number by itself.

At each start and exec the kernel checks the filter, runs it for every system call to fill a cache, and
translates it to machine code. That takes the longer, the longer it is. Format: classic BPF (seccomp(2)).
"""

import struct
from collections.abc import Iterable, Iterator
from itertools import groupby
from typing import NamedTuple

_INSTRUCTION = struct.Struct("=HBBI")
_JUMP, _IF_EQUAL, _IF_ABOVE, _IF_AT_LEAST = 0x05, 0x15, 0x25, 0x35
_CLASS = 0x07


class _Step(NamedTuple):
    """An instruction whose jumps are places in the old filter, or None for the next instruction."""

    code: int
    yes: int | None
    no: int | None
    constant: int
    skips: bool = False  # if false, over the next instruction


def shortened(program: bytes) -> bytes:
    """Return a filter that decides as `program` does. No jump gets longer, so each still fits its byte."""
    old = [_step(at, *each) for at, each in enumerate(_INSTRUCTION.iter_unpack(program))]
    targets = {place for step in old for place in (step.yes, step.no)}
    new: list[_Step] = []
    places: dict[int, int] = {}
    at = 0
    while at < len(old):
        first, end = old[at], at + 1
        places[at] = len(new)
        if first.code == _IF_EQUAL and first.no is None and first.yes is not None:
            while end not in targets and old[end][:3] == first[:3]:
                end += 1
            new += _tests({step.constant for step in old[at:end]}, first.yes)
        else:
            new.append(first)
        at = end

    def packed(at: int, step: _Step) -> bytes:
        yes, no = (0 if place is None else places[place] - at - 1 for place in (step.yes, step.no))
        if step.code == _JUMP:
            return _INSTRUCTION.pack(_JUMP, 0, 0, yes)
        return _INSTRUCTION.pack(step.code, yes, no + step.skips, step.constant)

    return b"".join(packed(at, step) for at, step in enumerate(new))


def _step(at: int, code: int, yes: int, no: int, constant: int) -> _Step:
    if code & _CLASS != _JUMP:
        return _Step(code, None, None, constant)
    if code == _JUMP:
        yes, no = constant, 0
    return _Step(code, at + 1 + yes if yes else None, at + 1 + no if no else None, constant)


def _tests(numbers: Iterable[int], target: int) -> Iterator[_Step]:
    """Jump to the target for any of the numbers, and else go on."""
    for _, group in groupby(enumerate(sorted(numbers)), lambda each: each[1] - each[0]):
        first, *more = (number for _, number in group)
        if more:
            yield _Step(_IF_AT_LEAST, None, None, first, skips=True)
            yield _Step(_IF_ABOVE, None, target, more[-1])
        else:
            yield _Step(_IF_EQUAL, target, None, first)
