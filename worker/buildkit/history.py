"""Stores finished builds for `docker buildx history`.

A file for each, zstd-compressed: the record, then all that was said of the build, each message after its
length in four bytes. The files are not synced: who loses power may lose the last ones.
"""

import hashlib
import io
import logging
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any

import zstandard

from cluster.files import exactly
from cluster.system.state_files import write_durably
from cluster.values.redaction import redacted
from worker.buildkit.messages import wire
from worker.runtime.rootfs import private_directory

log = logging.getLogger("shoal.build")

MAX_BUILDS, MAX_BYTES = 50, 64 << 20
"""The history keeps this many builds and bytes at most; the oldest are removed."""


class History:
    """The history stores one file for each build in a directory. All methods block."""

    def __init__(self, root: Path) -> None:
        self._root = root

    def keep(self, record: Any, said: Iterable[Any]) -> None:
        """Add a build. Raises OSError."""
        private_directory(self._root)
        file = io.BytesIO()
        with zstandard.ZstdCompressor().stream_writer(file, closefd=False) as compressed:
            for message in (record, *said):
                data = message.SerializeToString()
                compressed.write(len(data).to_bytes(4) + data)
        write_durably(self._place(record.ref), file.getvalue(), wait=False)
        size = 0
        for number, each in enumerate(self._files()):
            size += each.stat().st_size
            if number >= MAX_BUILDS or size > MAX_BYTES:
                each.unlink(missing_ok=True)

    def records(self, reference: str = "") -> list[Any]:
        """Return the records of all builds, newest first, or the record of one."""
        places = [self._place(reference)] if reference else self._files()
        return [message for place in places for message in self._read(place, only_record=True)]

    def said(self, reference: str) -> Sequence[Any]:
        """Return a build's progress messages; none if the build is unknown."""
        return list(self._read(self._place(reference)))[1:]

    def remove(self, reference: str) -> None:
        """Forget a build."""
        self._place(reference).unlink(missing_ok=True)

    def _place(self, reference: str) -> Path:
        """A client chooses the reference: it is no file's name."""
        return self._root / hashlib.sha256(reference.encode()).hexdigest()[:32]

    def _files(self) -> list[Path]:
        entries = self._root.iterdir() if self._root.is_dir() else ()
        return sorted(entries, key=lambda path: path.stat().st_mtime_ns, reverse=True)

    @staticmethod
    def _read(place: Path, *, only_record: bool = False) -> Iterator[Any]:
        kind = wire.HistoryRecord
        try:
            with place.open("rb") as file, zstandard.ZstdDecompressor().stream_reader(file) as compressed:
                while header := exactly(compressed.read, 4):
                    yield kind.FromString(exactly(compressed.read, int.from_bytes(header)))
                    if only_record:
                        return
                    kind = wire.Status
        except FileNotFoundError:
            return
        except (OSError, ValueError, zstandard.ZstdError) as error:
            log.warning("a build's record can't be read", extra={"path": str(place), "reason": str(error)})


def complete(record: Any, request: Any, said: Sequence[Any]) -> None:
    """Fill in a record from its solve request and its progress messages."""
    steps = {vertex.digest: vertex for status in said for vertex in status.vertexes}.values()
    record.ref, record.frontend = request.ref, request.frontend
    record.attrs.update({name: redacted(value) for name, value in request.attrs.items()})
    record.exporters.extend(request.exporters)
    record.cached, record.steps = sum(step.cached for step in steps), len(steps)
    record.done = sum(step.HasField("completed") for step in steps)
    record.warnings = sum(len(status.warnings) for status in said)
