"""The catalog lists the images and their names in one small file, which every change replaces."""

from pathlib import Path

import msgspec

from cluster.errors import InvalidArgument
from cluster.system.state_files import json_of, move_aside, read_with_spare, write_with_spare
from cluster.values.cluster_images import is_cluster_image
from cluster.values.reference import Reference, is_digest
from worker.images.errors import NoSuchImage
from worker.images.oci.digest import hex_of
from worker.images.origin import Origin
from worker.images.private import PrivateTo, joined

_HEX = frozenset("0123456789abcdef")
_ID_REPOSITORY = "docker.io/library/sha256"


def looks_like_id(reference: Reference) -> bool:
    """Return whether a name is written as an image id is: `sha256:…`."""
    return reference.name == _ID_REPOSITORY


def check_name(reference: Reference) -> Reference:
    """Return a name that an image may be given. Raises InvalidArgument if it could be taken for an id."""
    if looks_like_id(reference):
        raise InvalidArgument("refusing to create an ambiguous tag using digest algorithm as name")
    return reference


class ImageRecord(msgspec.Struct, frozen=True):
    """A record describes one image. Names are full (`docker.io/library/nginx:latest`); time is Unix ns."""

    id: str
    diff_ids: list[str]
    tags: list[str] = []
    digests: list[str] = []
    tagged_at: int = 0
    parent: str = ""  # the image that it was made of here, by a commit
    origin: Origin | None = None  # None: made here, or loaded, or not recorded
    step: bool = False  # what a build was like after a step: kept for its files, and shown by no list
    private_to: PrivateTo = None


