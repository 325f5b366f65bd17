"""Defines the manifest, which lists the parts of a backup.

`shoal.backup.manifest` stores the manifest in the repository. Times are Unix time in ns.

Where a function takes `backups`, the first is the backup that was chosen for a restore. Earlier backups
follow, newest first, and supply the parts that the chosen backup failed to store.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple, Protocol, TypeVar

import msgspec

from cluster.errors import NotFound

VERSION = 1
LAYERED_VERSION = 2
"""The version of a manifest that uses layers.

Older versions of Shoal refuse it, as they would delete layers in use.
"""


class Stored(msgspec.Struct, frozen=True):
    """The location and checksum of one stored stream of bytes, such as an archive or a dump.

    It is the file `name` in the restic `snapshot`. `size` is in bytes, and `sha256` is hexadecimal.
    """

    snapshot: str
    size: int
    sha256: str
    name: str = ""


class Layers(msgspec.Struct, frozen=True):
    """The tar `archives` in which a large volume is stored incrementally, oldest first.

    An archive that is reused from an earlier backup may contain files that have since changed or been
    deleted. A restore assembles one archive that has only the current files, and `size` is the size of that
    assembled archive in bytes.
    """

    archives: tuple[Stored, ...]
    size: int


class VolumePart(msgspec.Struct, frozen=True, kw_only=True):
    """A manifest's entry for one volume, which is stored as a tar archive. `kind` is `local` or `replicated`.

    `node` is a hostname, or a node id if the hostname is ambiguous (`manager.data.node_names`). `time` is
    when the data was read. `slots` names the replicas that used a local volume, as "SERVICE.SLOT". If
    `layers` is set, `stored` is not the archive, but an index of the files in the layers that make up the
    volume.
    """

    name: str
    kind: str
    node: str
    time: int
    stored: Stored
    stack: str = ""
    services: tuple[str, ...] = ()
    driver: str = ""
    options: dict[str, str] = {}
    labels: dict[str, str] = {}
    slots: tuple[str, ...] = ()
    layers: Layers | None = None
    inconsistent: str = ""
    """Why the files were not saved at one single moment, with advice for the user. Empty if they were."""
    near_limit: str = ""
    """Why later backups of this consistent volume may be inconsistent, with advice for the user.

    Usually empty.
    """
    node_id: str = ""
    seeded: str | None = None
    """The record of the project files that were copied into the volume (`worker.volumes.seed_records`)."""

    @property
    def what(self) -> str:
        """Return the volume's description for messages, such as "volume data on node1"."""
        return f"volume {self.name}" + (f" on {self.node}" if self.kind == "local" else "")

    @property
    def size(self) -> int:
        """Return the size in bytes of the volume's archive."""
        return self.layers.size if self.layers else self.stored.size

    @property
    def streams(self) -> tuple[Stored, ...]:
        """Return what a restore of the volume reads: its archive, or else its index and its layers."""
        return (self.stored, *(self.layers.archives if self.layers else ()))

    @property
    def key(self) -> str:
        """Return the key that identifies this volume across backups."""
        return volume_key(self.kind, self.name, self.node)


class ImagePart(msgspec.Struct, frozen=True, kw_only=True):
    """A manifest's entry for a cluster image, stored in the format of `docker save`.

    `id` is its reference with digest.
    """

    id: str
    stored: Stored
    stack: str = ""

    @property
    def key(self) -> str:
        """Return the key that identifies this image across backups."""
        return f"image {self.id}"


class DumpPart(msgspec.Struct, frozen=True, kw_only=True):
    """A manifest's entry for a dump, which is the output of a service's dump command."""

    service: str
    stored: Stored
    stack: str = ""
    time: int = 0

    @property
    def key(self) -> str:
        """Return the key that identifies this service's dump across backups."""
        return f"dump:{self.service}"


class Missing(msgspec.Struct, frozen=True):
    """A manifest's entry for data that the backup failed to store, or left out on purpose.

    `key` is the key that the part would have had, and `what` describes the data for users. `stack` is None if
    the data may belong to any stack. `slots` and `node_id` are as in `VolumePart`.
    """

    key: str
    what: str
    reason: str
    quote: str = ""
    stack: str | None = None
    slots: tuple[str, ...] = ()
    node_id: str = ""


class _Part(Protocol):
    @property
    def key(self) -> str: ...

    @property
    def slots(self) -> tuple[str, ...]: ...

    @property
    def node_id(self) -> str: ...


P = TypeVar("P", bound=_Part)


def stand_in(missing: Missing, parts: Iterable[P]) -> P | None:
    """Return the part of an earlier backup that can replace `missing`, a part that a backup failed to store.

    `parts` are the earlier backup's parts. Return None if none fits. For a local volume, the first choice is
    a volume of the same name that one of the same replicas used, on any node. The second choice is the volume
    of that name on the same node.
    """
    volume = missing.key.split(" ")[:2]
    copies = [each for each in parts if each.key.split(" ")[:2] == volume]
    same = [each for each in copies if not set(each.slots).isdisjoint(missing.slots)]
    same += (each for each in copies if each.node_id and each.node_id == missing.node_id)
    return next(iter(same or [each for each in copies if each.key == missing.key]), None)


