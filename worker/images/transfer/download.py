"""Downloads one blob to a file, verifies it, and resumes after an interruption."""

from pathlib import Path
from typing import Self

from worker.images.background import Report, Threads
from worker.images.distribution.registry import RangeRefused
from worker.images.errors import DigestMismatch, TLSFailure, TransportError
from worker.images.oci.digest import hasher, hex_of
from worker.images.oci.manifest import Descriptor
from worker.images.transfer.peers import PartialLayer, Sources

_WRITE_BYTES = 1 << 20


class _Sink:
    """The file so far, and the hash of it."""

    def __init__(self, path: Path, descriptor: Descriptor) -> None:
        self._descriptor = descriptor
        self._file = path.open("wb")
        self._hash = hasher(descriptor.digest)
        self.size = 0

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._file.close()

    def write(self, content: bytes) -> None:
        self._file.write(content)
        self._file.flush()  # others read it meanwhile
        self._hash.update(content)
        self.size += len(content)

    def restart(self) -> None:
        self._file.seek(0)
        self._file.truncate()
        self._hash = hasher(self._descriptor.digest)
        self.size = 0

    def check(self) -> None:
        """Raise DigestMismatch unless this is what was asked for."""
        if self._hash.hexdigest() != hex_of(self._descriptor.digest):
            algorithm = self._descriptor.digest.partition(":")[0]
            raise DigestMismatch("layer", self._descriptor.digest, f"{algorithm}:{self._hash.hexdigest()}")


async def download(sources: Sources, arriving: PartialLayer, threads: Threads, report: Report) -> None:
    """Download a layer into the file of `arriving`, which reports its progress to peers. Raises
    DigestMismatch, or the registry's error. An attempt that made progress resets the failure count."""
    client, failures, resumed = sources.client, 0, False
    with _Sink(arriving.path, sources.descriptor) as sink:
        while True:
            before = sink.size
            try:
                await _attempt(sources, sink, arriving, threads, report)
                report("Verifying Checksum", 0, 0)
                sink.check()
                return
            except DigestMismatch:
                # What was resumed may have come from two different servers; a whole download is final.
                if not sources.distrust() and not resumed:
                    raise
                resumed = False
                await threads.run(sink.restart)
                arriving.grown(0)
            except TransportError as error:
                if sources.without_neighbour():
                    resumed = sink.size > 0
                    continue
                failures = 1 if sink.size > before + _WRITE_BYTES else failures + 1
                if failures >= client.attempts or isinstance(error, TLSFailure):
                    raise
                if isinstance(error, RangeRefused):
                    await threads.run(sink.restart)
                    arriving.grown(0)
                report("Retrying", 0, 0)
                await client.back_off(failures, error)
                resumed = sink.size > 0


async def _attempt(
    sources: Sources, sink: _Sink, arriving: PartialLayer, threads: Threads, report: Report
) -> None:
    """One request's worth; what arrives before a failure is kept."""
    descriptor = sources.descriptor

    async def write(content: bytes) -> None:
        await threads.run(lambda: sink.write(content))
        arriving.grown(sink.size)

    async with sources.layer(sink.size) as (start, response):
        if start != sink.size:
            await threads.run(sink.restart)
            arriving.grown(0)
        pending = bytearray()
        try:
            async for chunk in response.chunks():
                pending += chunk
                received = sink.size + len(pending)
                if received > descriptor.size:
                    raise DigestMismatch("layer", descriptor.digest, f"more than its {descriptor.size} bytes")
                report("Downloading", received, descriptor.size)
                if len(pending) >= _WRITE_BYTES:
                    full, pending = bytes(pending), bytearray()
                    await write(full)
        finally:
            if pending and sink.size + len(pending) <= descriptor.size:
                await write(bytes(pending))
    if sink.size < descriptor.size:
        raise TransportError(f"{sources.client.reference.domain}: layer was cut short at {sink.size} bytes")
