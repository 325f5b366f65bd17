"""Reads image archives: `docker save` tars (docker-archive) and OCI layouts, plain or compressed.

The archive lies spooled on disk, so that its members can be read in any order in little memory.
"""

import ctypes
import io
import os
import posixpath
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import IO

import msgspec

from cluster.errors import InvalidArgument
from cluster.values.reference import Reference
from worker.images.background import stop_if_cancelled
from worker.images.catalog import looks_like_id
from worker.images.distribution.registry import verify
from worker.images.errors import InvalidImage, ManifestUnknown
from worker.images.oci.config import MAX_CONFIG_BYTES, MAX_LAYERS, ConfigDocument, decode_config
from worker.images.oci.digest import hex_of
from worker.images.oci.manifest import (
    MAX_MANIFEST_BYTES,
    Descriptor,
    Index,
    Manifest,
    Platform,
    choose,
    decode_document,
    host_platform,
    platform_of,
    provides,
    satisfies,
)
from worker.images.tar.decompress import decompressed
from worker.images.tar.tarstream import Kind, TarReader

_MAX_MEMBERS = 100_000
_MAX_LINKS = 16
_MAX_IMAGES = 1000
_MAX_CONFIGS_BYTES = 64 << 20
"""Of all images together: many may share one file."""
_COPY = 1 << 20
_KEEP_SIZE, _PUNCH_HOLE = 0x01, 0x02  # of fallocate(2)
_libc = ctypes.CDLL(None, use_errno=True)
_libc.fallocate.argtypes = (ctypes.c_int, ctypes.c_int, ctypes.c_int64, ctypes.c_int64)
_NAMES = ("io.containerd.image.name", "org.opencontainers.image.ref.name")


class _DockerImage(msgspec.Struct):
    config: str = msgspec.field(name="Config")
    layers: list[str] | None = msgspec.field(name="Layers")
    repo_tags: list[str] | None = msgspec.field(name="RepoTags", default=None)


@dataclass(frozen=True, slots=True)
class ArchivedImage:
    """An archived image has a configuration, names, and the paths of its layers, lowest first."""

    config: bytes
    document: ConfigDocument
    references: tuple[Reference, ...]
    layers: tuple[str, ...]


