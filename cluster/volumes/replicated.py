"""A replicated volume, of the driver `shoal`, moves its data to the node of the task that uses it.

What a service may ask of them, and what nodes and managers say to each other about them.
"""

from collections.abc import Iterator, Mapping
from typing import NamedTuple

import msgspec

from cluster import template
from cluster.errors import InvalidArgument
from cluster.objects import ReplicatedVolume, SetAside, Task
from cluster.objects.data_claim import DatabaseRun
from cluster.rbac import SHOAL, Caller, owner_label
from cluster.seams import SECOND
from cluster.spec import ContainerSpec, Mount, ServiceSpec
from cluster.values.quantities import duration, duration_text, size, whole
from cluster.volumes.moves import MoveOrder

DRIVER = "shoal"
COPIES, EVERY, MAX_AGE, STORAGE = "copies", "every", "max-age", "storage"
REPLICATION, SIZE, REBUILD_AFTER = "replication", "size", "rebuild-after"
ASYNC, SYNC = "async", "sync"
_OPTIONS_WITH = {ASYNC: (COPIES, EVERY, MAX_AGE, STORAGE), SYNC: (REBUILD_AFTER,)}
OPTIONS = (REPLICATION, *_OPTIONS_WITH[ASYNC], SIZE, *_OPTIONS_WITH[SYNC])
IMAGE, FOLDER = "image", "folder"
"""The two ways in which a node keeps a volume."""
DEFAULT_MAX_AGE = 600 * SECOND
MAX_COPIES = 10
MIN_INTERVAL, DEFAULT_INTERVAL, MAX_INTERVAL = 5 * SECOND, 60 * SECOND, 7 * 86400 * SECOND
MIB = 1 << 20
MIN_SIZE, MAX_SIZE = 64 * MIB, 15 << 40
"""A file on ext4 has less than 16 TiB."""
MIN_REBUILD_AFTER, DEFAULT_REBUILD_AFTER = 10 * SECOND, 300 * SECOND


class Wanted(NamedTuple):
    """A service asks for a volume with these options and labels, as in `ReplicatedVolume`; times are in
    ns."""

    copies: int = 1
    every: int = DEFAULT_INTERVAL
    labels: tuple[tuple[str, str], ...] = ()
    max_age: int = 0
    plain: bool = False
    size: int = 0
    """This is a sync volume's size, in bytes; 0: the volume is async."""
    rebuild_after: int = 0
    capacity: int = 0
    """This is an async volume's size, in bytes; 0: none is asked for."""


def options(given: Mapping[str, str] | None) -> Wanted:
    """Read a volume's driver options. Raises InvalidArgument."""
    given = given or {}
    for name in given:
        if name not in OPTIONS:
            raise InvalidArgument(f'invalid option: "{name}" (driver {DRIVER} has {", ".join(OPTIONS)})')
    replication = given.get(REPLICATION, ASYNC).strip().lower()
    if replication not in _OPTIONS_WITH:
        raise InvalidArgument(f"option {REPLICATION}: write {ASYNC} or {SYNC}")
    other = ASYNC if replication == SYNC else SYNC
    for name in _OPTIONS_WITH[other]:
        if name in given:
            raise InvalidArgument(
                f"option {name} needs {REPLICATION}={other}: remove the option, or change the replication "
                "mode"
            )
    return _sync_options(given) if replication == SYNC else _async_options(given)


def _sync_options(given: Mapping[str, str]) -> Wanted:
    if SIZE not in given:
        raise InvalidArgument(f"{REPLICATION}={SYNC} needs the option {SIZE}: write for example {SIZE}=10g")
    after = duration(given[REBUILD_AFTER]) if REBUILD_AFTER in given else DEFAULT_REBUILD_AFTER
    if not MIN_REBUILD_AFTER <= after <= MAX_INTERVAL:
        raise InvalidArgument(f"option {REBUILD_AFTER}: write a time from 10s to 168h")
    return Wanted(copies=0, size=volume_size(given[SIZE]), rebuild_after=after)


