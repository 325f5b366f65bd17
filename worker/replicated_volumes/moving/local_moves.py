"""A node follows its orders about local volumes that move with their tasks (`manager.data_moves`).

A copy grows in a hidden folder, and gets its name only when the managers have made it the live volume.
A volume that it replaces, here or on the source, is set aside under another name.
"""

import asyncio
import hashlib
import logging
import os
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from cluster.cancellation import cancel_and_wait, race
from cluster.errors import ShoalError, Unavailable
from cluster.objects.data_move import MovePhase
from cluster.seams import SECOND, Clock
from cluster.system.state_files import write_durably
from cluster.volumes import calls
from cluster.volumes.moves import MoveOrder, MoveReport
from worker.replicated_volumes.contents import set_aside_name
from worker.replicated_volumes.copying.link import HELLO, LinkBroken, linked
from worker.replicated_volumes.copying.pipes import CopyFailed
from worker.replicated_volumes.local import LocalVolumes, blocking
from worker.replicated_volumes.managers import Managers
from worker.replicated_volumes.moving import tree
from worker.replicated_volumes.moving.arrival import Arrival
from worker.replicated_volumes.moving.sender import MoveSender, Unmovable
from worker.syscalls import sync_file_system
from worker.volumes import marks
from worker.volumes.places import Place
from worker.volumes.store import ARRIVING, check_name

log = logging.getLogger("shoal.volumes")

_COMPLETE = ".complete"
_MAX_PASSES = 5
_SHORT_PASS = 2 * SECOND
"""The bulk is copied again until a pass is so short, or hardly shorter than the one before."""
_ATTEMPTS, _CONNECTS, _PAUSE = 3, 15, 2 * SECOND
"""An order is tried so often; more often without a connection, which outlasts an election or a restart."""
_PROGRESS_INTERVAL = 3 * SECOND
_PORT_WAIT = 3 * SECOND
"""So long a target waits for the source's port, before it copies through the leader."""
_POLL = SECOND // 10


