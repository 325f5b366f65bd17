"""Caches recent build contexts, so that clients resend only changed files. It blocks.

A folder is called by the client's word for it, and by a number that no other has. It never changes.
"""

import threading
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from uuid import uuid4

from worker.build.workspace import remove_unused
from worker.runtime.rootfs import private_directory, remove_tree

_KEPT = 16
"""How many folders, the last used ones."""


@dataclass(frozen=True)
class CachedContext:
    """A client sent this directory. `listing` is a digest of its files' metadata, if this daemon received
    it."""

    path: Path
    listing: str = ""
    copy_id: str = ""
    """This id is new with each transfer: copies with equal listings may differ in content."""


class ContextCache:
    """This cache keeps build contexts in one directory, by the client's key for each."""

    def __init__(self, root: Path) -> None:
        self._root = root
        self._folders: dict[str, CachedContext] = {}
        self._used: Counter[Path] = Counter()
        self._lock = threading.Lock()
        self._removing = ThreadPoolExecutor(1, "build-sent")

    def open(self) -> None:
        """Load the contexts that an earlier daemon kept."""
        private_directory(self._root)
        places = filter(Path.is_dir, self._root.iterdir())
        for place in sorted(places, key=lambda path: path.stat().st_mtime_ns):
            self._put(place.name.partition(".")[0], CachedContext(place))

    @contextmanager
    def before(self, name: str) -> Iterator[CachedContext | None]:
        """Yield the last copy of a context, or None, and keep it from being removed meanwhile."""
        with self._lock:
            cached = self._folders.get(name)
            if cached is not None:
                self._used[cached.path] += 1
        try:
            yield cached
        finally:
            if cached is not None:
                with self._lock:
                    self._used[cached.path] -= 1
                    self._remove(cached)

    def keep(self, name: str, folder: Path, listing: str, copy_id: str = "") -> None:
        """Store a context in place of its last copy, or mark it as used again."""
        if folder.parent != self._root:
            folder = folder.rename(self._root / f"{name}.{uuid4().hex}")
        folder.touch()
        with self._lock:
            self._put(name, CachedContext(folder, listing, copy_id))

    def _put(self, name: str, folder: CachedContext) -> None:
        old = [self._folders.pop(name, None)]
        self._folders[name] = folder
        if len(self._folders) > _KEPT:
            old.append(self._folders.pop(next(iter(self._folders))))
        for each in old:
            if each is not None:
                self._remove(each)

    def _remove(self, folder: CachedContext) -> None:
        """Have a folder removed that nobody can ask for any more, and that no build has."""
        kept = {each.path for each in self._folders.values()}
        if folder.path not in kept and not self._used[folder.path]:
            del self._used[folder.path]
            self._removing.submit(remove_tree, folder.path)

    def prune(self, unused_since: int) -> int:
        """Remove all contexts, or those unused since a time; return the bytes freed."""
        return self._removing.submit(self._prune, unused_since).result()

    def _prune(self, unused_since: int) -> int:
        with self._lock:
            freed = remove_unused(self._root, unused_since, {path.name for path in +self._used})
            self._folders = {name: each for name, each in self._folders.items() if each.path.exists()}
        return freed
