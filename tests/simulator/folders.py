"""A machine's replicated volumes. A content is the numbers of all writes to it, in order."""

import asyncio
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from pathlib import PurePosixPath
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

import msgspec
from msgspec.structs import replace

from cluster.errors import Conflict, NotFound
from cluster.objects import SetAside
from cluster.values.container_ids import container_id
from cluster.volumes.leases import Grant
from cluster.volumes.replicated import DRIVER, FOLDER, IMAGE, CopyAssignment
from tests.simulator.loop import PROCESS
from tests.simulator.runtime import File
from worker.replicated_volumes.copying.pipes import CopyFailed, Stream
from worker.replicated_volumes.state import State
from worker.runtime.mounts.copy_up import MIRROR

if TYPE_CHECKING:
    from tests.simulator.machine import Container, Machine

Content = tuple[int, ...]
TORN = -1
"""Ends a content that was written to while it was read."""
_ON_THE_ONLY_DISK = SimpleNamespace(st_dev=1)


class Tree:
    """Stands in for the path of a tree of files: a volume's data, a snapshot, or an unfinished copy."""

    def __init__(self, folder: "Folder", name: str, content: Content = ()) -> None:
        self.parent, self.name, self.content = folder, name, content

    def __str__(self) -> str:
        return f"{self.parent.name}/{self.name}"

    def with_name(self, name: str) -> "Tree | File":
        return self.parent / name if name == MIRROR else Tree(self.parent, name)

    def stat(self) -> SimpleNamespace:
        return _ON_THE_ONLY_DISK

    def is_mount(self) -> bool:
        return False

    def written(self) -> Content:
        """Return the content. Containers that run write all the time, so they have done so again."""
        for container in self.parent.users() if self is self.parent.data else ():
            if container.running and not container.frozen:
                container.machine.world.checks.contents.writes(container, self.parent)
        return self.content

    async def read(self) -> bytes:
        """Read it for rsync, which takes its time."""
        before = self.written()
        await asyncio.sleep(0.5 * self.parent.machine.rng.random() ** 2)
        return msgspec.msgpack.encode(before if before == self.written() else (*before, TORN))

    def write(self, content: bytes) -> None:
        """Take what rsync has read."""
        self.content = msgspec.msgpack.decode(content, type=Content)


class Folder:
    """Stands in for a volume of the store, and for its worker.replicated_volumes.contents.Contents. Each
    method is one step, which a loss of power does not undo."""

    driver, is_open, capacity, last_size = DRIVER, True, 0, -1
    damage, unusable = "", False

    def __init__(
        self, machine: "Machine", name: str, labels: Mapping[str, str], options: Mapping[str, str]
    ) -> None:
        self.machine, self.name = machine, name
        self.labels, self.options = dict(labels), dict(options)
        self.path = self.data = Tree(self, "_data")
        self.state, self.storage = State(), FOLDER
        self.aside: dict[SetAside, Content] = {}
        self.grant: Grant | None = None
        """The last one that has reached this node."""
        self.snapshot_folder = Tree(self, "snapshots")
        self.taken: dict[str, Content] = {}
        """The snapshots, by name."""
        self._whole: set[str] = set()
        self.readers: Counter[str] = Counter()
        self._incoming = Tree(self, "incoming")
        self._files: dict[str, bytes] = {}

    def __truediv__(self, name: str) -> File:
        """Return a small file beside the data, as sync volumes have."""
        return File(self.machine, self._files, PurePosixPath(name))

    def stat(self) -> SimpleNamespace:
        return _ON_THE_ONLY_DISK

    def exists(self) -> bool:
        return True

    def glob(self, pattern: str) -> list[File]:
        """The images that sync volumes set aside are not unpacked here."""
        return []

    def discard_former_copies(self, conversion: str) -> bool:
        """No volume is converted here."""
        return False

    def users(self) -> "list[Container]":
        """Return the containers that have it, also those that have ended."""
        return [each for each in self.machine.containers.values() if self.name in each.volumes]

    def _put(self, content: Content, state: State) -> None:
        old, self.data.content = self.data.content, content
        self.note(state)
        self.machine.world.checks.contents.replaced(self, old)

    def own(self, generation: int) -> None:
        self.state = State("present", generation)

    def note(self, state: State) -> None:
        self.state = replace(state, released=self.state.released)

    def release(self, *, released: bool) -> None:
        self.state = replace(self.state, released=released)

    def open(self, *, idle: bool) -> None:
        """Nothing is mounted."""

    def close(self) -> None:
        """Nothing is mounted."""

    def error(self) -> str:
        return ""

    def check_room(self, more: int) -> int:
        return 1 << 40

    def limit(self, capacity: int) -> None:
        """No volume has a size here."""

    def check_fits(self, folder: Tree, capacity: int) -> None:
        """No volume has a size here."""

    def fit(self) -> None:
        """No disk fills here."""

    def pack(self) -> None:
        self.storage = IMAGE

    def is_empty(self) -> bool:
        return not self.data.content

    def size(self) -> int:
        return 1

    # --- copies by rsync ----------------------------------------------------------------------------------

    def begin(self, now: object = None) -> tuple[Tree, list[Tree]]:
        return self.stage(), []

    def passed(self, source: object) -> None:
        """Each copy here is a whole one."""

    def finish(self, state: State) -> None:
        self._put(self._incoming.content, state)
        self.keep_snapshots(())

    # --- snapshots ----------------------------------------------------------------------------------------

    def snapshots(self) -> list[str]:
        return sorted(self._whole)

    def snapshot_names(self) -> list[str]:
        return sorted(self.taken)

    def snapshot(self, name: str) -> Tree:
        self.taken[name] = self.data.written()
        return Tree(self, name, self.taken[name])

    def start_cleaner(self) -> None:
        """A dropped snapshot leaves nothing behind here."""

    def check_subvolumes(self) -> None:
        """No program makes any."""

    def mark_whole(self, name: str) -> None:
        if name not in self.taken:
            raise CopyFailed("the snapshot did not arrive")
        self._whole.add(name)

    def adopt(self, name: str, state: State) -> None:
        self._put(self.taken[name], state)

    def keep_snapshots(self, names: Collection[str]) -> None:
        for name in self.taken.keys() - names:
            self.drop_snapshot(name)

    def drop_snapshot(self, name: str) -> None:
        if not self.readers[name]:
            self.taken.pop(name, None)
        self._whole.discard(name)

    # --- what is set aside --------------------------------------------------------------------------------

    def stage(self) -> Tree:
        self._incoming = Tree(self, "incoming")
        return self._incoming

    @property
    def staged(self) -> bool:
        return bool(self._incoming.content)

    def unstage(self) -> None:
        self.stage()

    def last_modified(self) -> int:
        return 0

    def swap(self, source: Tree, old: SetAside, state: State) -> str:
        self.machine.world.story.note(self.machine.name, f"sets its data of {self.name} aside")
        self.aside[old] = self.data.content
        self._put(source.content, state)
        self.keep_snapshots(())
        return old.id

    def empty(self) -> None:
        self._put((), State("blank", released=self.state.released))
        self.keep_snapshots(())

    def set_aside(self) -> tuple[SetAside, ...]:
        return tuple(sorted(self.aside, key=lambda each: (each.at, each.id)))

    def discard(self, id: str) -> None:
        old = self.aside.pop(next(each for each in self.aside if each.id == id))
        self.machine.world.checks.contents.deleted(self, old)

    def contents(self) -> list[Content]:
        """Return the data, and all that was set aside."""
        return [self.data.content, *self.aside.values()]


