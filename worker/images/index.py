"""The image index keeps this node's image names, configurations and layers consistent.

One asyncio loop owns a store; its methods are not thread-safe. What is on disk (below `root`):

    images.json   names and layers of every image (catalog.py), written last
    configs/      the configurations, by digest
    statements/   manifests, and what builders attest of images, by digest (origin.py)
    l/, tmp/      the layers (layers.py)
"""

import asyncio
import logging
import os
from collections import Counter
from collections.abc import (
    AsyncIterator,
    Callable,
    Iterator,
    Mapping,
    Sequence,
)
from contextlib import asynccontextmanager, contextmanager, suppress
from functools import partial
from pathlib import Path

from cluster.errors import InvalidArgument, ShoalError
from cluster.seams import Clock
from cluster.system.state_files import make_folder, write_durably
from cluster.system.turns import Pace
from cluster.values.reference import Reference, familiar
from worker.images.background import Threads
from worker.images.catalog import Catalog, ImageRecord, check_name
from worker.images.distribution.registry import verify
from worker.images.errors import InvalidImage, NoSuchImage
from worker.images.layers import LayerStore, sweep_documents
from worker.images.model import Image
from worker.images.oci.config import ConfigDocument, decode_config, image_config
from worker.images.oci.digest import digest_of, hex_of
from worker.images.oci.layout import ExportedImage, manifest_descriptor
from worker.images.oci.manifest import Descriptor
from worker.images.origin import Origin, Statements
from worker.images.private import PrivateTo
from worker.images.query import newest_first, select, selector
from worker.runtime.rootfs import private_directory

Notice = Callable[[str, str, Mapping[str, str]], None]
"""A callback receives image events: Docker's action, the image, and attributes."""

_log = logging.getLogger("shoal.images")
_THREADS = 4
_ROOM_BYTES, _ROOM_INODES = 2 << 30, 100_000
"""With this much free beyond a layer's size, no write fails because its deletion is still under way."""


def nothing() -> None:
    """Do nothing; this is the default for a change that touches no other files."""