class LocalMoves:
    """This class carries out the managers' orders, each phase in a task of its own."""

    def __init__(self, local: LocalVolumes, managers: Managers, clock: Clock) -> None:
        self._local, self._store, self._managers, self._clock = local, local.store, managers, clock
        self._orders: dict[tuple[str, int, MovePhase], MoveOrder] = {}
        self._changed = asyncio.Event()
        self._copies: dict[Path, Arrival] = {}
        self.sender = MoveSender(local, clock)

    @property
    def sends(self) -> bool:
        """Return whether another node may want to copy a volume."""
        return any(each.phase.under_way and not each.source_id for each in self._orders.values())

    def follow(self, orders: Sequence[MoveOrder]) -> None:
        """Take these orders in the place of the earlier ones."""
        self._orders = {(each.move_id, each.attempt, each.phase): each for each in orders}
        self.sender.expect(
            {name for each in orders if each.phase.under_way and not each.source_id for name in each.volumes}
        )
        self._changed.set()

    async def run(self) -> None:
        """Follow the orders until cancelled, and remove the copies that no order names."""
        tasks: dict[tuple[str, int, MovePhase], asyncio.Task[None]] = {}
        async with asyncio.TaskGroup() as group:
            group.create_task(self.sender.run(), name="watches of moving volumes")
            while await self._changed.wait():
                self._changed.clear()
                orders = self._orders
                await cancel_and_wait(*(tasks.pop(key) for key in tasks.keys() - orders.keys()))
                folders = set(map(self._folder, orders.values()))
                self._copies = {home: each for home, each in self._copies.items() if home.parent in folders}
                for folder in self._store.arrivals() - folders:
                    with suppress(OSError):  # it is tried again with the next orders
                        await blocking(tree.remove, folder.parent, os.fsencode(folder.name))
                for key in orders.keys() - tasks.keys():
                    tasks[key] = group.create_task(self._obey(orders[key]), name=f"move {key[0]}")

    def _folder(self, order: MoveOrder) -> Path:
        digest = hashlib.sha256(order.move_id.encode()).hexdigest()[:16]
        return self._store.root / f"{ARRIVING}{digest}-{order.attempt}"

    async def _obey(self, order: MoveOrder) -> None:
        """Carry out an order and report, again and again: the managers end it with the next order."""
        if order.source_id:
            works = {
                MovePhase.COPYING: self._bulk,
                MovePhase.FINISHING: self._rest,
                MovePhase.INSTALLING: self._install,
            }
        else:
            works = {MovePhase.RETIRING: self._retire}
        failures = 0
        while work := works.get(order.phase):
            try:
                await work(order)
                failures = 0
                await self._report(order, done=True)
            except (ShoalError, OSError) as error:
                blocks = getattr(error, "status", 0) == Unmovable.status
                attempts = _CONNECTS if isinstance(error, LinkBroken | Unavailable) else _ATTEMPTS
                if (failures := failures + 1) >= attempts or blocks:
                    await self._report(order, error=str(error) or type(error).__name__, blocks=blocks)
            await self._clock.sleep(_PAUSE)

    async def _report(
        self, order: MoveOrder, *, done: bool = False, error: str = "", blocks: bool = False
    ) -> None:
        copies = [each for home, each in self._copies.items() if home.parent == self._folder(order)]
        size = sum(each.size for each in copies)
        copied = size if done else sum(min(each.received, each.size) for each in copies)
        with suppress(ShoalError):  # the next report says it again
            await calls.MOVED(self._managers, MoveReport(order, done, error, blocks, copied, size))

    # --- the target ---------------------------------------------------------------------------------------

    def _address(self, order: MoveOrder) -> str:
        return self._orders.get((order.move_id, order.attempt, order.phase), order).address

    async def _bulk(self, order: MoveOrder) -> None:
        until = self._clock.monotonic() + _PORT_WAIT
        while not self._address(order) and self._clock.monotonic() < until:
            await self._clock.sleep(_POLL)
        await race(self._passes(order), self._show_progress(order))

    async def _show_progress(self, order: MoveOrder) -> None:
        while True:
            await self._clock.sleep(_PROGRESS_INTERVAL)
            await self._report(order)

    async def _passes(self, order: MoveOrder) -> None:
        before = 0
        for _ in range(_MAX_PASSES):
            begun = self._clock.monotonic()
            await self._pass(order, last=False)
            took = self._clock.monotonic() - begun
            if took < _SHORT_PASS or 0 < before * 3 // 4 < took:
                return
            before = took

    async def _rest(self, order: MoveOrder) -> None:
        if not (complete := self._folder(order) / _COMPLETE).exists():  # else the managers may count on it
            await self._pass(order, last=True)
            await blocking(write_durably, complete, b"")

    async def _pass(self, order: MoveOrder, *, last: bool) -> None:
        """Bring the copies of all volumes up to date, and onto the disk."""
        (folder := self._folder(order)).mkdir(mode=0o700, exist_ok=True)
        for name in order.volumes:
            check_name(name)
            self._check_vacant(name)
            connection = self._managers.copy(name, order.source_id, address=self._address(order))
            async with connection as stream:
                if await anext(frames := aiter(stream), b"") != HELLO:
                    raise CopyFailed("the node that has the volume does not answer")
                async with linked(stream, frames) as link:
                    arrival = self._copies.setdefault(folder / name, Arrival(self._store, folder / name))
                    await arrival.receive(link, last=last)
        await blocking(sync_file_system, str(folder))

    async def _install(self, order: MoveOrder) -> None:
        if not ((folder := self._folder(order)) / _COMPLETE).exists():
            raise CopyFailed("its copy is gone")
        for name in (each for each in order.volumes if (folder / each).exists()):
            arrived = Place(name, folder / name / "_data", {})
            await blocking(marks.install, self._store, arrived, arrived.path, order.marks.get(name))
            self.set_aside(name, "before")
            self._store.adopt(folder / name)

    # --- both ---------------------------------------------------------------------------------------------

    def _check_vacant(self, name: str) -> None:
        """Raise CopyFailed unless this node's volume of that name, if it has one, can be set aside."""
        if self._local.driver(name) and (
            self._local.driver(name) != "local" or self._store.get(name).mount_options
        ):
            raise CopyFailed(f"this node has a volume {name} that is no plain local one")
        if running := self._local.running(name):
            raise CopyFailed(f"container {running[0][:12]} uses this node's volume {name}")

    def set_aside(self, name: str, why: str) -> None:
        """Rename a volume to NAME-WHY-TIME. Nothing is awaited, so no container starts meanwhile."""
        self._check_vacant(name)
        if self._local.driver(name):
            kept = set_aside_name(name, why, self._clock.now())
            self._store.rename(name, kept)
            log.info("a volume is set aside", extra={"volume": name, "as": kept})

    # --- the source ---------------------------------------------------------------------------------------

    async def _retire(self, order: MoveOrder) -> None:
        for name in order.volumes:
            self.set_aside(name, "moved")