class Origin(msgspec.Struct, frozen=True):
    """Says which history of the cluster's data a backup belongs to.

    The history branches if a cluster is rolled back or duplicated.

    - `line` is the id of the branch. The branch with the highest `generation` takes precedence (`Ancestry`).
    - `stale` means that the managers already knew that another branch took precedence over theirs.
    - `number` is the backup's position among all backups that its managers have started.
    - `previous` is the id of those managers' preceding full backup.
    - `node` is the hostname of the manager that stored this backup.
    - `adopted` is the id of another branch's backup, if restoring that backup began this generation.
    """

    line: str = ""
    generation: int = 0
    number: int = 0
    stale: bool = False
    previous: str = ""
    node: str = ""
    adopted: str = ""


class Manifest(msgspec.Struct, frozen=True, kw_only=True):
    """The list of a backup's parts, and of the data that failed or was left out.

    `state` is a state file, encrypted with the repository's passphrase. If `stack` is set, the backup is a
    restore point that was taken before a release, and has only that stack's data.
    """

    version: int = VERSION
    id: str
    cluster_id: str
    time: int
    state: Stored
    volumes: tuple[VolumePart, ...] = ()
    images: tuple[ImagePart, ...] = ()
    dumps: tuple[DumpPart, ...] = ()
    failed: tuple[Missing, ...] = ()
    left_out: tuple[Missing, ...] = ()
    stack: str = ""
    later_dates: tuple[int, ...] = ()
    """The dates of backups that were stored before this one but are dated later.

    Any entry shows that a clock was wrong.
    """
    origin: Origin | None = None
    """The history of the data that this backup belongs to. None for clusters before format 6."""

    def volume(self, name: str, node: str) -> VolumePart:
        """Return the entry for the volume `name` of `node`. Raises NotFound unless exactly one entry fits.

        If no entry has that node, any entry of that name fits, because a restore that was started by Shoal
        0.4.0 may name the node differently.
        """
        named = [each for each in self.volumes if each.name == name]
        if len(parts := [each for each in named if node in (each.node, each.node_id)] or named) != 1:
            raise NotFound(
                f"backup {self.id} has {len(parts)} volumes {name} that may be of node {node}. Run `shoal "
                "restore abort`, and start the restore again"
            )
        return msgspec.structs.replace(parts[0], node=node)

    @property
    def parts(self) -> list[Stored]:
        """Return all the backup's stored streams: the state, volumes and their layers, images and dumps."""
        return [
            self.state,
            *(stream for each in self.volumes for stream in each.streams),
            *(each.stored for parts in (self.images, self.dumps) for each in parts),
        ]


def volume_key(kind: str, name: str, node: str) -> str:
    """Return the key that identifies a volume across backups. Only a local volume's key includes its node."""
    return f"{kind} {name} {node}" if kind == "local" else f"{kind} {name}"


class SavedVolume(NamedTuple):
    """A volume to restore: `part` comes from the backup with the id `backup`.

    `backup` is normally the backup chosen for the restore, or an earlier one if the chosen backup failed to
    store the volume. `host` is the node that had the volume at the time of the chosen backup.
    """

    backup: str
    part: VolumePart
    host: str


def volumes_of(backups: Sequence[Manifest]) -> Iterator[SavedVolume]:
    """Yield each volume to restore from the chosen backup, `backups[0]`.

    A volume which that backup failed to store comes from the newest earlier backup that has it.
    """
    chosen, taken = backups[0], set()
    yield from (SavedVolume(chosen.id, part, part.node) for part in chosen.volumes)
    failed = {missing.key: missing for missing in chosen.failed}  # a lost node and its successor share keys
    for key in sorted(failed.keys() - {part.key for part in chosen.volumes}):
        parts = [(each.id, part) for each in backups[1:] if (part := stand_in(failed[key], each.volumes))]
        if parts and (parts[0][0], parts[0][1].key) not in taken:
            backup, part = parts[0]
            taken.add((backup, part.key))
            yield SavedVolume(backup, part, key.split(" ", 2)[2] if part.kind == "local" else part.node)


def dumps_of(backups: Sequence[Manifest]) -> Iterator[tuple[str, DumpPart]]:
    """Yield (backup id, dump) for each dump to restore from the chosen backup, `backups[0]`.

    A dump which that backup failed to store comes from the newest earlier backup that has it.
    """
    yield from ((backups[0].id, part) for part in backups[0].dumps)
    for missing in backups[0].failed:
        yield from [(each.id, part) for each in backups for part in each.dumps if part.key == missing.key][:1]
