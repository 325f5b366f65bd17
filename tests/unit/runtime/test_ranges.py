"""A shortened seccomp filter decides as the one that it was made of."""

import base64
import operator
import random
import struct

import pytest

from worker.runtime.security import bpf
from worker.runtime.security.capabilities import DEFAULT
from worker.runtime.security.ranges import shortened
from worker.runtime.security.seccomp import default_profile

INSTRUCTION = struct.Struct("=HBBI")
LOAD, AND, JUMP, IF_EQUAL, RETURN = 0x20, 0x54, 0x05, 0x15, 0x06
TESTS = {IF_EQUAL: operator.eq, 0x25: operator.gt, 0x35: operator.ge, 0x45: operator.and_}
X86_64, X86, X32_BIT = 0xC000003E, 0x40000003, 1 << 30
Steps = list[tuple[int, ...]]


def decision(steps: Steps, number: int, architecture: int = 0, argument: int = 0) -> int:
    data = {0: number, 4: architecture, 16: argument}
    at = value = 0
    while True:
        code, yes, no, constant = steps[at]
        at += 1
        if code == RETURN:
            return constant
        if code == LOAD:
            value = data.get(constant, 0)
        elif code == AND:
            value &= constant
        elif code == JUMP:
            at += constant
        else:
            at += yes if TESTS[code](value, constant) else no


def steps_of(program: bytes) -> Steps:
    return list(INSTRUCTION.iter_unpack(program))


def test_the_default_filter(monkeypatch: pytest.MonkeyPatch) -> None:
    profile = bytes(default_profile(frozenset(DEFAULT), "x86_64"))
    short = steps_of(base64.b64decode(bpf.compiled.__wrapped__(profile)))
    if not short:
        pytest.skip("libseccomp is missing")
    monkeypatch.setattr(bpf, "shortened", lambda program: program)
    long = steps_of(base64.b64decode(bpf.compiled.__wrapped__(profile)))
    assert len(short) < len(long) / 2
    for architecture, first in ((X86_64, 0), (X86_64, X32_BIT), (X86, 0), (1, 0)):
        for number in (*range(first, first + 560), 0xFFFFFFFF):
            for argument in (0, 0x10000028):
                call = (number, architecture, argument)
                assert decision(short, *call) == decision(long, *call), call


@pytest.mark.parametrize("seed", range(5))
def test_any_filter(seed: int) -> None:
    rng = random.Random(seed)
    for _ in range(100):
        steps: Steps = [(LOAD, 0, 0, 0)]
        target = 0
        for at in range(1, 30):
            if target <= at or rng.random() < 0.1:
                target = rng.randint(at + 1, 35)
            far = rng.randint(0, 34 - at)
            usual = (IF_EQUAL, target - at - 1, 0, rng.randrange(12))
            other = (rng.choice(list(TESTS)), rng.choice((0, target - at - 1)), far, rng.randrange(12))
            steps += rng.choices((usual, other, (JUMP, 0, 0, far)), (20, 2, 0.3))
        steps += [(RETURN, 0, 0, each) for each in range(6)]
        short = steps_of(shortened(b"".join(INSTRUCTION.pack(*each) for each in steps)))
        assert len(short) <= len(steps)
        assert [decision(short, each) for each in range(14)] == [decision(steps, each) for each in range(14)]
