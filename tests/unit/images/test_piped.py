"""Output that is read while it is written."""

import threading
from typing import IO

import pytest

from worker.images.tar.piped import piped

MUCH = 10 << 20


def test_all_of_it_arrives() -> None:
    def write(out: IO[bytes]) -> None:
        assert out.tell() == 0
        for number in range(10):
            out.write(bytes([number]) * (MUCH // 10))

    with piped(write) as read:
        found = b"".join(iter(lambda: read(70_000), b""))
    assert (len(found), found[0], found[-1]) == (MUCH, 0, 9)


def test_the_writers_failure_is_told_first() -> None:
    def write(out: IO[bytes]) -> None:
        out.write(b"some")
        raise OSError("no such file")

    def use() -> None:
        with piped(write) as read:
            assert read(100) == b"some"
            raise ValueError("cut short")

    with pytest.raises(OSError, match="no such file"):
        use()


def test_a_reader_may_end_early() -> None:
    before = threading.active_count()
    with pytest.raises(ValueError, match="not a tar"), piped(lambda out: out.write(bytes(MUCH))):
        raise ValueError("not a tar")
    assert threading.active_count() == before
