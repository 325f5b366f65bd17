"""Tracks the replicated volumes on this node, with their containers and locks."""

import asyncio
import logging
from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Mapping
from contextlib import suppress
from pathlib import Path
from typing import ParamSpec, TypeVar

from cluster.cancellation import whole
from cluster.errors import Conflict, NotFound, ShoalError
from cluster.objects.replicated_volume import ReplicatedData
from cluster.volumes.replicated import DRIVER, FOLDER, REPLICATION, SYNC
from worker.replicated_volumes import disk
from worker.replicated_volumes.contents import Contents
from worker.replicated_volumes.mirrors import Mirrors
from worker.replicated_volumes.writers import Writers
from worker.runtime.oci import OCIRuntime
from worker.volumes.store import Volume, VolumeStore

log = logging.getLogger("shoal.volumes")

P = ParamSpec("P")
T = TypeVar("T")
MIN_ROOM = 1 << 20
ROOM_STEP = 64 << 20
"""The free disk space is checked again after this many bytes."""


async def blocking(work: Callable[P, T], *arguments: P.args, **named: P.kwargs) -> T:
    """Run work on files in a thread, to its end even if the caller is cancelled."""
    return await whole(asyncio.to_thread(work, *arguments, **named))


def minding_room(contents: Contents) -> Callable[[bytes], Awaitable[None]]:
    """Return a watch for a link, which ends what arrives before it fills the node's disk."""
    left = 0

    async def watch(piece: bytes) -> None:
        nonlocal left
        if (left := left - len(piece)) < 0:
            spare = await blocking(contents.check_room, len(piece) + MIN_ROOM)
            left = min(ROOM_STEP, spare // 4)

    return watch


class LocalVolumes:
    """This registry holds the volumes. The holder of a volume's lock may change it and start containers."""

    def __init__(self, store: VolumeStore, runtime: OCIRuntime) -> None:
        self.store, self.runtime = store, runtime
        self._contents: dict[str, Contents] = {}
        self._locks: dict[str, asyncio.Lock] = {}
        self.starts: Counter[str] = Counter()
        """This counts the container starts for each volume, including containers removed since."""
        self.load_mirrors: Callable[[LocalVolumes], Mirrors] | None = None
        self.has_mirrors = asyncio.Event()
        self.machine_stops = False
        self._mirrors: Mirrors | None = None

    @property
    def mirrors(self) -> Mirrors:
        """Return the keeper of sync volumes, which the first call loads. Raises Conflict."""
        if self._mirrors is None:
            if self.load_mirrors is None:
                raise Conflict("this node keeps no sync volumes")
            self._mirrors = self.load_mirrors(self)
            self.has_mirrors.set()
        return self._mirrors

    def is_sync(self, name: str) -> bool:
        """Tell whether this node's folder of that name is a sync volume's."""
        if self.driver(name) != DRIVER:
            return False
        return self.store.get(name).options.get(REPLICATION, "").strip().lower() == SYNC

    def check_async(self, name: str) -> None:
        """Raise Conflict for a sync volume, which managers from a backup may take for an async one."""
        if self.is_sync(name):
            raise Conflict(f"this node still has a sync volume of the name {name}")

    def all(self) -> list[Volume]:
        """Return the replicated volumes that have a folder here."""
        return [volume for volume in self.store.all() if volume.driver == DRIVER]

    def described(self) -> dict[str, ReplicatedData]:
        """Return which data of async volumes this node has, by name."""
        described = {}
        for volume in self.all():
            with suppress(ShoalError, OSError):  # it is being removed
                if not self.is_sync(volume.name) and (state := self.contents(volume.name).state).generation:
                    described[volume.name] = ReplicatedData(state.generation, is_copy=state.role == "copy")
        return described

    def driver(self, name: str) -> str:
        """Return the driver of this node's volume of that name; "" if it has none."""
        try:
            return self.store.get(name).driver
        except NotFound:
            return ""

    def lock(self, name: str) -> asyncio.Lock:
        """Return a volume's lock."""
        return self._locks.setdefault(name, asyncio.Lock())

    def contents(self, name: str) -> Contents:
        """Return a volume's files, which may not be open. Raises NotFound."""
        path = self.store.get(name).path
        if name not in self._contents:
            self._contents[name] = Contents(path)
        return self._contents[name]

    async def open(self, name: str) -> Contents:
        """Return a volume's files, ready for use. Raises ShoalError, OSError."""
        contents = self.contents(name)
        if self.is_sync(name):
            if not self.mirrors.usable(name):
                raise Conflict(f"volume {name} is replicated synchronously, and is not mounted on this node")
            return contents
        await blocking(contents.open, idle=not self.running(name))
        return contents

    async def recover(self, name: str) -> None:
        """Open a volume at shoald's start, and remove what an interrupted import has left. What a copy has
        left stays: the next one begins with it. Raises ShoalError, OSError."""
        contents = await self.open(name)
        if contents.state.role != "copy" and contents.staged and not self.lock(name).locked():
            async with self.lock(name):
                await blocking(contents.unstage)

    async def create(
        self, name: str, labels: Mapping[str, str], options: Mapping[str, str] | None = None
    ) -> Contents:
        """Open a volume like `open`, and create its folder if there is none."""
        if not self.driver(name):
            self._contents.pop(name, None)
        self.store.create(name, driver=DRIVER, labels=labels, options=options)
        return await self.open(name)

    async def try_image(self, name: str) -> None:
        """Move a volume that no container runs on into a disk image, if this node can have one."""
        contents = self.contents(name)
        if self.is_sync(name):
            return
        if contents.storage == FOLDER and not disk.lacking() and not self.running(name):
            try:
                await blocking(contents.pack)
            except (ShoalError, OSError) as error:
                log.warning("volume %s stays in a plain folder: %s", name, error)

    async def remove(self, name: str) -> None:
        """Remove a volume's folder. Raises Conflict while a container has it, also one that has ended."""
        if self.driver(name) != DRIVER:
            return
        if self.is_sync(name):
            await self.mirrors.remove(name)
        elif not self.store.users(name):
            await blocking(self.contents(name).close)
        self.drop(name)

    def drop(self, name: str) -> None:
        """Remove a folder on which nothing is mounted. Raises Conflict while a container has it."""
        self.store.remove(name, force=True)
        self._contents.pop(name, None)

    def writers(self, name: str) -> Writers:
        """Return a volume's containers, as they are at this moment."""
        return Writers(self.store, self.runtime, name)

    def running(self, name: str) -> list[str]:
        """Return the ids of the containers that run on a volume, paused ones too."""
        ids = []
        for id in sorted(self.store.users(name)):
            with suppress(NotFound):  # it is being made, or removed
                ids += [id] if self.runtime.get(id)[1].running else []
        return ids

    def writing(self, name: str) -> list[str]:
        """Return the ids of the running containers that may write to a volume."""
        mounts = {id: self.runtime.get(id)[0].mounts for id in self.running(name)}
        read_only = {id: [each.read_only for each in mounts[id] if each.volume_name == name] for id in mounts}
        return [id for id, flags in read_only.items() if not (flags and all(flags))]

    def standalone(self, name: str) -> list[str]:
        """Return the ids of the containers with a volume that belong to no task."""
        ids = []
        for id in sorted(self.store.users(name)):
            with suppress(NotFound):  # it is being made, or removed
                ids += [id] if self.runtime.get(id)[0].record else []
        return ids

    def groups(self, ids: Collection[str]) -> list[Path]:
        """Return the control groups by which these containers are frozen."""
        paths = []
        for id in sorted(ids):
            with suppress(NotFound):
                hierarchies, path = self.runtime.cgroup(id)
                paths.append(hierarchies.freezer(path))
        return paths
