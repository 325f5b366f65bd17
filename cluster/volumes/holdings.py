"""`holdings(node)` tells what a node last reported of its data, with one record for each volume or folder.

A *source* is a volume's name or a bound folder's absolute path. A *holding* is all that one node reports of
one source. A description spreads those facts over ten parallel fields (`FIELDS`), whose form is fixed by
stored state and by the nodes of 0.5.0. Only this module reads the fields.

A report may be late, cut off at `MAX_REPORTED`, or from a version that lacks a field. So a missing fact means
"not reported". Only `Content.EMPTY`, `has_no_files` and `lacks_mark` are a node's own "no".

Nothing is copied or cached: a record is made when it is asked for, and the sets of sources are views.
"""

from collections.abc import Collection, Iterator, Mapping, Set
from enum import Enum, auto

import msgspec
from msgspec.structs import replace

from cluster.objects.data_claim import DatabaseRun, DataMark
from cluster.objects.node import FilelessVolume, Node, NodeDescription
from cluster.objects.replicated_volume import ReplicatedData

FIELDS = (
    "local_volumes",
    "empty_volumes",
    "used_volumes",
    "host_volumes",
    "volume_stacks",
    "fileless_volumes",
    "data_marks",
    "data_hours",
    "database_runs",
    "replicated_data",
)
"""These fields of `NodeDescription` describe data."""
MAX_REPORTED = 256
"""A node's description names at most so many volumes: the newest."""


class Storage(Enum):
    """The kind of place that a source names on a node."""

    VOLUME = auto()
    """A volume in a folder that Shoal keeps. Any name that is not reported as a `DEVICE` counts as one."""
    DEVICE = auto()
    """A volume that mounts a folder or device of the host, and is not labelled as shared."""
    FOLDER = auto()
    """A folder of the host that is bind-mounted."""


class Content(Enum):
    """What a node has found in a local volume."""

    UNREPORTED = auto()
    """The volume is absent or beyond the limit, or the source is a device or folder: nodes list neither."""
    EMPTY = auto()
    FILLED = auto()
    """The volume has, or has had, an entry. That may be an empty folder: see `Holding.fileless`."""


class Holding(msgspec.Struct, frozen=True, gc=False):
    """A holding is what one node reports of one source. Times are in ns, and 0 if they are not reported."""

    source: str
    kind: Storage
    content: Content
    created_at: int
    """The volume was created at this time, which a move keeps."""
    used_at: int
    """The managers created the last task that could write to the filled volume at this time."""
    stack: str
    """The volume has this stack label. It is reported only if the name could belong to two stacks."""
    fileless: FilelessVolume | None
    """The node has searched this volume of an image, and found only empty folders and mount points."""
    has_no_files: bool
    """That finding is final: the last task has had its time, or has ended if the machine is shutting down."""
    mark: DataMark | None
    lacks_mark: bool
    """The node keeps marks, and reports none here. False without a `mark`: the node has not told."""
    hours: int | None
    """Tasks could write to the marked copy for about so many hours. Only recently used data has a count."""
    runs: tuple[DatabaseRun, ...]
    """The last run of each guarded database server on the data, or on the data that this is a copy of."""
    replica: ReplicatedData | None
    """The node has data of the async volume of this name, apart from any local volume of the same name."""

    @property
    def is_filled(self) -> bool:
        """Return whether the node reports a local volume with content."""
        return self.content is Content.FILLED

    @property
    def is_listed(self) -> bool:
        """Return whether the node reports a local volume, with or without content."""
        return self.content is not Content.UNREPORTED

    @property
    def is_used_device(self) -> bool:
        """Return whether a task has used this device. Nodes report no content of it, so its mark tells."""
        return self.kind is Storage.DEVICE and self.mark is not None

    @property
    def last_use(self) -> int:
        """Return when a task last used the filled volume, or else when it was created."""
        return self.used_at or (self.created_at if self.is_filled else 0)