class Catalog:
    """The catalog holds the image records and their file. A tag names one image at most."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._records: dict[str, ImageRecord] = {}

    def load(self) -> None:
        """Read the file; blocks. Raises ShoalError when it is damaged."""
        advice = (
            f"it lists this node's images. Run {move_aside(self._path.parent)}, which keeps their layers, "
            "start shoald, and pull, load or build the images again"
        )
        records = read_with_spare(self._path, json_of(list[ImageRecord]), advice) or []
        self._records = {record.id: record for record in records}

    def copy(self) -> dict[str, ImageRecord]:
        """Return a copy of the records, for `restore` after a change that could not be saved."""
        return dict(self._records)

    def restore(self, records: dict[str, ImageRecord]) -> None:
        """Restore the records from a copy."""
        self._records = records

    def snapshot(self) -> bytes:
        """Return the records encoded for `save`."""
        return msgspec.json.encode(list(self._records.values()))

    def save(self, snapshot: bytes) -> None:
        """Make a snapshot durable; blocks."""
        write_with_spare(self._path, snapshot)

    def get(self, image_id: str) -> ImageRecord | None:
        """Return the record of an image id, or None."""
        return self._records.get(image_id)

    def all(self) -> list[ImageRecord]:
        """Return every record."""
        return list(self._records.values())

    def in_repository(self, reference: Reference) -> dict[str, list[ImageRecord]]:
        """Return the images that were pulled from a reference's repository or pushed there, by digest."""
        names = (reference.name, reference.other_spelling.name)
        by_name: dict[str, list[ImageRecord]] = {}
        for record in self._records.values():
            for name, _, digest in (each.partition("@") for each in record.digests):
                if name in names:
                    by_name.setdefault(digest, []).append(record)
        return by_name

    def layers(self) -> set[str]:
        """Return the diff ids of all layers that images need."""
        return {diff_id for record in self._records.values() for diff_id in record.diff_ids}

    def find(self, text: str) -> ImageRecord:
        """Return an image's record by name, digest, id or unique id prefix. Raises NoSuchImage, and
        InvalidArgument for a malformed or ambiguous text."""
        named = self._records.get(text) or self._named(text)  # a whole id needs no search
        if named is not None:
            return named
        prefix = hex_of(text) if text.startswith("sha256:") else text
        if prefix and set(prefix) <= _HEX:
            matching = [record for record in self._records.values() if hex_of(record.id).startswith(prefix)]
            if len(matching) == 1:
                return matching[0]
            if matching:
                raise InvalidArgument(f"{text} is a prefix of {len(matching)} image ids; give more of it")
        else:
            Reference.parse(text)
        raise NoSuchImage(_familiar(text))

    def is_id(self, text: str) -> bool:
        """Return whether `find` would take the text for an id."""
        return self._named(text) is None

    def _named(self, text: str) -> ImageRecord | None:
        if text.startswith("sha256:") and any(image_id.startswith(text) for image_id in self._records):
            return None
        try:
            reference = Reference.parse(text)
        except InvalidArgument:
            return None
        return self._spelled(reference) or self._spelled(reference.other_spelling)

    def _spelled(self, reference: Reference) -> ImageRecord | None:
        if reference.digest:
            wanted = str(reference.with_digest(reference.digest))
            return next((record for record in self._records.values() if wanted in record.digests), None)
        wanted = str(reference)
        return next((record for record in self._records.values() if wanted in record.tags), None)

    def as_kept(self, text: str) -> Reference:
        """Return a reference in the spelling under which an image is stored."""
        reference = Reference.parse(text)
        other = reference.other_spelling
        return other if self._spelled(reference) is None and self._spelled(other) is not None else reference

    def made_of(self, image_id: str, parent: str) -> None:
        """Record an image's parent."""
        self._set(self._records[image_id], parent=parent)

    def came_from(self, image_id: str, origin: Origin) -> None:
        """Record the manifest that an image was last pulled with."""
        self._set(self._records[image_id], origin=origin)

    def put(
        self, image_id: str, diff_ids: list[str], *, step: bool = False, private_to: PrivateTo = None
    ) -> None:
        """Add an image if it is new. An existing image never becomes a build step again, and keeps its
        owners."""
        record = self._records.get(image_id)
        if record is None or (record.step and not step):
            self._records[image_id] = ImageRecord(
                id=image_id, diff_ids=diff_ids, step=step, private_to=private_to
            )
        elif not step:
            self.share(image_id, private_to)

    def share(self, image_id: str, private_to: PrivateTo) -> None:
        """Add owners to a private image, or make it public."""
        record = self._records[image_id]
        self._set(record, private_to=joined(record.private_to, private_to))

    def name(self, image_id: str, reference: Reference, now: int) -> None:
        """Add a digest or a tag to an image, moving the tag from any other image."""
        text = str(reference)
        if reference.digest:
            record = self._records[image_id]
            if text not in record.digests:
                self._set(record, digests=[*record.digests, text])
            return
        for record in self.all():
            if text in record.tags and record.id != image_id:
                self._set(record, tags=[tag for tag in record.tags if tag != text])
        record = self._records[image_id]
        tags = record.tags if text in record.tags else [*record.tags, text]
        self._set(record, tags=tags, tagged_at=now, step=False)

    def adopt(self, image_id: str, reference: str, stack: str) -> None:
        """Name an image as a stack's cluster image. Unless it has other names, other teams can't use it."""
        record = self._records[image_id]
        is_others = bool(record.tags) or not all(map(is_cluster_image, record.digests))
        private_to = joined(record.private_to if is_others else record.private_to or (), (stack,))
        digests = list(dict.fromkeys((*record.digests, reference)))
        self._set(record, digests=digests, step=False, private_to=private_to)

    def unname(self, image_id: str, text: str) -> None:
        """Remove a tag or digest from an image."""
        record = self._records[image_id]
        self._set(
            record,
            tags=[tag for tag in record.tags if tag != text],
            digests=[digest for digest in record.digests if digest != text],
        )

    def drop(self, image_id: str) -> None:
        """Forget an image."""
        del self._records[image_id]

    def _set(self, record: ImageRecord, **changes: object) -> None:
        self._records[record.id] = msgspec.structs.replace(record, **changes)


def _familiar(text: str) -> str:
    if is_digest(text):
        return text
    try:
        return Reference.parse(text).familiar
    except InvalidArgument:
        return text
