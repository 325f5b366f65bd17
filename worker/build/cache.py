"""The build cache stores the result of each step, keyed by all its inputs.

A step's key is made of the key of what was there before and of what the step does. Its result is an image
that no list shows (`ImageRecord.step`). The file is not synced: who loses power may lose the cache.
"""

import hashlib
import logging
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec

from cluster.errors import NotFound
from cluster.seams import Clock
from cluster.system.state_files import json_of, read_or_report, write_durably
from worker.images.errors import NoSuchImage
from worker.images.model import Image, Users
from worker.images.oci.config import ImageConfig

if TYPE_CHECKING:
    from worker.images.store import ImageStore

log = logging.getLogger("shoal.build")

_VERSION = 2
"""Every key includes this number. Raise it when the same step gives other files than in a release."""
_SETTINGS = 10_000
"""Steps without a layer that are remembered."""


class Entry(msgspec.Struct, frozen=True, kw_only=True):
    """An entry records one step's result. Times are in ns since the epoch."""

    key: str
    image: str
    what: str
    """This is the instruction's text, which `docker system df` shows."""
    before: str = ""
    made: int
    used: int
    uses: int = 0


class BuildStep(msgspec.Struct, frozen=True, kw_only=True):
    """An inline cache entry is stored in an image's config. `layers` counts the layers up to its step."""

    key: str
    before: str
    layers: int
    what: str = ""
    created: str = ""


def key(before: str, *parts: object) -> str:
    """Return the cache key of a step with these inputs that follows the step `before`."""
    return hashlib.sha256(msgspec.json.encode([_VERSION, before, parts])).hexdigest()


class Cache:
    """The cache holds the entries, most recently used last."""

    def __init__(self, path: Path, images: "ImageStore", clock: Clock, users: Users) -> None:
        self._path, self._images, self._clock, self._users = path, images, clock, users
        self._entries: dict[str, Entry] = {}
        self._settings: dict[str, bool] = {}

    async def open(self) -> None:
        """Load the cache file, and remove step images that no entry refers to."""
        entries = read_or_report(self._path, json_of(list[Entry]), "the build cache starts empty") or []
        self._entries = {entry.key: entry for entry in entries if self._image(entry) is not None}
        await self._drop(lambda entry: False)

    def find(self, key: str) -> Image | None:
        """Return the cached result of a step, or None."""
        entry = self._entries.get(key)
        image = self._image(entry) if entry is not None else None
        if entry is not None and image is not None:
            used = msgspec.structs.replace(entry, used=self._clock.now(), uses=entry.uses + 1)
            self._entries.pop(key)
            self._entries[key] = used
        return image

    def chain(self, key: str) -> list[BuildStep]:
        """Return the steps that led to a key, first one first, for export as inline cache."""
        steps: list[BuildStep] = []
        while (entry := self._entries.get(key)) is not None and (image := self._image(entry)) is not None:
            step = BuildStep(
                key=key,
                before=entry.before,
                layers=len(image.diff_ids),
                what=entry.what,
                created=image.config.created,
            )
            steps.insert(0, step)
            key = entry.before
        return steps

    async def learn(self, image: Image) -> None:
        """Import an image's inline cache. Raises NotFound if it has none."""
        try:
            steps = msgspec.convert(self._images.document(image.id).build_steps, list[BuildStep])
        except msgspec.ValidationError as error:
            why = "the image has no inline cache: build it with --cache-to type=inline"
            raise NotFound(why) from error
        for step in steps:
            if self.find(step.key) is None and 0 < step.layers <= len(image.diff_ids):
                bare = ImageConfig(
                    architecture=image.config.architecture, os=image.config.os, created=step.created
                )
                made = await self._images.assemble(bare, image, layers=step.layers, step=True)
                self.put(step.key, step.before, made, step.what)

    def put(self, key: str, before: str, image: Image, what: str) -> None:
        """Store a step's result."""
        now = self._clock.now()
        self._entries[key] = Entry(key=key, image=image.id, what=what, before=before, made=now, used=now)
        self.save()

    def seen(self, key: str) -> bool:
        """Record a step that makes no layer, and return whether it ran before. This only affects the progress
        output, and is not persisted."""
        before = self._settings.pop(key, False)
        self._settings[key] = True
        if len(self._settings) > _SETTINGS:
            del self._settings[next(iter(self._settings))]
        return before

    def settings(self) -> set[str]:
        """Return the keys that `seen` remembers."""
        return set(self._settings)

    def save(self) -> None:
        """Write the cache file, which is small."""
        write_durably(self._path, msgspec.json.encode(list(self._entries.values())), wait=False)

    def entries(self) -> Sequence[tuple[Entry, int]]:
        """Return every entry with the size of its own layer in bytes."""
        sized = []
        for entry in self._entries.values():
            if (image := self._image(entry)) is not None:
                sizes = self._images.layer_sizes(image)
                sized.append((entry, sizes[-1] if sizes else 0))
        return sized

    async def trim(self, max_bytes: int) -> None:
        """Evict the least recently used entries until their layers fit the given size in bytes."""
        entries = sorted(self.entries(), key=lambda pair: pair[0].used)
        size, old = sum(size for _, size in entries), set()
        for entry, own in entries:
            if size <= max_bytes:
                break
            old.add(entry.key)
            size -= own
        if old:
            await self._drop(lambda entry: entry.key in old)

    async def prune(
        self, unused_since: int = 0, chosen: Callable[[Entry], bool] | None = None
    ) -> tuple[list[str], int]:
        """Remove all, unused or `chosen` entries; return their keys and the bytes freed."""
        if not unused_since and chosen is None:
            self._settings.clear()
        return await self._drop(
            lambda entry: (
                (not unused_since or entry.used < unused_since) and (chosen is None or chosen(entry))
            )
        )

    async def _drop(self, out: Callable[[Entry], bool]) -> tuple[list[str], int]:
        gone = [entry.key for entry in self._entries.values() if out(entry)]
        for each in gone:
            del self._entries[each]
        if gone:
            self.save()
        kept = {entry.image for entry in self._entries.values()}
        return gone, await self._images.forget_steps(kept, self._users)

    def _image(self, entry: Entry) -> Image | None:
        try:
            return self._images.get(entry.image)
        except NoSuchImage:
            return None
