"""Decompresses gzip, zstd, bzip2 and xz streams, detected by magic bytes as docker does."""

import bz2
import lzma
from collections.abc import Callable
from typing import IO

import zstandard

from worker.images.errors import InvalidImage
from worker.images.tar.deflate import Damaged, inflating

_GZIP = b"\x1f\x8b\x08"
_ZSTD = b"\x28\xb5\x2f\xfd"
_SKIPPABLE = tuple(bytes((low, 0x2A, 0x4D, 0x18)) for low in range(0x50, 0x60))
_BZIP2, _XZ = b"BZh", b"\xfd7zXZ\x00"
_CHUNK = 64 << 10  # zlib copies what follows a member: with many small ones, larger costs more
_MAX_WINDOW = 128 << 20
"""Memory that a stream may ask for, in bytes: what `zstd --long` and `xz -9` need at most."""


def decompressed(source: IO[bytes]) -> Callable[[int], bytes]:
    """Return a function that reads up to n decompressed bytes (none at EOF) or raises InvalidImage.

    `source` must be seekable; it is read from where it stands.
    """
    start = source.tell()
    magic = source.read(6)
    source.seek(start)
    if magic.startswith(_GZIP):
        return _Gzip(source).read
    if magic.startswith(_ZSTD) or magic.startswith(_SKIPPABLE):
        return _zstd(source)
    if magic.startswith(_BZIP2):
        return _Members(source, bz2.BZ2Decompressor, "bzip2").read
    if magic.startswith(_XZ):
        return _Members(source, lambda: lzma.LZMADecompressor(memlimit=_MAX_WINDOW), "xz").read
    return source.read


class _Gzip:
    """All members of a gzip file. A chunk never inflates to more than what was asked for."""

    def __init__(self, source: IO[bytes]) -> None:
        self._source = source
        self._member = inflating()
        self._input = b""

    def read(self, size: int) -> bytes:
        while True:
            if not self._input:
                self._input = self._source.read(_CHUNK)
            if self._member.eof:
                self._input = self._input.lstrip(b"\0")
                if not self._input:
                    self._input = self._source.read(_CHUNK).lstrip(b"\0")
                if not self._input:
                    return b""
                self._member = inflating()
            exhausted = not self._input
            try:
                output = self._member.decompress(self._input, size)
            except Damaged as error:
                raise InvalidImage(f"gzip stream is damaged: {error}") from error
            self._input = self._member.unused_data if self._member.eof else self._member.unconsumed_tail
            if output:
                return output
            if exhausted and not self._member.eof:
                raise InvalidImage("gzip stream is cut short")


class _Members:
    """All streams of a bzip2 or xz file, one behind the other."""

    def __init__(
        self, source: IO[bytes], begin: Callable[[], bz2.BZ2Decompressor | lzma.LZMADecompressor], name: str
    ) -> None:
        self._source, self._begin, self._name = source, begin, name
        self._member = begin()

    def read(self, size: int) -> bytes:
        while True:
            data = b""
            if self._member.eof:
                data = self._member.unused_data.lstrip(b"\0") or self._source.read(_CHUNK).lstrip(b"\0")
                if not data:
                    return b""
                self._member = self._begin()
            elif self._member.needs_input:
                data = self._source.read(_CHUNK)
                if not data:
                    raise InvalidImage(f"{self._name} stream is cut short")
            try:
                output = self._member.decompress(data, size)
            except (OSError, lzma.LZMAError) as error:
                raise InvalidImage(f"{self._name} stream is damaged: {error}") from error
            if output:
                return output


def _zstd(source: IO[bytes]) -> Callable[[int], bytes]:
    reader = zstandard.ZstdDecompressor(max_window_size=_MAX_WINDOW).stream_reader(
        source, read_size=_CHUNK, read_across_frames=True, closefd=False
    )

    def read(size: int) -> bytes:
        try:
            return reader.read(size)
        except zstandard.ZstdError as error:
            raise InvalidImage(f"zstd stream is damaged: {error}") from error

    return read
