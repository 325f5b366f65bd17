"""The kernel gets attributes with room for all that it writes back."""

import ctypes
import struct
from pathlib import Path
from types import SimpleNamespace

import pytest

from netplane.kernel.bpf import kernel

REVISION = slice(56, 64)
"""Where Linux 6.17 to 7.1 write `query.revision`, whatever size they are told."""


def test_a_query_has_room_for_the_revision(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    given = []

    def syscall(_number: int, _command: int, buffer: "ctypes.Array[ctypes.c_char]", size: int) -> int:
        given.append((buffer.raw, size))
        struct.pack_into("=I", buffer, 24, 0)  # no program is attached
        return 0

    monkeypatch.setattr(kernel, "_libc", SimpleNamespace(syscall=syscall))
    assert kernel.attached(tmp_path, 10) == {}
    ((attributes, size),) = given
    assert size == len(attributes) >= REVISION.stop
    assert not any(attributes[40:]), "kernels refuse what they do not know, unless it is zero"
