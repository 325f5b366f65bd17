"""Reads a tar that may be compressed with gzip, bzip2 or xz, as `docker cp` accepts it."""

import io
import lzma
import zlib
from bz2 import BZ2File
from collections.abc import Iterator
from gzip import GzipFile
from typing import IO, Any

from cluster.errors import ShoalError

_BLOCK = 512


class _Rewound(io.RawIOBase):
    """This file is a stream whose first bytes were read already."""

    def __init__(self, head: bytes, rest: IO[bytes]) -> None:
        self._head, self._rest = io.BytesIO(head), rest

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        data = self._head.read(len(buffer)) or self._rest.read(len(buffer))
        buffer[: len(data)] = data
        return len(data)


def plain_tar(source: IO[bytes], size: int) -> Iterator[bytes]:
    """Yield the uncompressed tar in pieces of at most `size` bytes. Raises ShoalError."""
    head = source.read(_BLOCK)
    whole = io.BufferedReader(_Rewound(head, source))
    magic = b"" if head[257:262] == b"ustar" else head  # a plain tar begins with a file's name
    reader: io.BufferedIOBase = whole
    if magic.startswith(b"\x1f\x8b"):
        reader = GzipFile(fileobj=whole)
    elif magic.startswith(b"BZh"):
        reader = BZ2File(whole)
    elif magic.startswith(b"\xfd7zXZ\0"):
        reader = lzma.LZMAFile(whole)  # noqa: SIM115 - closed below
    elif magic.startswith(b"\x28\xb5\x2f\xfd"):
        raise ShoalError("the tar is compressed with zstd: pipe it through `zstd -d`")
    try:
        with reader:
            while data := reader.read(size):
                yield data
    except (EOFError, OSError, zlib.error, lzma.LZMAError) as error:
        raise ShoalError(f"can't read the tar: {error}") from error
