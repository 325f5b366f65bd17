"""Keeps the directories of `RUN --mount=type=cache`, which outlive their builds."""

import asyncio
import hashlib
import itertools
import threading
from collections import Counter
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

from worker.build.workspace import in_thread, remove_unused
from worker.runtime.rootfs import private_directory, remove_tree


@dataclass(frozen=True)
class CacheUse:
    """A command asks for a cache with this sharing mode; `fill` prepares a new, empty directory."""

    sharing: str
    fill: Callable[[Path], None]


def cache_name(identifier: str, *origin: object) -> str:
    """Return a cache's directory name. Caches of one id that begin differently (`origin`) are separate."""
    text = "\0".join((identifier, *map(str, origin)))
    return hashlib.sha256(text.encode("utf-8", "surrogateescape")).hexdigest()[:32]


class CacheMounts:
    """CacheMounts lends cache directories to commands: to many at once, or to one alone."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._users: Counter[str] = Counter()
        self._exclusive: set[str] = set()
        self._released = asyncio.Event()
        self._changing = threading.Lock()

    def open(self) -> None:
        """Create the parent directory. Blocks."""
        private_directory(self._directory)

    def prune(self, unused_since: int) -> int:
        """Remove idle caches, or those unused since a time; return the bytes freed. Blocks."""
        with self._changing:
            return remove_unused(self._directory, unused_since, self._users)

    @asynccontextmanager
    async def lent(
        self, uses: Mapping[str, CacheUse], emptied: set[str] | None = None
    ) -> AsyncIterator[dict[str, Path]]:
        """Wait for all of a command's caches at once, and yield their directories by name.

        A build without cache passes `emptied`, the caches that it has emptied: the others begin anew.
        """
        while (chosen := self._choose(uses, emptied)) is None:
            await self._released.wait()
        fresh = set() if emptied is None else uses.keys() - emptied
        alone = {chosen[name] for name, use in uses.items() if use.sharing != "shared"}
        held = alone | {chosen[name] for name in fresh}
        self._users.update(chosen.values())
        self._exclusive |= held
        if emptied is not None:
            emptied |= fresh
        try:
            for name, use in uses.items():
                await in_thread(self._prepare, chosen[name], use, name in fresh)
            self._release(held - alone)
            held = alone
            yield {name: self._directory / each for name, each in chosen.items()}
        finally:
            self._users -= Counter(chosen.values())
            self._release(held)

    def _choose(self, uses: Mapping[str, CacheUse], emptied: set[str] | None) -> dict[str, str] | None:
        """Return a directory name for each cache, or None if the command has to wait."""
        chosen = {}
        for name, use in uses.items():
            fresh = emptied is not None and name not in emptied
            if use.sharing == "private" and not fresh:
                copies = itertools.chain([name], (f"{name}-{number}" for number in itertools.count(1)))
                chosen[name] = next(each for each in copies if each not in self._users)
            elif name in (self._users if fresh or use.sharing == "locked" else self._exclusive):
                return None
            else:
                chosen[name] = name
        return chosen

    def _release(self, exclusive: set[str]) -> None:
        self._exclusive -= exclusive
        self._released.set()
        self._released = asyncio.Event()

    def _prepare(self, name: str, use: CacheUse, fresh: bool) -> None:
        place, new = self._directory / name, self._directory / "new"
        with self._changing:
            if fresh:
                remove_tree(place)
                for copy in self._directory.glob(f"{name}-*"):
                    if copy.name not in self._users:
                        remove_tree(copy)
            if not place.exists():
                remove_tree(new)
                new.mkdir()
                use.fill(new)
                new.rename(place)
            place.touch()
