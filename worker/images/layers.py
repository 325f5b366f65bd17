"""The layer store keeps each distinct layer unpacked in one directory, which all images share.

    ROOT/l/KEY/d           the files, ready to be an overlayfs lower directory
    ROOT/l/KEY/blob        the layer as it was received (compressed), from which it can be saved or pushed
    ROOT/l/KEY/parts       instead of a blob, for a layer that was made here or came as a tar (tar_split.py)
    ROOT/l/KEY/pushed      the digest and size that the layer had when it was last compressed for a push
    ROOT/l/KEY/layer.json  what it is
    ROOT/tmp/              work in progress, thrown away at start

KEY is short, since overlayfs takes all lower directories in one page: 127 of them, each as `l/KEY/d`
relative to ROOT, fit. All methods block and may be called from threads.
"""

import base64
import ctypes
import logging
import os
import re
import stat
import tempfile
import threading
from collections.abc import Container, Iterator
from contextlib import suppress
from pathlib import Path

import msgspec

from cluster.files import closing_fd, remove_path, sync_directory
from cluster.protocol.codec import UNREADABLE
from cluster.system.state_files import json_of, make_folder, read_or_report, write_durably
from worker.images.background import stop_if_cancelled
from worker.images.errors import InvalidImage
from worker.images.oci.digest import hex_of
from worker.images.tar.decompress import decompressed
from worker.images.tar.tar_split import whole

_log = logging.getLogger("shoal.images")
_KEY_BYTES = 13
_KEY = re.compile("[a-z2-7]{21}")
_DOCUMENT = re.compile(r"\.?[0-9a-f]{64,}\.json(\.new)?")
_COPY = 1 << 20
_ROOT_MODE = 0o755
"""Of a root directory that the layer itself does not mention."""
_FEW = 32
"""Files and directories that are written to the disk one by one."""
_libc = ctypes.CDLL(None, use_errno=True)


class Layer(msgspec.Struct, frozen=True):
    """A layer has its tar's digest and size, its unpacked size, and its stored blob's digest and size. A
    layer with tar-split metadata has no blob: that digest is empty and that size is 0."""

    diff_id: str
    tar_bytes: int
    size: int
    blob_digest: str
    blob_bytes: int

    @property
    def key(self) -> str:
        """Return the layer's directory name: 104 bits of its diff id in base 32."""
        return base64.b32encode(bytes.fromhex(hex_of(self.diff_id))[:_KEY_BYTES]).decode().rstrip("=").lower()


