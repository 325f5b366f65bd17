"""Make small tars, and unpack them as `shoal cp` does."""

import io
import tarfile
from pathlib import Path

from shoal.commands.tasks.unpacking import unpack

Entry = tuple[str, bytes, str]


def tar_of(*entries: Entry) -> bytes:
    data = io.BytesIO()
    with tarfile.open(fileobj=data, mode="w") as tar:
        for name, kind, text in entries:
            entry = tarfile.TarInfo(name)
            entry.type, entry.mode = kind, 0o4755
            entry.size, entry.linkname = (len(text), "") if entry.isreg() else (0, text)
            tar.addfile(entry, io.BytesIO(text.encode()))
    return data.getvalue()


def unpacked(data: bytes, target: Path) -> list[str]:
    notes: list[str] = []
    unpack(io.BytesIO(data), "top", target, owners=False, note=notes.append)
    return notes