class Archive:
    """An Archive reads a spooled, plain tar, in one thread at a time. Bad content raises InvalidImage."""

    def __init__(self, file: IO[bytes], max_bytes: int) -> None:
        self._file = file
        self._members: dict[str, tuple[int, int]] = {}
        self._links: dict[str, str] = {}
        end = file.seek(0, io.SEEK_END)
        file.seek(0)
        for entry in TarReader(file.read, lambda size: file.seek(size, io.SEEK_CUR)):
            name = _normal(entry.name)
            if file.tell() > max_bytes or len(self._members) + len(self._links) > _MAX_MEMBERS:
                raise InvalidImage("image archive is too large")
            if entry.sparse is not None:
                raise InvalidImage(
                    "image archive holds a sparse file: pack it without (tar without --sparse)"
                )
            if entry.kind is Kind.FILE:
                self._members[name] = (file.tell(), entry.size)
            elif entry.kind is Kind.SYMLINK:
                self._links[name] = _normal(posixpath.join(posixpath.dirname(name), entry.link))
            elif entry.kind is Kind.HARD_LINK:
                self._links[name] = _normal(entry.link)
        if file.tell() > end:
            raise InvalidImage("tar is cut short")

    def images(self, wanted: Sequence[Platform] = ()) -> list[ArchivedImage]:
        """Return the archive's images: of several platforms the host's own, or those in `wanted`.

        Raises ManifestUnknown when there is none for them.
        """
        if wanted:
            return self._images_for(wanted)
        if "manifest.json" in self._members:
            return _bounded(self._docker_images())
        if "index.json" in self._members:
            return _bounded(self._oci_images())
        raise InvalidImage(
            "not an image archive: it has neither manifest.json (docker save) nor index.json (OCI layout)"
        )

    def _images_for(self, wanted: Sequence[Platform]) -> list[ArchivedImage]:
        # An index names every platform, and Docker's own list beside it only one of each image.
        indexed = "index.json" in self._members
        images = [
            image
            for image in _bounded(self._oci_images(wanted) if indexed else self._docker_images())
            if any(provides(each, platform_of(image.document)) for each in wanted)
        ]
        if not images:
            raise ManifestUnknown(f"requested platform(s) ({', '.join(map(str, wanted))}) not found")
        return images

    def open(self, name: str) -> io.BufferedReader:
        """Open a member as a seekable file."""
        return io.BufferedReader(_Window(self._file, *self._place(name)))

    def forget(self, name: str) -> None:
        """Punch a hole over a member that is no longer needed, so that it need not be written to disk."""
        offset, size = self._place(name)
        _libc.fallocate(self._file.fileno(), _PUNCH_HOLE | _KEEP_SIZE, offset, size)  # where that is possible

    def _place(self, name: str) -> tuple[int, int]:
        """Where a member begins in the file, and its size."""
        name = _normal(name)
        for _ in range(_MAX_LINKS):
            if name in self._members:
                return self._members[name]
            if name not in self._links:
                break
            name = self._links[name]
        raise InvalidImage(f"image archive has no {name[:200]!r}")

    def size(self, name: str) -> int:
        """Return a member's size in bytes."""
        return self._place(name)[1]

    def _read(self, name: str, limit: int) -> bytes:
        with self.open(name) as member:
            content = member.read(limit + 1)
        if len(content) > limit:
            raise InvalidImage(f"{name[:200]!r} in the image archive is larger than {limit} bytes")
        return content

    def _docker_images(self) -> Iterator[ArchivedImage]:
        try:
            listed = msgspec.json.decode(
                self._read("manifest.json", MAX_MANIFEST_BYTES), type=list[_DockerImage]
            )
        except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
            raise InvalidImage(f"manifest.json of the image archive can't be read: {error}") from error
        for item in listed:
            config = self._read(item.config, MAX_CONFIG_BYTES)
            names = tuple(name for tag in item.repo_tags or () for name in _trusted(Reference.parse(tag)))
            yield _archived(config, names, item.layers or [])

    def _oci_images(self, wanted: Sequence[Platform] = ()) -> Iterator[ArchivedImage]:
        document = decode_document(self._read("index.json", MAX_MANIFEST_BYTES)).parsed
        if not isinstance(document, Index):
            raise InvalidImage("index.json of the image archive is not an index")
        for descriptor in document.manifests:
            if descriptor.platform is None or descriptor.platform.os != "unknown":
                yield from self._oci_entry(descriptor, wanted)

    def _oci_entry(self, descriptor: Descriptor, wanted: Sequence[Platform]) -> Iterator[ArchivedImage]:
        """The images of an entry; of several the first has its names, the machine's own if it is there."""
        document = self._document(descriptor)
        if isinstance(document, Manifest):
            yield self._oci_image(document, _names(descriptor))
            return
        names = _names(descriptor)
        for chosen in _chosen(document, wanted) if wanted else [self._choose(document)]:
            manifest = self._document(chosen)
            if isinstance(manifest, Index):
                raise InvalidImage("image archive nests indexes too deep")
            yield self._oci_image(manifest, names)
            names = ()

    def _oci_image(self, manifest: Manifest, names: tuple[Reference, ...]) -> ArchivedImage:
        config = self._blob(manifest.config, MAX_CONFIG_BYTES)
        return _archived(config, names, [_blob_name(layer) for layer in manifest.layers])

    @staticmethod
    def _choose(index: Index) -> Descriptor:
        known = [entry for entry in index.manifests if entry.platform is None or entry.platform == Platform()]
        return known[0] if len(index.manifests) == 1 and known else choose(index, host_platform())

    def _document(self, descriptor: Descriptor) -> Manifest | Index:
        return decode_document(self._blob(descriptor, MAX_MANIFEST_BYTES), descriptor.media_type).parsed

    def _blob(self, descriptor: Descriptor, limit: int) -> bytes:
        content = self._read(_blob_name(descriptor), limit)
        verify("image archive", descriptor.digest, content)
        return content


