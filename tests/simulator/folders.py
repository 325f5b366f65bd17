"""A machine's volumes of the driver `shoal`. A content is the numbers of all writes to it, in order."""

import asyncio
from pathlib import PurePosixPath
from typing import TYPE_CHECKING

import msgspec

from cluster.errors import Conflict, NotFound
from cluster.following import DRIVER, volumes_of
from tests.simulator.runtime import File
from worker.agent.container import container_id

if TYPE_CHECKING:
    from tests.simulator.machine import Container, Machine

Content = tuple[int, ...]
TORN = -1
"""Ends a content that was written to while it was read."""


class Folder:
    """A volume, its path, and in place of worker.following.contents.Contents."""

    driver = DRIVER

    def __init__(self, machine: "Machine", name: str) -> None:
        self.machine, self.name = machine, name
        self.content: Content = ()
        self.owned = 0
        self.brought = False
        """Its node had it when it joined: a new volume of that name begins with it."""
        self.parent = machine
        self._snapshot: Folder | None = None
        self._beside = File(machine, {}, PurePosixPath("/_data"))
        self._incoming: Content | None = None

    @property
    def path(self) -> "Folder":
        return self

    def with_name(self, name: str) -> "File | Folder":
        if name == "snapshot":
            self._snapshot = self._snapshot or Folder(self.machine, name)
            return self._snapshot
        return self._beside.with_name(name)

    def users(self) -> "list[Container]":
        """The containers that have it, also those that have ended."""
        return [each for each in self.machine.containers.values() if self.name in volumes_of(each.task)]

    def _written(self) -> Content:
        """Whoever runs writes all the time."""
        for container in self.users():
            if container.running and not container.frozen:
                self.machine.world.checks.contents.writes(self)
        return self.content

    async def read(self) -> bytes:
        """For rsync."""
        before = self._written()
        await asyncio.sleep(0.5 * self.machine.rng.random() ** 2)
        return msgspec.msgpack.encode(before if before == self._written() else (*before, TORN))

    def write(self, content: bytes) -> None:
        """From rsync."""
        self._incoming = msgspec.msgpack.decode(content, type=Content)

    def own(self, generation: int) -> None:
        self.owned = generation

    def begin(self) -> "tuple[Folder, tuple[()]]":
        self._incoming = ()
        return self, ()

    def passed(self, since: int) -> None:
        self._incoming = None

    def finish(self, since: int | None = None) -> None:
        assert self._incoming is not None, "no copy was begun"
        self.content, self._incoming = self._incoming, None
        self.machine.world.checks.contents.replaced(self)

    def empty(self) -> None:
        self.content = ()


class Folders:
    """In place of worker.volumes.store.VolumeStore."""

    def __init__(self, machine: "Machine") -> None:
        self._machine = machine
        self.by_name: dict[str, Folder] = {}

    def all(self) -> list[Folder]:
        return list(self.by_name.values())

    def get(self, name: str) -> Folder:
        if name not in self.by_name:
            raise NotFound(f"get {name}: no such volume")
        return self.by_name[name]

    def create(self, name: str, **_: object) -> Folder:
        return self.by_name.setdefault(name, Folder(self._machine, name))

    def users(self, name: str) -> set[str]:
        found = self.by_name[name].users() if name in self.by_name else ()
        return {container_id(each.task.id) for each in found}

    def remove(self, name: str, force: bool = False) -> None:
        if self.users(name):
            raise Conflict(f"remove {name}: volume is in use")
        self.by_name.pop(name, None)


def has_snapshots(machine: "Machine") -> bool:
    """Stands in for worker.following.snapshot.possible: the file system of every second node has."""
    return machine.number % 2 == 0


async def make_snapshot(data: Folder, place: Folder) -> None:
    """Stands in for worker.following.snapshot.make."""
    place.content = msgspec.msgpack.decode(await data.read(), type=Content)
