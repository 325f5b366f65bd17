"""Makes, converts and tidies the folder in which a node keeps a sync volume."""

import logging
from collections.abc import Callable
from contextlib import suppress

from cluster.errors import Conflict, ShoalError
from cluster.seams import SECOND, Clock
from cluster.volumes.replicated import (
    DRIVER,
    FOLDER,
    MIN_SIZE,
    REPLICATION,
    SIZE,
    SYNC,
    size_option,
    volume_size,
)
from cluster.volumes.sync import Order
from worker.replicated_volumes.local import LocalVolumes
from worker.replicated_volumes.state import State
from worker.replicated_volumes.storage import ASIDE
from worker.runtime.mounts.copy_up import MIRROR
from worker.runtime.rootfs import remove_tree
from worker.sync_volumes import folders, set_aside, steps
from worker.sync_volumes.copy import Copy
from worker.sync_volumes.steps import Seen
from worker.sync_volumes.threads import blocking
from worker.sync_volumes.tunnels import Tunnels

log = logging.getLogger("shoal.volumes")

_UNPACK_EVERY = 600 * SECOND


class Home:
    """A home is a volume's folder with the copy in it. Methods raise ShoalError, OSError."""

    def __init__(
        self, name: str, local: LocalVolumes, tunnels: Tunnels, changed: Callable[[], None], clock: Clock
    ) -> None:
        """`changed` has the node tell the managers of its folders."""
        self.name, self._local = name, local
        self._tunnels, self._changed, self._clock = tunnels, changed, clock
        self.copy = Copy(name, local, tunnels, clock)
        self._unpack_at = 0

    def make(self, labels: dict[str, str], size: int) -> None:
        """Make the volume's folder, or take over an empty one. Raises Conflict, OSError."""
        name, store = self.name, self._local.store
        options = {REPLICATION: SYNC, SIZE: size_option(size)}
        if not self._local.driver(name):
            store.create(name, driver=DRIVER, labels=labels, options=options)
        elif not self._local.is_sync(name):
            contents = self._local.contents(name) if self._local.driver(name) == DRIVER else None
            if not (contents and contents.storage == FOLDER and contents.is_empty()) or self._local.running(
                name
            ):
                raise Conflict(f"this node has another volume of the name {name}: remove that first")
            store.convert(name, options)
        elif not (data := store.get(name).path).parent.exists():  # somebody has deleted the folder
            data.parent.mkdir(mode=0o700)
            data.mkdir()
            store.convert(name, options)
        elif store.get(name).damage or size > volume_size(store.get(name).options[SIZE]):
            with suppress(OSError):  # the option only informs, and a full disk must not keep an order back
                store.convert(name, options)
        if not (mark := store.get(name).path.with_name(MIRROR)).exists():
            mark.touch()  # `slots.write` syncs the file and its folder with the first record
            self.copy.obeyed = steps.Obeyed()

    def filling(self) -> str:
        """Return the id of the data that the folder is being filled from, even if it is async; or ""."""
        here = self._local.driver(self.name) == DRIVER
        return folders.filling(self._local.store.get(self.name).path.parent) if here else ""

    def kept(self) -> bool:
        """Tell whether there is a folder that goes only on an order."""
        if (home := self.copy.home) is None:
            return False
        return not self.copy.obeyed.unwanted or any(home.glob(f"{ASIDE}/*"))

    async def leave_async(self, order: Order) -> None:
        """Clear and take over the folder that the volume had here before it was converted."""
        local, name = self._local, self.name
        if local.driver(name) != DRIVER or local.is_sync(name):
            return
        if local.running(name) or local.lock(name).locked():
            raise Conflict("its former folder on this node is still in use")
        if (
            local.contents(name).state.generation > order.generation
            and local.contents(name).state.role != "blank"
        ):
            raise Conflict("this node has it as an async volume, with newer data than the managers know")
        async with local.lock(name):
            keep = not (order.redundant and order.converted_from)
            await folders.drop_async(
                local.contents(name), self._clock.now(), keep_copy=keep, conversion=order.converted_from
            )
            self.make(dict(order.labels), order.size or MIN_SIZE)
        self._changed()

    async def finish(self, order: Order, seen: Seen) -> None:
        """Do an order's work on the folder, after its steps on the device."""
        if order.converted:
            await self._become_async(seen)
        elif order.removed and (home := self.copy.home) is not None:
            await blocking(remove_tree, home / ASIDE)
        elif order.redundant and (home := self.copy.home) is not None:
            if order.role != "primary":
                await blocking(folders.end_filling, home)
            if await blocking(self._local.contents(self.name).discard_former_copies, order.converted_from):
                self._changed()

    async def _become_async(self, seen: Seen) -> None:
        """Hand the folder over, once the device and its files are gone."""
        if (home := self.copy.home) is not None and seen.disk == "missing" and not seen.up:
            await self._tunnels.release(self.name)
            for image in set_aside.images(home):
                try:
                    await blocking(set_aside.unpack, image)
                except (ShoalError, OSError) as error:  # the image stays, and the volume needs this node
                    log.warning("%s is not unpacked: %s", image, error)
            await blocking(self._local.contents(self.name).note, State("blank"))
            (home / MIRROR).unlink(missing_ok=True)
            self._local.store.convert(self.name, {})
            self.copy = Copy(self.name, self._local, self._tunnels, self._clock)
            self._changed()

    async def tidy(self, seen: Seen) -> None:
        """Unpack what was set aside, and remove a folder that has nothing left."""
        if (home := self.copy.home) is None or seen.promoted:
            return
        if seen.disk == "missing":
            await self._tunnels.release(self.name)  # before the folder goes, as in `remove`
        images = set_aside.images(home)
        whole = [each for each in images if not set_aside.incomplete(each)]
        if whole and self._unpack_at <= self._clock.monotonic():
            self._unpack_at = self._clock.monotonic() + _UNPACK_EVERY
            try:
                for image in whole:
                    await blocking(set_aside.unpack, image)
                self._unpack_at = 0
            finally:
                self._changed()
        elif self.copy.obeyed.unwanted and seen.disk == "missing" and not images:
            contents = self._local.contents(self.name)
            needed = self._local.store.users(self.name) or self._local.lock(self.name).locked()
            try:
                empty = contents.is_empty()
            except FileNotFoundError:  # somebody has deleted the folder
                empty = True
            if empty and not needed and not contents.set_aside():
                self._local.drop(self.name)
                self._changed()
