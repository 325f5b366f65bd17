"""Each local volume is a directory, `<root>/<name>/_data`, with its record beside it."""

import asyncio
import logging
import os
import re
import tempfile
import threading
from collections.abc import Callable, Iterator, Mapping, Set
from contextlib import suppress
from pathlib import Path

import msgspec

from cluster.errors import Conflict, InvalidArgument, NotFound
from cluster.files import sync_directory
from cluster.seams import Clock, Random
from cluster.system.state_files import (
    DamagedFile,
    json_of,
    read_or_report,
    read_state,
    sync_paths,
    sync_soon,
    write_durably,
)
from cluster.values.stack_label import AS_MOUNTED, STACK
from cluster.volumes import replicated
from cluster.volumes.local_options import check_local_options
from worker.runtime.mounts import seeding
from worker.runtime.mounts.copy_up import MIRROR, undo_filling
from worker.runtime.mounts.filesystems import unmount_volume
from worker.runtime.mounts.mountinfo import mounted_within
from worker.runtime.rootfs import private_directory, remove_tree

log = logging.getLogger("shoal.volumes")

ANONYMOUS_LABEL = "com.docker.volume.anonymous"
"""Docker puts this label on anonymous volumes; prune removes only these by default."""

_NAME = re.compile(r"[a-zA-Z0-9][a-zA-Z0-9_.-]+")
_RECORD, _TIE = "volume.json", "tied"
"""While a volume has the `tied` file, it is removed with its owner, even after a daemon was killed."""
_USED = "used"
MARK_RECORD = "mark.json"
REPLACED, REPLACING = "replaced.json", "replacing.json"
"""These files are the journal of `worker.replicated_volumes.replacements`."""
REFILLS = ".refills"
"""This folder has the journals of `worker.volumes.refill`, under their volumes' names."""
DEVICE_MOUNT = ".device-"
"""The node mounts a volume's block device on such a folder while it reads or restores the files."""
_TEMPORARY = (".new-", ".staged-", ".removed-", DEVICE_MOUNT)
"""The store's temporary folders begin so. Other hidden ones, such as `.snapshots`, are not Shoal's."""
_BOOKKEEPING = {
    _RECORD,
    f"{_RECORD}.new",
    _TIE,
    f"{_TIE}.new",
    _USED,
    f"{_USED}.new",
    MARK_RECORD,
    f"{MARK_RECORD}.new",
    REPLACED,
    REPLACING,
    f"{REPLACING}.new",
    seeding.RECORD,
    f"{seeding.RECORD}.new",
}
ARRIVING = ".arriving-"
DISK_IMAGE = "disk.img"
"""A replicated volume with this file has its data in it."""
STAGED = "staged"
"""Data on its way into or out of a sync volume is copied to this folder. The source still has all of it."""


