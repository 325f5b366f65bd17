"""A user's text files, as editors on all systems save them."""

import codecs
import io
from pathlib import Path

import pytest

from cluster.errors import InvalidArgument
from cluster.values.text_file import decode, input_line, read

TEXT = "city: Zürich\nsign: 漢字 🐋\n"


@pytest.mark.parametrize(
    ("mark", "encoding"),
    [
        (b"", "utf-8"),
        (codecs.BOM_UTF8, "utf-8"),
        (codecs.BOM_UTF16_LE, "utf-16-le"),
        (codecs.BOM_UTF16_BE, "utf-16-be"),
        (b"", "utf-16-le"),
        (b"", "utf-16-be"),
        (codecs.BOM_UTF32_LE, "utf-32-le"),
        (codecs.BOM_UTF32_BE, "utf-32-be"),
    ],
)
@pytest.mark.parametrize("line_end", ["\n", "\r\n", "\r"])
def test_the_same_text_in_every_encoding_and_with_every_line_end(
    mark: bytes, encoding: str, line_end: str, tmp_path: Path
) -> None:
    file = tmp_path / "saved"
    file.write_bytes(mark + TEXT.replace("\n", line_end).encode(encoding))
    assert read(file) == TEXT


def test_the_last_line_may_lack_its_end() -> None:
    assert decode(b"a\r\nb", "x") == "a\nb"
    assert decode(b"", "x") == ""


@pytest.mark.parametrize(
    ("data", "words"),
    [
        ("a\r\nZürich".encode("latin-1"), "x:2: the byte 0xfc is no text in UTF-8: save the file as UTF-8"),
        (codecs.BOM_UTF16_LE + b"a\0\n\0b", "x:2: the byte 0x62 is no text in UTF-16"),
        (b"\0\0a", "x:1: a NUL character is no text: save"),
        (b"a\nb\0", "x:2: a NUL character is no text: save"),
        (b"12345678901", "x: the file is larger than 10 bytes"),
    ],
)
def test_what_is_no_text_is_refused_with_its_place(data: bytes, words: str) -> None:
    with pytest.raises(InvalidArgument) as refusal:
        decode(data, "x", limit=10)
    assert str(refusal.value).startswith(words)


def test_no_more_is_read_than_the_limit() -> None:
    with pytest.raises(InvalidArgument, match="/dev/zero: the file is larger than 100 bytes"):
        read("/dev/zero", limit=100)


def test_a_file_that_cannot_be_read_is_named(tmp_path: Path) -> None:
    with pytest.raises(InvalidArgument, match="missing: can't be read: No such file or directory"):
        read(tmp_path / "missing")
    with pytest.raises(InvalidArgument, match="can't be read: Is a directory"):
        read(tmp_path)


def test_a_line_of_input_may_come_as_bytes_or_as_text(monkeypatch: pytest.MonkeyPatch) -> None:
    for stream in (io.StringIO("key\n"), io.TextIOWrapper(io.BytesIO(b"\xef\xbb\xbf\r\nkey \r\nmore"))):
        monkeypatch.setattr("sys.stdin", stream)
        assert input_line() == "key"


def test_a_line_of_input_leaves_the_rest_unread(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sys.stdin", stream := io.TextIOWrapper(io.BytesIO(b"key\nmore")))
    assert input_line() == "key"
    assert stream.buffer.read() == b"more"
