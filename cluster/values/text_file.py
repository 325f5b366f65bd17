"""Reads users' text files, saved by any editor on any system."""

import codecs
import errno
import os
import re
import select
import stat
import sys
from pathlib import Path

from cluster.errors import InvalidArgument

MAX_BYTES = 16 << 20
WRITER_SECONDS = 10.0
"""A named pipe waits so long for a writer, such as a password manager."""

_MARKS = (
    (codecs.BOM_UTF8, "utf-8"),
    (codecs.BOM_UTF32_LE, "utf-32-le"),  # before UTF-16's, which it begins with
    (codecs.BOM_UTF32_BE, "utf-32-be"),
    (codecs.BOM_UTF16_LE, "utf-16-le"),
    (codecs.BOM_UTF16_BE, "utf-16-be"),
)
_LINE_END = re.compile(r"\r\n?")


def read(path: str | os.PathLike[str], limit: int = MAX_BYTES, *, keep_cr: bool = False) -> str:
    """Read a file's text, as `decode` decodes it.

    Raises:
        InvalidArgument: it can't be read, has more than `limit` bytes, or is no text; with the file's name.
    """
    try:
        data = head(path, limit + 1)
    except OSError as error:
        raise InvalidArgument(f"{path}: can't be read: {error.strerror}") from error
    return decode(data, str(path), limit, keep_cr=keep_cr)


def read_input() -> str:
    """Read standard input to its end, as `read` reads a file. Raises InvalidArgument."""
    return decode(sys.stdin.buffer.read(MAX_BYTES + 1), "standard input")


def input_line() -> str:
    """Read one line that is typed, or the first line with text that is piped in, without its outer blanks."""
    if sys.stdin.isatty() or not hasattr(sys.stdin, "buffer"):  # a calling program may set a StringIO
        return sys.stdin.readline().strip()
    while line := sys.stdin.buffer.readline(MAX_BYTES + 1):  # the writer may keep the pipe open
        if b"\0" in line:  # in UTF-16, a line does not end at this byte
            line += sys.stdin.buffer.read(MAX_BYTES)
        if text := decode(line, "standard input").strip():
            return text.partition("\n")[0].strip()
    return ""


def head(path: str | os.PathLike[str], count: int) -> bytes:
    """Return at most so many bytes of a file, which may be endless. Raises OSError, also for a pipe that
    nothing opens for writing in time."""
    if sys.platform != "win32" and stat.S_ISFIFO(os.stat(path).st_mode):
        with open(os.open(path, os.O_RDONLY | os.O_NONBLOCK), "rb") as pipe:
            ready = select.select([pipe], [], [], WRITER_SECONDS)[0]
            first = pipe.raw.read(1)  # None: its writer is slow
            if first == b"" and not ready:
                raise OSError(errno.ENXIO, "it is a pipe that nothing writes to")
            os.set_blocking(pipe.fileno(), True)
            return first + pipe.read(count - 1) if first else pipe.read(count)
    with Path(path).open("rb") as file:
        return file.read(count)


def decode(data: bytes, name: str, limit: int = MAX_BYTES, *, keep_cr: bool = False) -> str:
    r"""Decode a file called `name` from UTF-8, UTF-16 or UTF-32, without its byte-order mark.

    Every line ends with `\n`, whether it was saved on Windows, Unix or an old Mac.
    With `keep_cr`, a text that has any `\n` keeps its carriage returns.

    Raises:
        InvalidArgument: there are more than `limit` bytes, or this is no text; with `name` and the line.
    """
    if len(data) > limit:
        raise InvalidArgument(f"{name}: the file is larger than {limit} bytes")
    mark, encoding = encoding_of(data)
    try:
        text = data[len(mark) :].decode(encoding)
    except UnicodeDecodeError as error:
        before = data[len(mark) : len(mark) + error.start].decode(encoding)
        raise InvalidArgument(
            f"{name}:{_line(before)}: the byte 0x{error.object[error.start]:02x} is no text in "
            f"{encoding[:6].upper()}: save the file as UTF-8"
        ) from error
    if (nul := text.find("\0")) >= 0:
        raise InvalidArgument(
            f"{name}:{_line(text[:nul])}: a NUL character is no text: save the file as UTF-8"
        )
    if keep_cr and "\n" in text:
        return text
    return _LINE_END.sub("\n", text) if "\r" in text else text


def hint(text: str, line: int, *, tabs: bool = True) -> str:
    """Return a hint at the likely mistake in the line where a parser stopped, to append to its error.

    Args:
        tabs: whether the format takes tabs for blanks.
    """
    lines = text.split("\n")[max(0, line - 2) : line]
    if any(each.startswith("```") for each in lines):
        return "; leave out the ``` lines, which are no part of the file"
    if any("\u00a0" in each for each in lines):
        return "; it holds a no-break space, as in text that is copied from a web page: type a plain one"
    return "; indent with spaces, not with tabs" if not tabs and "\t" in "".join(lines[-1:]) else ""


def encoding_of(data: bytes) -> tuple[bytes, str]:
    """Return a text's byte-order mark and its encoding.

    As no text has a NUL, one beside the first character says UTF-16 without a mark.
    """
    for mark, encoding in _MARKS:
        if data.startswith(mark):
            return mark, encoding
    first, second = data[:1], data[1:2]
    if first and second and b"\0" in (first, second) and first != second:
        return b"", "utf-16-le" if second == b"\0" else "utf-16-be"
    return b"", "utf-8"


def _line(before: str) -> int:
    """The number of the line that begins or goes on after this text."""
    return _LINE_END.sub("\n", before).count("\n") + 1