class ImageIndex:
    """The index holds the state that an ImageStore's parts share, and makes every change to it."""

    def __init__(self, root: Path, clock: Clock) -> None:
        self.root = root
        self.clock = clock
        self.threads = Threads(_THREADS)
        self.layers = LayerStore(root)
        self.catalog = Catalog(root / "images.json")
        self.statements = Statements(root / "statements")
        self.documents: dict[str, ConfigDocument] = {}
        self._made: dict[str, tuple[ImageRecord, Image]] = {}
        self._leases: Counter[str] = Counter()
        self.in_use: Counter[str] = Counter()
        self._deletions: set[asyncio.Task[None]] = set()
        self.changing = asyncio.Lock()
        self.notice: Notice = lambda *_: None

    async def open(self) -> None:
        """Clean up after a crash, and load the images. Raises ShoalError if the catalog is damaged."""

        def read() -> None:
            private_directory(self.root)
            make_folder(self._configs)
            self.layers.open()
            self.catalog.load()
            for record in self.catalog.all():
                self._check(record)

        await self.threads.run(read)
        await self.sweep()
        await self.threads.run(self.sweep_configs)
        await self.threads.run(lambda: self.statements.sweep(self.origins()))

    def get(self, ref_or_id: str) -> Image:
        """Return an image by name[:tag], name@digest, id or unique id prefix. Raises NoSuchImage."""
        return self._image(self.catalog.find(ref_or_id))

    def list(self, filters: Mapping[str, Sequence[str]] | None = None) -> Sequence[Image]:
        """Return the images that pass Docker's filters (query.py), newest first. Raises InvalidArgument."""
        images = [self._image(record) for record in self.catalog.all() if not record.step]
        return select(images, filters or {}, self.get, self.clock.now())

    async def listed(self, filters: Mapping[str, Sequence[str]] | None = None) -> Sequence[Image]:
        """Return what `list` does, with pauses. An image that is removed meanwhile may be left out."""
        selected = selector(filters or {}, self.get, self.clock.now())
        return newest_first(
            [
                each
                async for id in Pace().each([record.id for record in self.catalog.all()])
                if (record := self.catalog.get(id)) and not record.step
                if (each := selected(self._image(record)))
            ]
        )

    def document(self, image_id: str) -> ConfigDocument:
        """Return the configuration document of a stored image."""
        return self.documents[image_id]

    def layer_sizes(self, image: Image) -> Sequence[int]:
        """Return the unpacked size in bytes of each of an image's layers, lowest first."""
        return [layer.size for diff_id in image.diff_ids if (layer := self.layers.get(diff_id))]

    def manifest(self, image: Image) -> Descriptor:
        """Return the manifest that the image was pulled with, or else the one that `save` writes."""
        if image.origin is not None:
            return image.origin.manifest
        sizes = [layer.tar_bytes for diff_id in image.diff_ids if (layer := self.layers.get(diff_id))]
        layers = tuple(zip(image.diff_ids, sizes, strict=True))
        return manifest_descriptor(image.id, self.config_path(image.id).stat().st_size, layers)

    def content_size(self, image: Image) -> int:
        """Return the size in bytes of an image's manifest, configuration and stored layer blobs."""
        layers = [layer for diff_id in {*image.diff_ids} if (layer := self.layers.get(diff_id))]
        config = self.config_path(image.id).stat().st_size
        return (
            self.manifest(image).size + config + sum(layer.blob_bytes or layer.tar_bytes for layer in layers)
        )

    def shared_sizes(self) -> dict[str, int]:
        """Return for each image the bytes of the layers that it shares with other images."""
        shown = [record for record in self.catalog.all() if not record.step]
        users = Counter(diff_id for record in shown for diff_id in {*record.diff_ids})
        shared = {diff_id for diff_id, count in users.items() if count > 1}
        sizes = {diff_id: layer.size for diff_id in shared if (layer := self.layers.get(diff_id))}
        return {record.id: sum(sizes.get(diff_id, 0) for diff_id in {*record.diff_ids}) for record in shown}

    def arrived_at(self, image: Image) -> int:
        """Return when an image was last stored or tagged here, in ns since the epoch."""
        with suppress(FileNotFoundError):  # it is being removed
            return max(image.tagged_at, self.config_path(image.id).stat().st_mtime_ns)
        return image.tagged_at

    def disk_usage(self) -> int:
        """Return the unpacked size in bytes of all layers, each counted once."""
        return sum(layer.size for layer in self.layers.all())

    def origins(self) -> Sequence[Origin]:
        return [record.origin for record in self.catalog.all() if record.origin is not None]

    @property
    def _configs(self) -> Path:
        return self.root / "configs"

    def config_path(self, image_id: str) -> Path:
        return self._configs / f"{hex_of(image_id)}.json"

    def config_bytes(self, image_id: str) -> bytes:
        """Return the exact bytes of an image's configuration; blocks."""
        return self.config_path(image_id).read_bytes()

    def labels(self, image_id: str) -> dict[str, str]:
        document = self.documents.get(image_id)
        return image_config(document).labels if document is not None else {}

    def _image(self, record: ImageRecord) -> Image:
        """The image of a record, made once: every task that starts asks for one."""
        made = self._made.get(record.id)
        if made is None or made[0] is not record:
            if len(self._made) > 2 * len(self.documents):  # most are of removed images
                self._made = {id: each for id, each in self._made.items() if id in self.documents}
            made = self._made[record.id] = (record, self._make(record))
        return made[1]

    def _make(self, record: ImageRecord) -> Image:
        # A layer may occur twice (empty ones do); overlayfs refuses that, and only the upper one counts.
        diff_ids = tuple(reversed(dict.fromkeys(reversed(record.diff_ids))))
        sizes = [layer.size for diff_id in diff_ids if (layer := self.layers.get(diff_id))]
        return Image(
            id=record.id,
            repo_tags=tuple(familiar(tag) for tag in record.tags),
            repo_digests=tuple(familiar(digest) for digest in record.digests),
            config=image_config(self.documents[record.id]),
            size=sum(sizes),
            diff_ids=tuple(record.diff_ids),
            layers=tuple(self.layers.path(diff_id) for diff_id in diff_ids),
            layer_names=tuple(self.layers.relative(diff_id) for diff_id in diff_ids),
            tagged_at=record.tagged_at,
            parent=record.parent,
            origin=record.origin,
            private_to=record.private_to,
        )

    def laid_out(self, record: ImageRecord, ref: str) -> ExportedImage:
        names = () if self.catalog.is_id(ref) else (Reference.parse(ref),)
        sizes = {layer.diff_id: layer.tar_bytes for layer in self.layers.all()}
        return ExportedImage(
            self.config_bytes(record.id),
            tuple(name for name in names if not name.digest),
            tuple((diff_id, sizes[diff_id]) for diff_id in record.diff_ids),
        )

    def _check(self, record: ImageRecord) -> None:
        """Read an image's configuration; an image that is not whole is forgotten, loudly. Blocks."""
        try:
            content = self.config_bytes(record.id)
            verify("stored image configuration", record.id, content)
            self.documents[record.id] = decode_config(content)
            missing = [diff_id for diff_id in record.diff_ids if self.layers.get(diff_id) is None]
            if missing:
                raise InvalidImage(f"layers are missing: {', '.join(missing)}")
        except (OSError, ShoalError) as error:
            _log.error(
                "forgetting a damaged image",
                extra={"image": record.id, "path": str(self.config_path(record.id)), "error": str(error)},
            )
            self.documents.pop(record.id, None)
            self.catalog.drop(record.id)

    async def add(
        self,
        config: bytes,
        document: ConfigDocument,
        names: Sequence[Reference],
        *,
        step: bool = False,
        private_to: PrivateTo = None,
    ) -> None:
        """Record an image whose layers are all here."""
        image_id = digest_of(config)

        def change() -> None:
            self.documents[image_id] = document
            self.catalog.put(image_id, document.rootfs.diff_ids, step=step, private_to=private_to)
            self.name(image_id, names)

        await self.change(change, first=lambda: write_durably(self.config_path(image_id), config))

    def name(self, image_id: str, names: Sequence[Reference]) -> None:
        if self.catalog.get(image_id) is None:
            raise NoSuchImage(image_id)
        for name in names:
            self.catalog.name(image_id, name, self.clock.now())

    async def change(
        self,
        change: Callable[[], None],
        *,
        first: Callable[[], None] = nothing,
        then: Callable[[], None] = nothing,
    ) -> None:
        """Change the catalog and persist it, or do neither. `first` and `then` change other files before and
        after, in a thread."""
        async with self.changing:
            records, documents = self.catalog.copy(), dict(self.documents)
            try:
                await self.threads.run(first)
                change()
                snapshot = self.catalog.snapshot()
                await self.threads.run(lambda: self.catalog.save(snapshot))
                await self.threads.run(then)
            except OSError:
                self.catalog.restore(records)
                self.documents = documents
                raise

    async def tag(self, source: str, target: str) -> None:
        """Give an image one more name. Raises NoSuchImage, InvalidArgument."""
        record, reference = self.catalog.find(source), check_name(Reference.parse(target))
        if reference.digest:
            raise InvalidArgument(f"{target!r}: a tag can't have a digest")
        with self.held(record.id):
            await self.change(lambda: self.name(record.id, [reference]))
        self.notice("tag", record.id, {**self.labels(record.id), "name": reference.familiar})

    def tell_tag(self, image: Image, name: Reference | None) -> None:
        """Publish a `tag` event for a new image, if it has a name."""
        if name is not None:
            self.notice("tag", image.id, {**image.config.labels, "name": name.familiar})

    @contextmanager
    def held(self, image: Image | str) -> Iterator[None]:
        """Keep an image from being deleted during this context, as while a container is created. An image
        that is yet to be recorded is held by its id."""
        image_id = image if isinstance(image, str) else image.id
        self.in_use[image_id] += 1
        try:
            yield
        finally:
            self.in_use[image_id] -= 1
            self.in_use += Counter()

    @asynccontextmanager
    async def lease(self, diff_ids: Sequence[str]) -> AsyncIterator[None]:
        """Keep layers, here or coming, from being swept until the image that needs them is recorded."""
        held = set(diff_ids)
        self._leases.update(held)
        try:
            yield
        finally:
            self._leases.subtract(held)
            self._leases += Counter()
            await self.sweep()

    async def sweep(self, *, wait: bool = True) -> Sequence[str]:
        """Delete the layers that nothing needs, and return their diff ids. Without `wait`, their files go in
        the background, unless the disk is short of room."""
        needed = self.catalog.layers() | set(self._leases)
        unneeded = {layer.diff_id: layer.size for layer in self.layers.all() if layer.diff_id not in needed}
        doomed = [self.layers.detach(diff_id) for diff_id in unneeded]
        if doomed and not wait and self._has_room(sum(unneeded.values())):
            task = asyncio.create_task(self._delete(doomed, [*self._deletions]), name="images: delete layers")
            self._deletions.add(task)
            task.add_done_callback(self._deletions.discard)
        else:
            for path in doomed:
                await self.threads.run(partial(self.layers.discard, path))
        return list(unneeded)

    async def deleted(self) -> None:
        """Wait for the deletions that run in the background."""
        if self._deletions:
            await asyncio.wait(self._deletions)

    def _has_room(self, size: int) -> bool:
        disk = os.statvfs(self.root)
        inodes = not disk.f_files or disk.f_favail >= _ROOM_INODES
        return inodes and disk.f_bavail * disk.f_frsize >= _ROOM_BYTES + size

    async def _delete(self, paths: Sequence[Path], earlier: Sequence[asyncio.Task[None]]) -> None:
        """Deletions take turns, so that they leave threads for requests. The next start removes a rest."""
        if earlier:
            await asyncio.wait(earlier)
        for path in paths:
            try:
                await self.threads.run(partial(self.layers.discard, path))
            except OSError as error:
                _log.error("can't delete a removed layer", extra={"path": str(path), "error": str(error)})

    def sweep_configs(self) -> None:
        """Delete configurations whose image was never recorded, or is forgotten; blocks."""
        known = {self.config_path(record.id) for record in self.catalog.all()}
        sweep_documents(self._configs, known)
