"""Compresses and decompresses gzip, with ISA-L where available: it is faster than zlib."""

import zlib
from typing import Any, Protocol

_codec: Any = zlib
_level = 4
try:
    from isal import isal_zlib
except ImportError:
    pass
else:
    _codec, _level = isal_zlib, 2  # its functions are zlib's
_GZIP = 31
"""`wbits` for gzip's header and checksum: zlib's manual, deflateInit2."""
Damaged: tuple[type[Exception], ...] = (zlib.error, _codec.error)
"""A damaged stream raises one of these errors."""


class Decompressor(Protocol):
    """A decompressor reads one member of a gzip stream, like `zlib.decompressobj`."""

    eof: bool
    unused_data: bytes
    unconsumed_tail: bytes

    def decompress(self, data: bytes, max_length: int = 0, /) -> bytes:
        """Decompress a chunk to at most `max_length` bytes."""


class Compressor(Protocol):
    """A compressor writes a gzip stream, like `zlib.compressobj`."""

    def compress(self, data: bytes, /) -> bytes:
        """Compress a chunk."""

    def flush(self) -> bytes:
        """Finish the stream and return its last bytes."""


def inflating() -> Decompressor:
    """Return a decompressor for one gzip member."""
    member: Decompressor = _codec.decompressobj(wbits=_GZIP)
    return member


def deflating() -> Compressor:
    """Return a gzip compressor, whose output is reproducible with the same library."""
    stream: Compressor = _codec.compressobj(_level, wbits=_GZIP)
    return stream