class Holdings:
    """Index a node's holdings by source, or iterate over them. The sets serve searches of many nodes."""

    __slots__ = ("_report",)

    def __init__(self, report: NodeDescription) -> None:
        self._report = report

    def __getitem__(self, source: str) -> Holding:
        """Return the holding of a source. If the node does not mention the source, it has no facts."""
        report = self._report
        if source in report.local_volumes:
            content = Content.FILLED
        else:
            content = Content.EMPTY if source in report.empty_volumes else Content.UNREPORTED
        if source.startswith("/"):
            kind = Storage.FOLDER
        else:
            kind = Storage.DEVICE if source in report.host_volumes else Storage.VOLUME
        fileless = report.fileless_volumes.get(source)
        mark = report.data_marks.get(source) if report.data_marks else None
        runs = report.database_runs
        return Holding(
            source=source,
            kind=kind,
            content=content,
            created_at=report.local_volumes.get(source) or report.empty_volumes.get(source, 0),
            used_at=report.used_volumes.get(source, 0),
            stack=report.volume_stacks.get(source, ""),
            fileless=fileless,
            has_no_files=fileless is not None and (fileless.idle if report.stopping else fileless.settled),
            mark=mark,
            lacks_mark=mark is None and report.data_marks is not None,
            hours=report.data_hours.get(source),
            runs=tuple(run for run in runs if run.source == source) if runs else (),
            replica=report.replicated_data.get(source),
        )

    def __iter__(self) -> Iterator[Holding]:
        """Yield the holding of each of the `sources`."""
        return (self[source] for source in self.sources)

    @property
    def sources(self) -> Set[str]:
        """Return every source that the node mentions."""
        report = self._report
        sources = (
            *self.listed,
            *self.marks,
            *self.devices,
            *self.labelled,
            *report.used_volumes,
            *report.fileless_volumes,
            *report.replicated_data,
            *(run.source for run in self.runs),
        )
        return dict.fromkeys(sources).keys()

    @property
    def filled(self) -> Set[str]:
        """Return the names of the local volumes with content, the newest first."""
        return self._report.local_volumes.keys()

    @property
    def listed(self) -> Collection[str]:
        """Return the names of the local volumes: the filled ones, then the empty ones."""
        return (*self._report.local_volumes, *self._report.empty_volumes)

    @property
    def marks(self) -> Mapping[str, DataMark]:
        """Return the marks by source, the most recently used first."""
        return self._report.data_marks or {}

    @property
    def devices(self) -> Collection[str]:
        """Return the names of the volumes of the kind `DEVICE`."""
        return self._report.host_volumes

    @property
    def labelled(self) -> Set[str]:
        """Return the names of the volumes whose `stack` is reported."""
        return self._report.volume_stacks.keys()

    @property
    def runs(self) -> tuple[DatabaseRun, ...]:
        """Return the database runs of all sources, the latest first."""
        return self._report.database_runs

    @property
    def keeps_marks(self) -> bool:
        """Return whether the node has reported the marks of its data."""
        return self._report.data_marks is not None

    @property
    def is_cut_off(self) -> bool:
        """Return whether the node may have more volumes with content than it reports."""
        return len(self._report.local_volumes) >= MAX_REPORTED


_NOTHING = Holdings(NodeDescription())


def holdings(node: Node | NodeDescription | None) -> Holdings:
    """Return what a node, which may be down by now, has last reported. None has reported nothing."""
    if node is None:
        return _NOTHING
    return Holdings(node.description if isinstance(node, Node) else node)


def without_volumes(node: Node, names: Collection[str]) -> Node:
    """Return a node whose report no longer lists these local volumes."""
    report = node.description
    filled, empty, used = (
        {name: at for name, at in each.items() if name not in names}
        for each in (report.local_volumes, report.empty_volumes, report.used_volumes)
    )
    report = replace(report, local_volumes=filled, empty_volumes=empty, used_volumes=used)
    return replace(node, description=report)


def without_replica(node: Node, name: str) -> Node:
    """Return a node whose report no longer has the data of this async volume."""
    others = {each: data for each, data in node.description.replicated_data.items() if each != name}
    return replace(node, description=replace(node.description, replicated_data=others))