class Volume(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A Volume describes one volume. `created_at` is in ns since the epoch; `path` holds its files."""

    name: str
    created_at: int = 0
    driver: str = "local"
    labels: dict[str, str] = {}
    options: dict[str, str] = {}
    owner: str = ""
    """This container created the anonymous volume, and only its removal may remove the volume too."""
    path: Path = Path()
    used_at: int = 0
    """The last task that could write to it was created then, by the managers' clock; 0: none is known."""
    damage: str = ""
    """If the record is damaged, this names the file and the repair. Labels and options are unknown."""
    unusable: bool = False
    """The record is damaged and the folder has no files of its own, so the data may be on a device."""

    @property
    def anonymous(self) -> bool:
        """Return whether the volume is anonymous."""
        return ANONYMOUS_LABEL in self.labels

    @property
    def mount_options(self) -> dict[str, str]:
        """Return the options of the file system to mount; empty for a plain directory of this node."""
        return self.options if self.options.get("device") else {}


class _Record(msgspec.Struct, frozen=True, omit_defaults=True):
    created_at: int = 0
    labels: dict[str, str] = {}
    options: dict[str, str] = {}
    owner: str = ""
    driver: str = "local"


Notice = Callable[[str, Volume], None]


class VolumeStore:
    """The store holds this node's volumes. It tracks their users by container id; none in use is removed.

    `sweep` removes a directory tree, which may take long: a daemon has it done elsewhere. What that
    does not get done is removed at the next start.
    """

    def __init__(
        self,
        root: Path,
        clock: Clock,
        rng: Random,
        *,
        sweep: Callable[[Path], None] = remove_tree,
        unmount: Callable[[Path], None] = unmount_volume,
    ) -> None:
        self._root, self._clock, self._rng, self._sweep, self._unmount = root, clock, rng, sweep, unmount
        self._volumes: dict[str, Volume] = {}
        self._users: dict[str, set[str]] = {}
        self.notice: Notice = lambda *_: None
        """This callback receives the events "create" and "destroy"."""
        self.unknown_users: Callable[[], Mapping[str, str]] = dict
        """This returns a message for each container whose record is damaged; it may use any volume."""
        self._unsynced: set[Path] = set()
        self._mark_locks: dict[str, threading.Lock] = {}
        self.marks_changed: set[str] = set()
        """The marks of these volumes and bound paths must be read again for the node's next report."""
        private_directory(root)
        self.refilling: set[str] = set()
        """A restore or an import is writing into these volumes, so no container may start on them."""
        self.unsettled = {journal.name for journal in (root / REFILLS).glob("*")}
        """These volumes have the journal of a refill."""
        for left_mounted in root.glob(f"{DEVICE_MOUNT}*"):
            with suppress(OSError):  # it is logged below
                unmount(left_mounted)
        for home in sorted(root.iterdir()):
            if home.name.startswith("."):
                if home.name.startswith(_TEMPORARY):
                    _remove_leftover(home)
            elif (home / "_data").is_dir():
                self._volumes[home.name] = self._load(home)
            elif self._has_disk(home):  # somebody has removed the mount point; the data lies beside it
                with suppress(OSError):  # it is made again for the mount
                    (home / "_data").mkdir(mode=0o755)
                self._volumes[home.name] = self._load(home)
            elif (home / _RECORD).exists():
                self._without_data(home)
            elif home.is_symlink():
                log.warning("a volume's link leads to no data, and is left out", extra={"path": str(home)})
        self._links = [each for each in self.all() if _is_link(each.path)]

    def _has_disk(self, home: Path) -> bool:
        if (home / DISK_IMAGE).exists() and self._load(home).driver == replicated.DRIVER:
            return True
        return (home / MIRROR).exists()

    def _without_data(self, home: Path) -> None:
        """Remove a creation that was cut short, but keep a folder whose `_data` somebody has moved."""
        if set(os.listdir(home)) <= _BOOKKEEPING:
            log.warning("a volume has no data, and is forgotten", extra={"path": str(home)})
            _remove_leftover(home)
            return
        if self._load(home).driver == replicated.DRIVER:  # its records must not vouch for new, empty data
            home = home.rename(self._root / f".kept-{home.name[:200]}-{self._clock.now()}")
        log.warning(
            "a volume has no folder _data, and is left out; its files stay", extra={"path": str(home)}
        )

    def take_up(self, containers: Mapping[str, bool]) -> None:
        """Finish what a killed daemon was about to do: `containers` are those that are here, and whether each
        has ever run."""
        unknown = self.unknown_users()
        for volume in self.all():
            if volume.driver == replicated.DRIVER:
                with suppress(OSError):  # one bad disk must not keep shoald from starting
                    remove_tree(volume.path.with_name(STAGED))
            if volume.owner in unknown:
                self._tie(volume.name).unlink(missing_ok=True)
            elif volume.owner and volume.owner not in containers and self._tie(volume.name).exists():
                self._remove_with_owner(volume.name)
            elif not any(containers.get(user) for user in self.users(volume.name)):
                undo_filling(volume.path)

    def _load(self, home: Path) -> Volume:
        advice = (
            "the volume's options and labels are unknown, and its files are kept. On this node, run "
            f"`docker volume create {home.name}` with the --opt and --label flags that the volume had"
        )
        try:
            record = read_state(home / _RECORD, json_of(_Record), advice)
        except DamagedFile as damage:
            log.error("%s", damage)
            return _damaged(home, str(damage))
        record = record or _Record(home.stat().st_mtime_ns)  # data without a record is still somebody's data
        if record.owner and not re.fullmatch("[0-9a-f]{64}", home.name):  # somebody has given it a name
            labels = {key: text for key, text in record.labels.items() if key != ANONYMOUS_LABEL}
            record = msgspec.structs.replace(record, owner="", labels=labels)
        return Volume(
            used_at=_used_at(home),
            name=home.name,
            created_at=record.created_at,
            labels=record.labels,
            options=record.options,
            owner=record.owner,
            driver=record.driver,
            path=home / "_data",
        )

    def create(
        self,
        name: str = "",
        *,
        driver: str = "",
        labels: Mapping[str, str] | None = None,
        options: Mapping[str, str] | None = None,
        owner: str = "",
    ) -> Volume:
        """Make a volume, or return the one of that name.

        Without a name it is anonymous, and goes with the container `owner` if there is one. A new local
        volume is surely on disk after `synced`.
        """
        known = self._volumes.get(name)
        if driver not in ("", "local", replicated.DRIVER):
            raise NotFound(f'Error looking up volume plugin {driver}: plugin "{driver}" not found')
        if known is not None and driver not in ("", known.driver):
            raise Conflict(
                f"create {name}: a volume with this name already exists on this node, with the driver "
                f"{known.driver}"
            )
        driver = driver or "local"
        if known is None:
            try:
                check_local_options(options or {}) if driver == "local" else replicated.options(options)
            except InvalidArgument as error:
                raise InvalidArgument(f"create {name}: {error}") from error
            if not name and driver != "local" and replicated.options(options).size:
                raise InvalidArgument("a volume with replication=sync needs a name")
        kept = dict(labels or {})
        if name:
            owner = ""  # who names a volume keeps it
        else:
            name = f"{self._rng.getrandbits(256):064x}"
            kept[ANONYMOUS_LABEL] = ""
        check_name(name)
        if known is not None:
            if known.unusable and not options:
                raise Conflict(known.damage)
            if known.damage and options:
                self.repair(name, kept, options)
            return self._volumes[name]
        home = self._root / name
        if driver == "local" or (home / _RECORD).exists():
            _check_vacant(home)
        volume = Volume(
            name=name,
            created_at=self._clock.now(),
            labels=kept,
            options=dict(options or {}),
            owner=owner,
            driver=driver,
            path=home / "_data",
        )
        self._make(home, volume)
        self._volumes[name] = volume
        self.notice("create", volume)
        return volume

    def repair(self, name: str, labels: Mapping[str, str], options: Mapping[str, str]) -> None:
        """Replace a volume's record if it is damaged. Raises Conflict if a device would hide files."""
        known = self._volumes.get(name)
        if known is None or not known.damage or known.options:  # the managers' order repairs a sync volume
            return
        check_local_options(options) if known.driver == "local" else replicated.options(options)
        if options.get("device") and _has_own_files(known.path):
            raise Conflict(
                f"{known.damage}. First move the files out of {known.path}: the device would hide them"
            )
        self._rewrite(msgspec.structs.replace(known, labels=dict(labels), options=dict(options)))

    async def synced(self) -> None:
        """Wait until the volumes that were created so far would survive a power loss. Raises OSError."""
        if homes := set(self._unsynced):
            await asyncio.to_thread(sync_paths, [*(home / _RECORD for home in homes), *homes, self._root])
            self._unsynced -= homes

    def follow(self, name: str, labels: Mapping[str, str], options: Mapping[str, str]) -> None:
        """Give a stack's local volume the labels and the device of its new mount, if either has `AS_MOUNTED`.

        Containers that run keep the device that they have. Raises Conflict if data would be hidden.
        """
        known = self._volumes.get(name)
        if known is None or known.driver != "local" or AS_MOUNTED not in {**known.labels, **labels}:
            return
        if known.damage:  # `create` repairs or refuses it
            return
        moves = bool(options) and options != known.options
        foreign = STACK not in labels or known.labels.get(STACK) != labels[STACK]
        filled = moves and not known.mount_options and bool(self.users(name) or os.listdir(known.path))
        if foreign or filled:
            if moves and AS_MOUNTED in labels:
                why = "does not belong to this stack" if foreign else "is a folder on this node and is in use"
                raise Conflict(
                    f"volume {name} {why}, so its driver_opts can't be changed. Give the volume another "
                    "name in the file, or remove it from this node"
                )
            return
        if moves:
            check_local_options(options)
            self._let_go(name, must=True)
        volume = msgspec.structs.replace(
            known, labels={**labels, AS_MOUNTED: "true"}, options=dict(options or known.options)
        )
        if volume != known:
            self._rewrite(volume)

    def warnings(self, name: str, options: Mapping[str, str] | None) -> list[str]:
        """Return a warning if a volume exists without these options. It has no values: they may be secret."""
        known = self._volumes.get(name)
        other = sorted(
            key for key, text in (options or {}).items() if known and known.options.get(key) != text
        )
        if not other:
            return []
        return [f"volume {name} exists and keeps its options; these have no effect: {', '.join(other)}"]

    def _make(self, home: Path, volume: Volume) -> None:
        """Make its folder and what belongs there, all or nothing, also if the daemon is killed amid it."""
        made = home if home.exists() else Path(tempfile.mkdtemp(prefix=".new-", dir=self._root))
        try:
            record = _Record(volume.created_at, volume.labels, volume.options, volume.owner, volume.driver)
            wait = volume.driver == replicated.DRIVER  # without its record it would count as a local one
            write_durably(made / _RECORD, msgspec.json.encode(record), wait=wait)
            if volume.owner:
                write_durably(made / _TIE, b"", wait=False)
            (made / _USED).unlink(missing_ok=True)  # of data that somebody has deleted
            (made / MARK_RECORD).unlink(missing_ok=True)
            (made / volume.path.name).mkdir(mode=0o755, exist_ok=True)
            if made != home:
                made.rename(home)
        except OSError:
            if made != home:
                remove_tree(made)
            raise
        self._unsynced.add(home)
        sync_soon(home / _RECORD, home, self._root)

    def staging(self) -> Path:
        """Return a new folder on the volumes' file system. The next start removes it, if it is left."""
        return Path(tempfile.mkdtemp(prefix=".staged-", dir=self._root))

    def arrivals(self) -> set[Path]:
        """Return the folders in which volumes arrive from other nodes. They outlast a restart."""
        return set(self._root.glob(f"{ARRIVING}*"))

    def describe(self, home: Path, volume: Volume) -> None:
        """Write a local volume's labels and times into a folder that `adopt` will take. Raises OSError."""
        write_durably(home / _RECORD, msgspec.json.encode(_Record(volume.created_at, volume.labels)))
        if volume.used_at:
            write_durably(home / _USED, str(volume.used_at).encode())

    def adopt(self, home: Path) -> None:
        """Make a folder with `_data` the volume of its name, at one moment. Raises OSError."""
        self._moved(home, home.name)

    def rename(self, name: str, new: str) -> None:
        """Give a local volume on which no container runs another name, as one that no task has used. Its
        ended containers don't follow it. Raises NotFound, OSError."""
        volume = self.get(name)
        self._moved(volume.path.parent, new, unused=True)
        self.notice("destroy", self._volumes.pop(name))

    def _moved(self, home: Path, name: str, *, unused: bool = False) -> None:
        home = home.rename(self._root / name)
        with suppress(OSError):  # it has its name by now, whatever fails
            sync_directory(self._root)
            if unused:
                (home / _USED).unlink()
        self._volumes[name] = self._load(home)
        self.marks_changed.add(name)
        self.notice("create", self._volumes[name])

    @property
    def root(self) -> Path:
        """Return the folder that holds the volumes."""
        return self._root

    def convert(self, name: str, options: Mapping[str, str]) -> None:
        """Make a local volume a replicated one, at one moment. Raises NotFound, OSError."""
        volume = msgspec.structs.replace(
            self.get(name), driver=replicated.DRIVER, options=dict(options), owner=""
        )
        self._rewrite(volume)

    def _rewrite(self, volume: Volume) -> None:
        record = _Record(volume.created_at, volume.labels, volume.options, volume.owner, volume.driver)
        write_durably(self._root / volume.name / _RECORD, msgspec.json.encode(record))
        self._volumes[volume.name] = msgspec.structs.replace(volume, damage="", unusable=False)

    def get(self, name: str) -> Volume:
        """Return a volume by name. Raises NotFound."""
        volume = self._volumes.get(name)
        if volume is None:
            raise NotFound(f"get {name}: no such volume")
        return volume

    def all(self) -> list[Volume]:
        """Return all volumes, sorted by name."""
        return [self._volumes[name] for name in sorted(self._volumes)]

    def users(self, name: str) -> frozenset[str]:
        """Return the ids of the containers that use a volume."""
        return frozenset(self._users.get(name, ()))

    def acquire(self, name: str, container: str) -> Volume:
        """Note that a container uses a volume."""
        volume = self.get(name)
        self.add_user(name, container)
        return volume

    def add_user(self, name: str, container: str) -> None:
        """Note that a container names a volume, which somebody may have moved or deleted by hand."""
        if name not in self._volumes:
            log.warning("a container's volume is missing", extra={"volume": name, "container": container})
        self._users.setdefault(name, set()).add(container)

    def note_use(self, name: str, at: int) -> None:
        """Record that a task, which was created `at`, has started with write access to a volume."""
        volume = self._volumes.get(name)
        if volume is None or volume.anonymous or volume.driver != "local" or at <= volume.used_at:
            return
        self._volumes[name] = msgspec.structs.replace(volume, used_at=at)
        try:
            write_durably(self._root / name / _USED, str(at).encode(), wait=False)
        except OSError as error:  # a full disk must not stop the task
            log.warning("can't record the use of a volume", extra={"volume": name, "error": str(error)})

    def mark_lock(self, source: str) -> threading.Lock:
        """Return the lock of the thread that reads or writes the marks of a volume or bound path."""
        return self._mark_locks.setdefault(source, threading.Lock())

    def was_used(self, name: str) -> bool:
        """Return whether a task or an import has written to a volume. A power loss may empty the record."""
        volume = self.get(name)  # of an anonymous one there is no record, and nobody makes it anew
        return volume.anonymous or bool(volume.used_at) or (self._root / name / _USED).exists()

    def refresh(self, name: str) -> None:
        """Take note of a local volume's folder that somebody has deleted, put back or mounted."""
        known, home = self._volumes.get(name), self._root / name
        if not _NAME.fullmatch(name) or (known is not None and (known.driver != "local" or known.options)):
            return
        if not os.path.isdir(home / "_data"):
            self._volumes.pop(name, None)
        elif known is None or not known.used_at:
            self._volumes[name] = self._load(home)
            self._links = [each for each in self.all() if _is_link(each.path)]

    def keep(self, container: str) -> None:
        """Untie a container's anonymous volumes, so that they survive its removal."""
        for name, users in self._users.items():
            if container in users:
                self._tie(name).unlink(missing_ok=True)

    def disown(self, container: str) -> list[str]:
        """Make a container's anonymous volumes survive any removal of it, and return their names."""
        self.keep(container)
        own = [each for each in self.all() if each.owner == container]
        for volume in own:
            self._volumes[volume.name] = msgspec.structs.replace(volume, owner="")
        return [volume.name for volume in own]

    def _tie(self, name: str) -> Path:
        return self._root / name / _TIE

    def release(self, container: str, *, remove_own: bool) -> list[str]:
        """Release a removed container's volumes; return the names of its own that were removed too.

        Its own are those that were made for it without a name and that no other container uses.
        """
        removed = []
        for name, users in list(self._users.items()):
            if container not in users:
                continue
            users.discard(container)
            if users:
                continue
            del self._users[name]
            self._let_go(name)
            own = name in self._volumes and self._volumes[name].owner == container
            if remove_own and own and self._remove_with_owner(name):
                removed.append(name)
        return removed

    def _remove_with_owner(self, name: str) -> bool:
        try:
            self.remove(name)
        except Conflict as error:
            log.warning("a removed container's volume stays", extra={"error": str(error)})
            return False
        return True

    def remove(self, name: str, force: bool = False, despite: Set[str] = frozenset()) -> None:
        """Remove a volume and its data. With `force` an unknown name is no error.

        The containers `despite` will never run again, and do not keep it.
        """
        if name not in self._volumes:
            if force:
                return
            raise NotFound(f"get {name}: no such volume")
        if users := self.users(name) - despite:
            raise Conflict(f"remove {name}: volume is in use - [{', '.join(sorted(users))}]")
        self._let_go(name, must=True)
        self._check_removable(self._volumes[name])
        doomed = self._root / f".removed-{self._rng.getrandbits(64):016x}"
        with suppress(FileNotFoundError):  # somebody has deleted its directory by hand
            (self._root / name).rename(doomed)
        self.notice("destroy", self._volumes.pop(name))
        if doomed.is_symlink():
            _remove_leftover(doomed)
        else:
            self._sweep(doomed)

    def _check_removable(self, volume: Volume) -> None:
        """Raise Conflict if the removal would delete files that are not only this volume's."""
        home = volume.path.parent
        if home.is_symlink() or self._has_disk(home):
            return
        check_unmounted(volume.path)
        for other in self._links:
            exists = other.name != volume.name and other.name in self._volumes
            if exists and Path(os.path.realpath(other.path)).is_relative_to(home.resolve()):
                raise Conflict(f"remove {volume.name}: volume {other.name} is a link to its folder")

    def _let_go(self, name: str, *, must: bool = False) -> None:
        """Unmount the file system behind a volume that nobody uses any more; its files stay."""
        volume = self._volumes.get(name)
        if volume is None or not volume.mount_options:
            return
        try:
            self._unmount(volume.path)
        except OSError as error:
            if must:
                raise Conflict(f"remove {name}: its file system can't be unmounted: {error}") from error
            log.warning("can't unmount a volume", extra={"volume": name, "error": str(error)})


def recorded_options(home: Path) -> dict[str, str]:
    """Return the options in the record of a volume's folder; none if the record can't be read."""
    try:
        record = read_state(home / _RECORD, json_of(_Record), "the volume's options are unknown")
    except (DamagedFile, OSError):
        return {}
    return record.options if record else {}


def _used_at(home: Path) -> int:
    return read_or_report(home / _USED, int, "the time of the volume's last use is unknown") or 0


def _damaged(home: Path, damage: str) -> Volume:
    """Return what a volume's folder proves without its record."""
    data, mirrored = home / "_data", (home / MIRROR).exists()
    copied = mirrored or any((home / name).exists() for name in (DISK_IMAGE, "state.json"))
    return Volume(
        name=home.name,
        created_at=home.stat().st_mtime_ns,
        driver=replicated.DRIVER if copied else "local",
        options={replicated.REPLICATION: replicated.SYNC} if mirrored else {},
        path=data,
        used_at=_used_at(home),
        damage=damage,
        unusable=not (copied or _has_own_files(data)),
    )


def _has_own_files(data: Path) -> bool:
    """Tell whether a folder has files that are not those of a mounted device."""
    mounted = data.parent.resolve() / data.name in mounted_within(data.parent.resolve())
    return not mounted and data.is_dir() and any(data.iterdir())


def _is_link(data: Path) -> bool:
    return data.is_symlink() or data.parent.is_symlink()


def check_unmounted(data: Path) -> None:
    """Raise Conflict if something is mounted on a volume's folder or within its data, which is to go."""
    home = data.parent.resolve()
    for point in mounted_within(home):
        if point == home or point.is_relative_to(home / data.name):
            raise Conflict(
                f"remove {data.parent.name}: a file system is mounted at {point}: unmount it first"
            )


def _remove_leftover(home: Path) -> None:
    """Remove a folder that is no volume any more. What can't be removed must not stop shoald."""
    try:
        if home.is_symlink():
            log.warning("a removed volume was a link; its files stay", extra={"path": os.readlink(home)})
            home.unlink()
        elif points := mounted_within(home):
            log.warning("a removed volume stays until this is unmounted", extra={"path": str(points[0])})
        else:
            remove_tree(home)
    except OSError as error:
        log.error("can't remove a volume's files", extra={"path": str(home), "error": str(error)})


def _check_vacant(home: Path) -> None:
    """Raise Conflict if a new, empty volume would hide files in its folder, and delete them one day."""
    if home.is_symlink() and not home.exists():
        raise Conflict(f"create {home.name}: {home} is a link to {os.readlink(home)}, which does not exist")
    if not home.is_dir() or (home / "_data").is_dir():
        return
    if strays := set(os.listdir(home)) - _BOOKKEEPING - {"lost+found"}:
        raise Conflict(
            f"create {home.name}: {home} has {min(strays)!r}, but no folder _data: "
            "put _data back, or move the whole folder away"
        )


def check_name(name: str) -> None:
    """Raise InvalidArgument, in dockerd's words, unless a volume can have this name."""
    if len(name) > 255:
        raise InvalidArgument(f"create {name[:32]}...: a volume name has 255 characters at most")
    if len(name) == 1:
        raise InvalidArgument(
            f"create {name}: volume name is too short, names should be at least two alphanumeric characters"
        )
    if not _NAME.fullmatch(name):
        raise InvalidArgument(
            f'create {name}: "{name}" includes invalid characters for a local volume name, only '
            '"[a-zA-Z0-9][a-zA-Z0-9_.-]" are allowed. If you intended to pass a host directory, use '
            "absolute path"
        )


def size_of(path: Path) -> int:
    """Return the bytes that a directory tree takes on disk."""
    return sum(file_sizes(path))


def file_sizes(path: Path) -> Iterator[int]:
    """Yield the bytes that each file and folder of a directory tree takes on disk."""
    below = [os.fspath(path)]
    while below:
        try:
            entries = list(os.scandir(below.pop()))
        except (FileNotFoundError, NotADirectoryError):  # somebody removes what is there
            continue
        for entry in entries:
            try:
                yield entry.stat(follow_symlinks=False).st_blocks * 512
            except FileNotFoundError:
                continue
            if entry.is_dir(follow_symlinks=False):
                below.append(entry.path)