class Folders:
    """Stands in for worker.volumes.store.VolumeStore."""

    root = PurePosixPath("/volumes")

    def __init__(self, machine: "Machine") -> None:
        self._machine = machine
        self.by_name: dict[str, Folder] = {}
        self.refilling: set[str] = set()
        self.unsettled: set[str] = set()
        self.duties: tuple[CopyAssignment, ...] = ()
        """The last that have reached this node."""

    def arrivals(self) -> set[PurePosixPath]:
        return set()

    def all(self) -> list[Folder]:
        return list(self.by_name.values())

    def get(self, name: str) -> Folder:
        if name not in self.by_name:
            raise NotFound(f"get {name}: no such volume")
        return self.by_name[name]

    def create(self, name: str, *, labels: Any = None, options: Any = None, **_: object) -> Folder:
        if name not in self.by_name:
            self.by_name[name] = Folder(self._machine, name, labels or {}, options or {})
        return self.by_name[name]

    def convert(self, name: str, options: Mapping[str, str]) -> None:
        self.get(name).options = dict(options)

    def users(self, name: str) -> set[str]:
        found = self.by_name[name].users() if name in self.by_name else ()
        return {container_id(each.task.id) for each in found}

    def remove(self, name: str, force: bool = False) -> None:
        if self.users(name):
            raise Conflict(f"remove {name}: volume is in use")
        if (folder := self.by_name.pop(name, None)) is not None:
            for content in folder.contents():
                self._machine.world.checks.contents.deleted(folder, content)


def _here() -> "Machine":
    return PROCESS.get().machine  # type: ignore[union-attr]


def lacking() -> str:
    """Stands in for worker.replicated_volumes.disk.lacking: the seed says which nodes can have disk
    images."""
    machine = _here()
    return "" if (machine.world.seed + machine.number) % 5 < 3 else "btrfs-progs is not installed"


def has_reflinks(folder: Folder) -> bool:
    """Stands in for `snapshot.possible`: the file system of every second node has
    them."""
    return folder.machine.number % 2 == 0


async def make_reflinks(data: Tree, place: Tree) -> None:
    """Stands in for worker.replicated_volumes.copying.snapshot.make."""
    place.write(await data.read())


async def btrfs(command: Sequence[str], stream: Stream) -> None:
    """Stands in for worker.replicated_volumes.copying.pipes.pipe, with `btrfs send` or `btrfs receive`."""
    volume, _, name = command[-1].partition("/")
    folder = _here().folders.get(volume)
    if command[1] == "send":
        base = command[-2].partition("/")[2] if "-p" in command else ""
        if not {name, base or name} <= folder.taken.keys():
            raise CopyFailed("btrfs: no such snapshot")
        content = await Tree(folder, name, folder.taken[name]).read()
        await stream.send(msgspec.msgpack.encode((name, base, content)))
        return
    async for piece in stream:
        name, base, content = msgspec.msgpack.decode(piece)
        if base and base not in folder.taken:
            raise CopyFailed("btrfs: cannot find parent subvolume")
        folder.taken[name] = msgspec.msgpack.decode(content, type=Content)