def _chosen(index: Index, wanted: Sequence[Platform]) -> list[Descriptor]:
    """The entries for these platforms, the machine's own first."""
    entries = [
        entry
        for entry in index.manifests
        if entry.platform is not None and any(provides(each, entry.platform) for each in wanted)
    ]
    return sorted(entries, key=lambda entry: not satisfies(host_platform(), entry.platform or Platform()))


class _Window(io.RawIOBase):
    """A part of a file as a file of its own."""

    def __init__(self, file: IO[bytes], start: int, size: int) -> None:
        self._file = file
        self._start = start
        self._size = size
        self._position = 0

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True

    def readinto(self, buffer: "memoryview[int]") -> int:  # type: ignore[override]
        wanted = min(len(buffer), self._size - self._position)
        if wanted <= 0:
            return 0
        # At its place: several threads may read one file.
        count = os.preadv(self._file.fileno(), [memoryview(buffer)[:wanted]], self._start + self._position)
        self._position += count
        return count

    def seek(self, offset: int, whence: int = io.SEEK_SET) -> int:
        base = {io.SEEK_SET: 0, io.SEEK_CUR: self._position, io.SEEK_END: self._size}[whence]
        self._position = max(0, base + offset)
        return self._position

    def tell(self) -> int:
        return self._position


def _bounded(images: Iterator[ArchivedImage]) -> list[ArchivedImage]:
    bounded: list[ArchivedImage] = []
    held = 0
    for image in images:
        bounded.append(image)
        held += len(image.config)
        if len(bounded) > _MAX_IMAGES or held > _MAX_CONFIGS_BYTES:
            raise InvalidImage("image archive holds too many images")
    return bounded


def inflate(source: Path, target: Path, max_bytes: int) -> None:
    """Write the uncompressed content of `source` to `target`; a plain one is moved. Blocks."""
    with source.open("rb") as compressed:
        read = decompressed(compressed)
        if read == compressed.read:
            source.replace(target)
            return
        written = 0
        with target.open("wb") as plain:
            while chunk := read(_COPY):
                stop_if_cancelled()
                written += len(chunk)
                if written > max_bytes:
                    raise InvalidImage("image archive is too large")
                plain.write(chunk)
    source.unlink()


def _archived(config: bytes, names: tuple[Reference, ...], layers: list[str]) -> ArchivedImage:
    document = decode_config(config)
    if len(layers) != len(document.rootfs.diff_ids) or len(layers) > MAX_LAYERS:
        raise InvalidImage("image archive and image configuration disagree on the number of layers")
    return ArchivedImage(config, document, names, tuple(layers))


def _names(descriptor: Descriptor) -> tuple[Reference, ...]:
    """The name an OCI layout gives an image; a bare tag is none."""
    for key in _NAMES:
        text = (descriptor.annotations or {}).get(key, "")
        if "/" in text or ":" in text:
            try:
                return _trusted(Reference.parse(text), descriptor.digest)
            except InvalidArgument:
                continue
    return ()


def _trusted(name: Reference, digest: str = "") -> tuple[Reference, ...]:
    """Return what an archive may claim of a name: no image id, and no digest but its manifest's own."""
    if looks_like_id(name):
        return ()
    if name.digest in ("", digest):
        return (name,)
    return (name.with_tag(name.tag),) if name.tag else ()


def _blob_name(descriptor: Descriptor) -> str:
    return f"blobs/{descriptor.digest.partition(':')[0]}/{hex_of(descriptor.digest)}"


def _normal(name: str) -> str:
    normal = posixpath.normpath(name.lstrip("/") or ".")
    if normal.startswith("../") or normal == "..":
        raise InvalidImage(f"path {name[:200]!r} leaves the image archive")
    return normal