def volume_size(text: str) -> int:
    """Read the size of a volume, in bytes, rounded up to whole MiB. Raises InvalidArgument."""
    amount = size(text)
    if not MIN_SIZE <= amount <= MAX_SIZE:
        raise InvalidArgument(f"option {SIZE}: write a size from 64m to 15t")
    return -(-amount // MIB) * MIB


def size_option(count: int) -> str:
    """Write a number of bytes as `volume_size` reads it."""
    return f"{count >> 30}g" if count % (1 << 30) == 0 else f"{-(-count // MIB)}m"


def options_of(volume: ReplicatedVolume) -> dict[str, str]:
    """Return the driver options that make a volume like this one."""
    if volume.sync is not None:
        after = duration_text(volume.sync.rebuild_after)
        return {REPLICATION: SYNC, SIZE: size_option(volume.sync.size), REBUILD_AFTER: after}
    given = {
        COPIES: str(volume.most_copies),
        EVERY: volume.every and f"{volume.every // SECOND}s",
        MAX_AGE: volume.max_age and f"{-(-volume.max_age // SECOND)}s",
        STORAGE: volume.plain and FOLDER,
        SIZE: volume.capacity and size_option(volume.capacity),
    }
    return {name: str(value) for name, value in given.items() if value}


def _async_options(given: Mapping[str, str]) -> Wanted:
    copies = whole(given.get(COPIES, "1"), MAX_COPIES)
    if copies is None:
        raise InvalidArgument(f"option {COPIES}: write a number from 0 to {MAX_COPIES}")
    every = duration(given[EVERY]) if EVERY in given else DEFAULT_INTERVAL
    if not MIN_INTERVAL <= every <= MAX_INTERVAL:
        raise InvalidArgument(f"option {EVERY}: write a time from 5s to 168h")
    age = duration(given[MAX_AGE]) if MAX_AGE in given else 0
    if MAX_AGE in given and age <= every:
        raise InvalidArgument(f"option {MAX_AGE}: write a time that is longer than the option {EVERY}")
    storage = given.get(STORAGE, IMAGE).strip().lower()
    if storage not in (IMAGE, FOLDER):
        raise InvalidArgument(f"option {STORAGE}: write {IMAGE} or {FOLDER}")
    if SIZE in given and storage == FOLDER:
        raise InvalidArgument(f"option {SIZE} needs {STORAGE}={IMAGE}: a folder has no size")
    capacity = volume_size(given[SIZE]) if SIZE in given else 0
    return Wanted(copies, every, max_age=age, plain=storage == FOLDER, capacity=capacity)


def max_age(volume: ReplicatedVolume) -> int:
    """Return how old (ns) a copy may be, when its owner is lost, to take over unasked."""
    return volume.max_age or max(DEFAULT_MAX_AGE, 3 * volume.every)


def mounts(container: ContainerSpec | None) -> Iterator[Mount]:
    """Yield a container's mounts of replicated volumes."""
    for mount in (container.mounts if container else None) or ():
        driver = mount.volume_options.driver_config if mount.volume_options else None
        if mount.type in ("volume", "") and driver is not None and driver.name == DRIVER:
            yield mount


def is_sync(mount: Mount) -> bool:
    """Return whether a mount of a replicated volume asks for synchronous replication."""
    return _given(mount).get(REPLICATION, ASYNC).strip().lower() == SYNC


def has_capacity(mount: Mount) -> bool:
    """Return whether a mount asks for an async volume with a size."""
    return SIZE in _given(mount) and not is_sync(mount)


def _given(mount: Mount) -> Mapping[str, str]:
    driver = mount.volume_options.driver_config if mount.volume_options else None
    return (driver.options if driver else None) or {}


def follows(spec: ServiceSpec) -> bool:
    """Return whether a service has replicated volumes."""
    return bool(list(mounts(spec.task_template.container_spec)))


def follows_task(task: Task) -> bool:
    """Return whether a task has replicated volumes."""
    return any(True for _ in mounts(task.spec.container_spec))


def volumes_of(task: Task) -> dict[str, Wanted]:
    """Return a task's replicated volumes by their names, which are the same on every node."""
    by_name = {}
    for mount in mounts(task.spec.container_spec):
        slot = "" if task.shown_slot is None else str(task.shown_slot)
        fields = template.Fields(
            service_id=task.service_id,
            service_name=task.service_name,
            service_labels=task.service_labels,
            slot=slot,
        )
        given = mount.volume_options
        driver = given.driver_config if given else None
        wanted = options(driver.options if driver else None)
        name = template.expand(mount.source, fields)
        labels = owner_label(name, task.service_labels) | ((given.labels if given else None) or {})
        by_name[name] = wanted._replace(labels=tuple(sorted(labels.items())))
    return by_name


def check_mount(mount: Mount, spec: ServiceSpec, replicas: int) -> None:
    """Refuse a replicated volume with bad options, or a name that two tasks share. Raises InvalidArgument."""
    if not (source := mount.source):
        raise InvalidArgument(
            f"a volume of the driver {DRIVER} needs a name, because an anonymous volume cannot be found "
            "from another node"
        )
    options(_given(mount))

    def named(who: str, slot: str) -> str:
        fields = template.Fields(
            service_id="service",
            service_name=spec.name,
            service_labels=spec.labels or {},
            node_id=who,
            node_hostname=who,
            os=who,
            architecture=who,
            task_id=who,
            task_name=f"{spec.name}.{slot}.{who}",
            slot=slot,
        )
        return template.expand(source, fields)

    if named("one", "1") != named("other", "1"):
        raise InvalidArgument(
            f"volume {source}: a volume of the driver {DRIVER} must have the same name on every node and "
            "for every task of a replica. Use only .Service or .Task.Slot in the name template"
        )
    if replicas > 1 and named("one", "1") == named("one", "2"):
        raise InvalidArgument(
            f"volume {source}: a volume of the driver {DRIVER} belongs to one task, but the service may "
            f"have {replicas} tasks. Give each task its own volume, for example {source}-{{{{.Task.Slot}}}}"
        )


# --- what nodes ask the managers: POST /following/{node_id}/… ----------------------------------------------


class Use(msgspec.Struct, frozen=True):
    """A node sends this to …/find when a task is prepared, and to …/take when it is about to start.

    `copied`: the generation of which this node has the last copy, made after the old task had ended.
    `spare`: the bytes that the node's disk has to spare; None if that is not known.
    """

    task_id: str
    volume: str
    copied: int = 0
    spare: int | None = None


class Answer(msgspec.Struct, frozen=True):
    """The managers answer a `Use`. Without `source` and `wait` the node's own content is the current one."""

    source: str = ""
    """The node to copy from first."""
    generation: int = 0
    last: bool = False
    """Nobody writes to it any more: what is copied from now on is all."""
    wait: str = ""
    """Why the task can't have it at present."""
    empty: bool = False
    """What this node may have under that name is of a volume that was removed."""
    address: str = ""
    """Where `source` takes connections ("ip:port"); empty: only through the leader."""
    has_copies: bool = False
    """It was used before, so a node that has nothing has lost the data."""
    sync: bool = False
    """It is a sync volume, whatever the task's options say."""
    pending: bool = False
    """What `wait` says will pass: the task does not fail, and the node asks again."""


class Storage(msgspec.Struct, frozen=True):
    """Nodes of 0.5.0 ask the managers whether volumes may move into disk images."""

    images: bool = True


class Folder(msgspec.Struct, frozen=True):
    """A node reports a volume's folder. With `present` it holds data that is no copy, which a volume that the
    managers don't know begins with."""

    volume: str
    present: bool = False
    options: dict[str, str] = {}
    labels: dict[str, str] = {}
    set_aside: tuple[SetAside, ...] = ()
    blank: bool = False
    """It holds nothing that could stand for a copy."""
    owned: int = 0
    """The generation of which it is, or was, the present data; 0: none."""


class Ask(msgspec.Struct, frozen=True):
    """A node asks at …/duties which volumes it is to copy or remove."""

    folders: tuple[Folder, ...]
    names: tuple[str, ...]
    """Of all its folders, also those that it can't open."""


class CopyAssignment(msgspec.Struct, frozen=True):
    """Tells a node to keep a copy of another node's volume from `source`; or, if `removed`, to remove
    the folder; or neither."""

    volume: str
    source: str = ""
    generation: int = 0
    every: int = DEFAULT_INTERVAL
    labels: tuple[tuple[str, str], ...] = ()
    removed: bool = False
    address: str = ""
    plain: bool = False
    owner: str = ""
    """Empty if a user has removed the volume; else only the data goes that other nodes have, too."""
    lost_at: int = 0
    """The owner is down: promise it nothing more, and say when earlier promises have run out."""
    leased: int = 0
    """The longest that those may be, in ns."""
    converted_from: str = ""
    """The data is that of this conversion, so a new copy takes the place of one from before it."""


class CopyAssignments(msgspec.Struct, frozen=True):
    """The managers answer an `Ask`. `owned` has the generations of the node's volumes, `names` all volumes of
    the cluster."""

    duties: tuple[CopyAssignment, ...] = ()
    owned: dict[str, int] = {}
    names: tuple[str, ...] = ()
    sync: tuple[str, ...] = ()
    """The node is to report on these sync volumes; `duties` and `owned` leave them out."""
    moves: tuple[MoveOrder, ...] = ()
    removed_stacks: tuple[str, ...] = ()
    """The node is to report its leftovers of these stacks."""
    ask_again: bool = False
    """The managers can't record one of the node's folders until other nodes have reported."""
    database_runs: tuple[DatabaseRun, ...] = ()
    """These are the last runs of database servers on the volumes of which the node has a folder."""


class Verdict(msgspec.Struct, frozen=True):
    """The managers say at …/verdict what they know of a node's folder, before the node replaces its content.

    `lineage` tells this volume from others that had its name. `listed`: the folder is known to hold an
    earlier state of the data. `handed_over`: the generation that the node passed on whole.
    """

    owner: bool = False
    generation: int = 0
    lineage: int = 0
    listed: bool = False
    handed_over: int = 0
    overtaken: bool = False
    obsolete: bool = False
    """A user has removed the volume that the folder is of."""
    removed_in: int = 0
    """The generation of that removal."""


class Copied(msgspec.Struct, frozen=True):
    """A node reports at …/copied that it has a whole copy of the content as it was `age` ns ago."""

    volume: str
    generation: int
    age: int


class CopyError(msgspec.Struct, frozen=True):
    """A node reports at …/failed that it could not renew its copy."""

    volume: str
    error: str


class Disown(msgspec.Struct, frozen=True):
    """A node reports at …/disown that it lacks the data of the generation that it is said to own. `copy_at`
    is the time (ns) of the last write in what it has instead; None if it has nothing."""

    volume: str
    generation: int
    copy_at: int | None = None


class Named(msgspec.Struct, frozen=True):
    """A node names a volume: at …/remove for a user's removal, at …/gone when its folder is gone, and at
    …/status."""

    volume: str
    force: bool = False
    user: Caller = SHOAL


class Mounting(msgspec.Struct, frozen=True):
    """A node asks at …/mount to give a volume to a container that is not its task. With `create`, a missing
    volume is created on this node."""

    volume: str
    create: bool = False
    options: dict[str, str] = {}
    labels: dict[str, str] = {}


class Mounted(msgspec.Struct, frozen=True):
    """The managers answer a `Mounting`: whether the volume exists, and why the node can't have it, or its
    generation there."""

    exists: bool = False
    refusal: str = ""
    generation: int = 0
    empty: bool = False
    has_copies: bool = False
    plain: bool = False
    sync: bool = False


class Peer(msgspec.Struct, frozen=True):
    """A node asks at …/allow about another node that has connected for a volume."""

    volume: str
    node_id: str


class Allowed(msgspec.Struct, frozen=True):
    """The managers answer whether a peer may copy the data, and whether it is a manager that may act for
    users."""

    copy: bool = False
    manage: bool = False
    move: bool = False
    """The local volume of that name is on its way to the peer."""


class Locate(msgspec.Struct, frozen=True):
    """A node asks at …/locate which node carries out a user's request. `node` is the user's choice, if
    any."""

    volume: str
    action: str
    set_aside: str = ""
    node: str = ""
    options: dict[str, str] = {}


class Located(msgspec.Struct, frozen=True):
    """The managers answer a `Locate`. With `ticket` that node proves that a user has asked it to replace
    data."""

    node_id: str
    hostname: str
    address: str = ""
    ticket: str = ""
    sync: bool = False
    """The volume is a sync volume, is to become one, or has not finished ceasing to be one."""


class Replace(msgspec.Struct, frozen=True):
    """A node asks at …/replace before a user replaces a volume's data there, and with `commit` afterwards.
    With `new` the volume must not exist."""

    volume: str
    ticket: str
    commit: bool = False
    force: bool = False
    new: bool = False
    user: Caller = SHOAL
    options: dict[str, str] = {}
    labels: dict[str, str] = {}


class Replaced(msgspec.Struct, frozen=True):
    """The managers answer a `Replace`. With `spare` the node's content is a copy of what a node that is up
    has."""

    generation: int = 0
    spare: bool = False
    plain: bool = False
    capacity: int = 0


class Status(msgspec.Struct, frozen=True):
    """The status says where a volume's content is, in words for `docker volume inspect`."""

    status: dict[str, str] = {}
