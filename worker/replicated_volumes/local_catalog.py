"""A node describes and removes its local volumes for `shoal volume`, and for the removal of a stack."""

import asyncio
import logging
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from itertools import islice
from pathlib import Path

from cluster.errors import Conflict, NotFound, ShoalError
from cluster.seams import SECOND, Clock
from cluster.values.stack_label import STACK
from cluster.volumes import calls
from cluster.volumes.catalog import Leftovers, Listing, NodeVolume
from worker.replicated_volumes.copying.link import Done, Link, Order
from worker.replicated_volumes.local import LocalVolumes
from worker.replicated_volumes.managers import Managers
from worker.volumes.store import Volume, file_sizes

log = logging.getLogger("shoal.volumes")

_POLL, _POLLS = SECOND // 10, 20
"""An order waits so long for the stack's containers to go. The managers repeat it."""
_FILES_PER_TURN = 1000


def measure(folders: Mapping[str, Path], clock: Clock, within: int) -> dict[str, tuple[int, bool]]:
    """Return each folder's bytes, and whether `within` (ns) ran out first. Blocks.

    The folders take turns, so that a large one does not use up the time of the small ones.
    """
    until, sizes = clock.monotonic() + within, {}
    walks = deque((name, file_sizes(path), 0) for name, path in folders.items())
    while walks and clock.monotonic() < until:
        name, walk, before = walks.popleft()
        try:
            counted = list(islice(walk, _FILES_PER_TURN))
        except OSError:  # its disk fails: the others are measured all the same
            sizes[name] = before, True
            continue
        sizes[name] = total, more = before + sum(counted), len(counted) == _FILES_PER_TURN
        if more:
            walks.append((name, walk, total))
    return sizes


class LocalCatalog:
    """Sizes are measured when somebody asks, and stored nowhere."""

    def __init__(self, local: LocalVolumes, clock: Clock) -> None:
        self._local, self._store, self._clock = local, local.store, clock

    async def list_(self, link: Link, name: str, order: Order) -> Done:
        """Send the listing of all local volumes, or of the one with this name."""
        volumes = [each for each in self._store.all() if each.driver == "local" and name in ("", each.name)]
        folders = {each.name: each.path for each in volumes if not each.mount_options}
        sizes = await asyncio.to_thread(measure, folders, self._clock, order.measure_for or 0)
        described = (self.described(each, *sizes.get(each.name, (None, False))) for each in volumes)
        await link.send_message(Listing(tuple(described)))
        return Done()

    def described(self, volume: Volume, size: int | None = None, partial: bool = False) -> NodeVolume:
        """Describe a volume, with the containers that have it."""
        plain = self._local.standalone(volume.name)
        names = {id: self._local.runtime.get(id)[0].name.lstrip("/") or id[:12] for id in plain}
        return NodeVolume(
            name=volume.name,
            stack=volume.labels.get(STACK, ""),
            created_at=volume.created_at,
            size=size,
            partial=partial,
            containers=tuple(sorted(names.values())),
            writers=tuple(sorted(names[id] for id in self._local.writing(volume.name) if id in names)),
            running=tuple(self._local.running(volume.name)),
        )

    async def remove(self, link: Link, name: str, order: Order) -> Done:
        """Remove a volume for a user."""
        await self.delete(name)
        return Done()

    async def delete(self, name: str) -> None:
        """Remove a volume, if it is here. A task's container that has ended does not keep it."""
        async with self._local.lock(name):
            if self._local.driver(name) not in ("", "local"):
                raise Conflict(f"volume {name} of this node is not a local volume")
            ended = set()
            for id in self._store.users(name):
                with suppress(NotFound):  # it is being made, or removed
                    config, state = self._local.runtime.get(id)
                    if not config.record and state.finished_at and not state.running:
                        ended.add(id)
            self._store.remove(name, force=True, despite=ended)


class RemovedStacks:
    """A node deletes the logs, uploads and local volumes of a stack that was removed with them.

    The managers decide about each volume (`manager.removals`), and repeat an order that has failed.
    """

    def __init__(self, local: LocalVolumes, managers: Managers, clock: Clock) -> None:
        self._local, self._managers, self._clock = local, managers, clock
        self._catalog = LocalCatalog(local, clock)
        self._stacks: Sequence[str] = ()
        self._changed = asyncio.Event()
        self.forget_logs: Callable[[str], None] = lambda _: None
        """This callback deletes a stack's archived logs. It blocks."""
        self.forget_uploads: Callable[[str], None] = lambda _: None
        """This one deletes the files that were uploaded for its builds. It blocks."""

    def follow(self, stacks: Sequence[str]) -> None:
        """Take these orders in the place of the earlier ones."""
        self._stacks = stacks
        self._changed.set()

    async def run(self) -> None:
        """Follow the orders until cancelled."""
        while await self._changed.wait():
            self._changed.clear()
            for stack in self._stacks:
                try:
                    if await self._tasks_are_gone(stack):
                        await asyncio.to_thread(self.forget_logs, stack)
                        await asyncio.to_thread(self.forget_uploads, stack)
                        await self._delete_volumes(stack)
                except (ShoalError, OSError) as error:
                    log.warning("can't delete what is left of stack %s: %s", stack, error)

    def _volumes(self, stack: str) -> list[Volume]:
        local = (each for each in self._local.store.all() if each.driver == "local")
        return [each for each in local if each.labels.get(STACK) == stack]

    async def _tasks_are_gone(self, stack: str) -> bool:
        for _ in range(_POLLS):
            containers = (config for config, _ in self._local.runtime.list())
            if not any(not each.record and each.labels.get(STACK) == stack for each in containers):
                return True
            await self._clock.sleep(_POLL)
        return False

    async def _delete_volumes(self, stack: str) -> None:
        errors: dict[str, str] = {}
        while True:
            volumes = self._volumes(stack)
            described = tuple(map(self._catalog.described, volumes))
            report = Leftovers(stack, described, {each.name: each.used_at for each in volumes}, errors)
            names = set((await calls.LEFTOVERS(self._managers, report)).names) - errors.keys()
            if not (doomed := [each.name for each in volumes if each.name in names]):
                return
            for name in doomed:
                try:
                    await self._catalog.delete(name)
                except (ShoalError, OSError) as error:
                    errors[name] = str(error)
