"""A data claim says which node has a local volume or bound folder of a service's slot."""

import posixpath
from collections.abc import Iterable
from typing import ClassVar

from cluster.objects.base import Record, StoreObject
from cluster.objects.service import Served
from cluster.spec import Mount

_KEPT_USES = 8


class DataUse(Record, frozen=True):
    """At this time (ns), a service's task was sent to write data at this path of its container."""

    service_name: str = ""
    path: str = ""
    source: str = ""
    """The mount had this source, with its templates, so it is the same for all replicas."""
    at: int = 0

    def is_of(self, mount: Mount) -> bool:
        """Return whether a mount puts the same data at the same path."""
        is_same_source = posixpath.normpath(mount.source) == posixpath.normpath(self.source)
        return is_same_source and posixpath.normpath(mount.target) == self.path


def last_uses(uses: Iterable[DataUse]) -> tuple[DataUse, ...]:
    """Return the last use for each service and path, the latest first."""
    last: dict[tuple[str, str], DataUse] = {}
    for use in sorted(uses, key=lambda use: use.at, reverse=True):
        last.setdefault((use.service_name, use.path), use)
    return tuple(last.values())[:_KEPT_USES]


class DataMark(Record, frozen=True):
    """Each copy of guarded data carries a mark, which says what data it is and how recent."""

    identity: str = ""
    """All copies of the same data share this id."""
    generation: int = 0
    """The time (ns) at which this copy became the live one. It is above that of every earlier copy."""
    used_at: int = 0
    """The time (ns) at which the managers created the last task that could write to this copy."""
    uses: tuple[DataUse, ...] = ()
    """These are the data's `last_uses`. A node keeps them in its record, and not with the data."""

    def is_of_same_copy(self, other: "DataMark | None") -> bool:
        """Return whether two marks differ at most in their uses."""
        return other is not None and (self.identity, self.generation) == (other.identity, other.generation)


def next_generation(known: Iterable[DataMark], now: int) -> int:
    """Return the generation for a copy that takes the place of the `known` ones.

    The clock counts too, as managers that were restored from a backup have forgotten the later generations.
    """
    return max([now, *(max(mark.generation, mark.used_at) + 1 for mark in known)])


class DataClaim(StoreObject, frozen=True):
    """A claim outlives its tasks, its service and its node. Only services with the data guard get claims.

    `source` is a volume's name, or the absolute path of a folder. Several claims may name the same data.
    """

    kind: ClassVar[str] = "data_claim"
    service_name: str = ""
    slot: int = 0
    source: str = ""
    stack: str = ""
    node_id: str = ""
    """This is empty once a person has given the data up, until a task is placed again."""
    hostname: str = ""
    address: str = ""
    """The node had these, by which its machine is known if it joins anew."""
    unconfirmed: tuple[str, ...] = ()
    """These tasks were sent to the node, and none is known to have written there yet."""
    abandoned: tuple[str, ...] = ()
    """What these nodes have under the source's name was given up."""
    of_image: bool = False
    """No mount names the volume: the node makes it for a VOLUME of the image."""
    used: bool = False
    """A task has run with the data, so the node must have it."""
    served: Served | None = None
    served_by: str = ""
    """The last task listened there, with this image. A service that is created on the data succeeds it."""
    mark: DataMark | None = None
    """The newest known copy has this mark; None until a node has reported one."""
    chosen_in: int = 0
    """The node was chosen in this `Cluster.generation`. In a later one, the claim may be out of date."""
    read_only: bool = False
    """The slot only reads the volume, so other readers may have copies of their own."""
    known_uses: dict[str, int] = {}
    """By path, the time of the service's last `DataUse` that the managers know of, of whatever data."""

    @property
    def is_folder(self) -> bool:
        """Return whether the data is a bound folder."""
        return self.source.startswith("/")


def slot_name(service_name: str, slot: int) -> str:
    """Return the name of a service's slot, which a service that is made anew has too."""
    return f"{service_name}.{slot}"


def claim_id(service_name: str, slot: int, source: str) -> str:
    """Return the id of a slot's claim."""
    return f"{slot_name(service_name, slot)}:{source}"


class DatabaseRun(Record, frozen=True):
    """A task that was created at this time (ns) ran a database server on the volume or folder `source`."""

    service_name: str = ""
    source: str = ""
    image: str = ""
    task_id: str = ""
    at: int = 0

    @property
    def key(self) -> tuple[str, str]:
        """Return what this run has in common with those that it succeeds."""
        return self.service_name, self.source


class ForgottenRun(Record, frozen=True):
    """Recovered managers have learned of a `run` at a time when its service had these other images."""

    run: DatabaseRun
    stale_images: tuple[str, ...] = ()
    overruled: bool = False
    """The service has gone on with other files, or a person has allowed any image."""
    chosen_after: int = 0
    """A person has gone back to this run's files, so runs up to this time (ns) were on other files."""