class LayerStore:
    """The store keeps the layers below one root directory."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self._layers: dict[str, Layer] = {}
        self._lock = threading.Lock()

    def open(self) -> None:
        """Remove unfinished work and load the stored layers."""
        for directory in (self._layers_dir, self._tmp):
            make_folder(directory, 0o711)
        for leftover in list(self._tmp.iterdir()):
            remove_path(leftover)
        for directory in list(self._layers_dir.iterdir()):
            if not _KEY.fullmatch(directory.name):
                continue  # it is not Shoal's
            try:
                layer = msgspec.json.decode((directory / "layer.json").read_bytes(), type=Layer)
            except (OSError, *UNREADABLE) as error:
                _log.warning("dropping a damaged layer", extra={"path": str(directory), "error": str(error)})
                remove_path(self._take_away(directory))
                continue
            if layer.key == directory.name:
                self._layers[layer.diff_id] = layer

    def get(self, diff_id: str) -> Layer | None:
        """Return a completely stored layer, or None."""
        return self._layers.get(diff_id)

    def all(self) -> list[Layer]:
        """Return every layer."""
        return list(self._layers.values())

    def path(self, diff_id: str) -> Path:
        """Return the layer's lower directory. Raises KeyError if it is not stored."""
        return self.root / self.relative(diff_id)

    def relative(self, diff_id: str) -> str:
        """Return the layer's lower directory relative to the root: `l/KEY/d`."""
        return f"l/{self._layers[diff_id].key}/d"

    def blob(self, diff_id: str) -> Path:
        """Return the path of the layer's stored blob."""
        return self._layers_dir / self._layers[diff_id].key / "blob"

    def pushed(self, diff_id: str) -> tuple[str, int] | None:
        """Return the digest and size that `note_pushed` was given for a layer, or None."""
        note = self.blob(diff_id).with_name("pushed")
        return read_or_report(note, json_of(tuple[str, int]), "the layer is compressed again")

    def note_pushed(self, diff_id: str, digest: str, size: int) -> None:
        """Remember a layer's compressed digest and size. A lost note only costs the next push time."""
        with suppress(OSError):
            write_durably(
                self.blob(diff_id).with_name("pushed"), msgspec.json.encode((digest, size)), wait=False
            )

    def tar(self, diff_id: str) -> Iterator[bytes]:
        """Yield the layer's tar, bit for bit."""
        home = self._layers_dir / self._layers[diff_id].key
        if not self._layers[diff_id].blob_digest:
            yield from whole(home / "d", home / "parts")
            return
        with (home / "blob").open("rb") as blob:
            read = decompressed(blob)
            while chunk := read(_COPY):
                yield chunk

    def stage(self) -> Path:
        """Create a staging directory with an empty `d`, quickly; end it with `commit` or `discard`."""
        staging = Path(tempfile.mkdtemp(dir=self._tmp))
        (staging / "d").mkdir()
        (staging / "d").chmod(_ROOT_MODE)
        return staging

    def discard(self, staging: Path) -> None:
        """Remove a staging directory."""
        remove_path(staging)

    def commit(self, staging: Path, layer: Layer) -> None:
        """Make a staged layer permanent: everything reaches the disk before its name does."""
        (staging / "layer.json").write_bytes(msgspec.json.encode(layer))
        staging.chmod(0o711)
        stop_if_cancelled()
        sync_below(staging)
        with self._lock:
            target = self._layers_dir / layer.key
            if (known := self._layers.get(layer.diff_id)) is None:
                if target.exists():
                    raise InvalidImage(f"layer {layer.diff_id} collides with another layer's key")
                staging.rename(target)
                sync_directory(self._layers_dir)
                self._layers[layer.diff_id] = layer
        if known is not None:
            remove_path(staging)

    def detach(self, diff_id: str) -> Path:
        """Move an unused layer out of the store with one rename; `discard` the returned path."""
        with self._lock:
            return self._take_away(self._layers_dir / self._layers.pop(diff_id).key)

    @property
    def _layers_dir(self) -> Path:
        return self.root / "l"

    @property
    def _tmp(self) -> Path:
        return self.root / "tmp"

    def _take_away(self, directory: Path) -> Path:
        doomed = Path(tempfile.mkdtemp(dir=self._tmp))
        directory.rename(doomed / "layer")
        return doomed


def sync(path: Path | str) -> None:
    """Flush a file or a directory to disk (fsync)."""
    with closing_fd(os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_CLOEXEC)) as fd:
        os.fsync(fd)


def sync_below(path: Path) -> None:
    """Flush a directory tree to disk. A few files are synced one by one, so that they need not wait for
    others' writes; many are faster with syncfs."""
    paths: list[str] = []
    for directory, names, files in os.walk(path, topdown=False):
        there = [os.path.join(directory, name) for name in files]
        links = any(os.path.islink(os.path.join(directory, name)) for name in names)
        if links or len(paths) + len(there) > _FEW or not all(map(_regular, there)):
            sync_file_system(path)
            return
        paths += [*there, directory]
    for each in paths:
        sync(each)


def _regular(path: str) -> bool:
    return stat.S_ISREG(os.lstat(path).st_mode)


def sync_file_system(path: Path) -> None:
    """Write back everything on the file system that holds `path` (syncfs(2))."""
    with closing_fd(os.open(path, os.O_RDONLY | os.O_CLOEXEC)) as fd:
        if _libc.syncfs(fd) != 0:
            code = ctypes.get_errno()
            raise OSError(code, os.strerror(code), str(path))


def sweep_documents(folder: Path, needed: Container[Path]) -> None:
    """Delete a folder's unneeded `DIGEST.json` files, and half-written ones. Others are not Shoal's."""
    for path in list(folder.glob("*")):
        if path not in needed and _DOCUMENT.fullmatch(path.name):
            path.unlink()
