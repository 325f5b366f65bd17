"""A container may use a replicated volume only on the node that owns its current data, under a lease."""

import asyncio
import logging
from collections.abc import AsyncIterator, Collection, Iterable, Mapping
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from pathlib import Path

import msgspec

from cluster.errors import Conflict, ShoalError, Unavailable
from cluster.spec import Mount
from cluster.system.state_files import json_of, read_or_report, write_durably
from cluster.volumes import calls
from cluster.volumes.replicated import (
    DRIVER,
    IMAGE,
    REPLICATION,
    SIZE,
    Disown,
    Mounted,
    Mounting,
    options,
)
from worker.replicated_volumes import disk
from worker.replicated_volumes.contents import Contents
from worker.replicated_volumes.leases import VolumeLeases
from worker.replicated_volumes.local import LocalVolumes, blocking
from worker.replicated_volumes.managers import Managers
from worker.volumes import refill
from worker.volumes.store import check_name

log = logging.getLogger("shoal.volumes")

ASK_TIMEOUT_SECONDS = 2.0
"""A container waits only this long for lost managers, if a name is not known as a replicated volume's."""
START_TIMEOUT_SECONDS = 15.0


class Ownership:
    """This class implements `worker.volumes.gate.VolumeGate`."""

    def __init__(
        self, local: LocalVolumes, managers: Managers, leases: VolumeLeases, names: Path | None
    ) -> None:
        """`names` is the file that stores the names of the cluster's replicated volumes."""
        self._local, self._managers, self._leases, self._file = local, managers, leases, names
        self.names: frozenset[str] = frozenset()
        if names is not None:
            saved = read_or_report(names, json_of(frozenset[str]), "the managers send the names again")
            self.names = saved or frozenset()

    def learn(self, names: Collection[str]) -> None:
        """Remember the names of the cluster's replicated volumes, for when the managers don't answer."""
        if self.names != frozenset(names):
            self.names = frozenset(names)
            try:
                if self._file is not None:
                    write_durably(self._file, msgspec.json.encode(sorted(names)), wait=False)
            except OSError as error:
                log.warning("the names of replicated volumes can't be stored: %s", error)

    async def own(self, name: str, generation: int, *, empty: bool = False, has_copies: bool = False) -> None:
        """Make this node's content the present data, as the managers have said; the caller holds the lock.

        `empty`: it is of a volume that was removed. Raises Conflict if it is gone or has moved on.
        """
        self._local.check_async(name)
        contents = await self._local.open(name)
        state = contents.state
        owned = state.role == "present" or (not state.role and state.generation > 0)
        if empty and owned and state.generation >= generation - 1:
            log.warning(
                "volume %s keeps its data, of which the managers did not know when it was removed", name
            )
        elif empty:
            await blocking(contents.empty)
            for each in contents.set_aside():
                await blocking(contents.discard, each.id)
        elif has_copies and (contents.state.role == "blank" or _unused(contents)):
            raise await self._disown(Disown(name, generation))
        elif contents.state.outdated(generation):
            raise await self._disown(Disown(name, generation, await blocking(contents.last_modified)))
        await blocking(contents.own, generation)
        await self._leases.acquire(name)
        if contents.capacity:
            await self._local.try_image(name)
        await blocking(contents.fit)

    def forget(self, name: str) -> None:
        """Drop the lease of a volume that has become a sync volume, which needs none."""
        self._leases.forget(name)

    async def _disown(self, said: Disown) -> ShoalError:
        """Tell the managers that the present data is not here; return the error for whoever wanted it."""
        await calls.DISOWN(self._managers, said, patient=False)
        self._leases.forget(said.volume)
        return _gone(said.volume)

    async def present(self, name: str) -> Contents:
        """Return the files of a volume whose owner this node is. Raises ShoalError, OSError."""
        if self._local.driver(name) != DRIVER:
            raise _gone(name)
        if self._local.is_sync(name):
            await self._local.mirrors.mounted(name)
        elif (state := self._local.contents(name).state).role != "present" or state.handed_over:
            await self.confirm(name)
        return await self._local.open(name)

    async def confirm(self, name: str) -> None:
        """Ask the managers whether this node owns a volume, and own it. Raises ShoalError, OSError."""
        async with self._local.lock(name):
            await self._claim(Mounting(name))

    # --- worker.volumes.gate.VolumeGate -------------------------------------------------------------------

    async def admit(self, mounts: Iterable[Mount], *, ask: bool = True) -> None:
        """Refuse a container that is being made with a replicated volume whose data is elsewhere, and make
        those that are new. Without `ask`, only names that are known as replicated are looked at."""
        for mount in mounts:
            given = mount.volume_options
            driver = given.driver_config if given else None
            if mount.type in ("volume", "") and mount.source:
                labels = (given.labels if given else None) or {}
                said = (driver.name, driver.options or {}) if driver else ("", {})
                if why := await self.refusal(mount.source, *said, labels, ask=ask):
                    raise Conflict(why)

    async def refusal(
        self, name: str, driver: str, given: Mapping[str, str], labels: Mapping[str, str], *, ask: bool = True
    ) -> str:
        """Say why this node can't have a volume: its data is on another. A new replicated one is made."""
        here = self._local.driver(name)
        if here not in ("", DRIVER) or driver not in ("", "local", DRIVER):
            return ""
        replicated = DRIVER in (here, driver)
        if not replicated and not (self._managers.present and (ask or name in self.names)):
            return ""
        check_name(name)
        if driver == DRIVER and not here:
            options(given)
        known = replicated or name in self.names
        try:
            if self._managers.present:
                # First without the lock, which a copy may hold for long.
                checked = driver == DRIVER and (REPLICATION in given or SIZE in given)
                first = Mounting(name, options=dict(given) if checked else {})
                said = await self._ask(first, START_TIMEOUT_SECONDS if known else ASK_TIMEOUT_SECONDS)
                if said.refusal or not (said.exists or replicated):
                    return said.refusal
                async with self._local.lock(name):
                    create = replicated and (REPLICATION in given or not self._local.is_sync(name))
                    asked = Mounting(name, create, dict(given), dict(labels))
                    said = await self._ask(asked, START_TIMEOUT_SECONDS)
                    if said.exists:
                        return await self._obey(asked, said)
        except (Unavailable, TimeoutError):
            if name in self.names and not here:
                return f"volume {name} is replicated, and its data is on another node"
        if self._local.is_sync(name) and not self._local.mirrors.usable(name):
            return f"volume {name} has replication=sync, and is not mounted on this node"
        if (
            driver == here == DRIVER
            and REPLICATION in given
            and options(given).size
            and not self._local.is_sync(name)
        ):
            return f"volume {name} has replication=async: `shoal volume convert {name}` changes that"
        if driver == DRIVER and not self._local.driver(name):
            if options(given).size:
                raise Unavailable(
                    f"volume {name}: replication=sync needs a cluster of two nodes whose managers answer"
                )
            async with self._local.lock(name):
                (await self._local.create(name, labels, given)).limit(options(given).capacity)
                if not options(given).plain:
                    await self._local.try_image(name)
        return ""

    async def _ask(self, asked: Mounting, seconds: float) -> Mounted:
        async with asyncio.timeout(seconds):
            return await calls.MOUNT(self._managers, asked, patient=False)

    @asynccontextmanager
    async def starting(self, names: Iterable[str], own: Collection[str] = ()) -> AsyncIterator[None]:
        """Let a container with these volumes start, or raise ShoalError. `own`: those that its task has just
        taken over."""
        names, store = set(names), self._local.store
        for name in names & (store.refilling | store.unsettled):
            await blocking(refill.make_whole, store, name)
        async with AsyncExitStack() as stack:
            for name in sorted({name for name in names if self._local.driver(name) == DRIVER}):
                if name not in own:
                    await stack.enter_async_context(self._local.lock(name))
                if self._local.is_sync(name):
                    if name not in own and self._managers.present:
                        with suppress(Unavailable, TimeoutError):  # only the primary has it mounted
                            if why := (await self._ask(Mounting(name), START_TIMEOUT_SECONDS)).refusal:
                                raise Conflict(why)
                    await stack.enter_async_context(self._local.mirrors.serving(name))
                    stack.callback(self._local.starts.update, [name])
                    continue
                stack.enter_context(self._leases.starting(name))
                await self._local.open(name)
                if self._managers.present:
                    await self._check_lease(name, ask=name not in own)
                else:  # outside of a cluster a folder is all there is
                    self._leases.forget(name)
                    contents = self._local.contents(name)
                    await blocking(contents.own, contents.state.generation)
                self._check_capacity(name)
                stack.callback(self._local.starts.update, [name])
            yield

    def _check_capacity(self, name: str) -> None:
        contents = self._local.contents(name)
        if contents.capacity and contents.storage != IMAGE:
            why = disk.lacking() or "shoald's log says why there is none"
            raise Conflict(f"volume {name} has a size, which needs a disk image: on this node, {why}")

    async def _check_lease(self, name: str, *, ask: bool) -> None:
        try:
            if ask:
                volume = self._local.store.get(name)
                async with asyncio.timeout(START_TIMEOUT_SECONDS):
                    await self._claim(Mounting(name, True, volume.options, volume.labels))
        except (Unavailable, TimeoutError) as error:
            if not self._leases.valid(name):
                raise Unavailable(
                    f"volume {name} is replicated, and the managers don't say whether its data is still here"
                ) from error
        if self._leases.expired(name) or not (ask or self._leases.valid(name)):
            raise Conflict(f"this node's lease on volume {name} has run out")
        self._leases.cover(name)

    async def _claim(self, asked: Mounting) -> None:
        said = await calls.MOUNT(self._managers, asked, patient=False)
        if why := await self._obey(asked, said):
            raise Conflict(why)

    async def _obey(self, asked: Mounting, said: Mounted) -> str:
        """Own the volume if the managers say so; else return their refusal."""
        name = asked.volume
        if said.exists and not said.refusal and said.sync:
            self._local.mirrors.folder(name, asked.labels.items())
            await self._local.mirrors.mounted(name)
        elif said.exists and not said.refusal:
            if self._local.is_sync(name):
                return f"this node still has a sync volume of the name {name}"
            if said.has_copies and not self._local.driver(name):
                raise await self._disown(Disown(name, said.generation))
            contents = await self._local.create(name, asked.labels, asked.options)
            await self.own(name, said.generation, empty=said.empty, has_copies=said.has_copies)
            if not said.plain and contents.is_empty():
                await self._local.try_image(name)
        return said.refusal


def _unused(contents: Contents) -> bool:
    return not contents.state.generation and contents.is_empty()


def _gone(name: str) -> ShoalError:
    return Conflict(
        f"the data of volume {name} is gone from the node that had it, or has moved since the managers' "
        "backup: `shoal volume ls` says how to go on"
    )
