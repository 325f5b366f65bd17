"""The controllers run only on the leader: they start and stop with its leadership."""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Sequence
from typing import Protocol

from cluster.seams import SECOND
from manager.controller.board import Board

log = logging.getLogger("shoal.leader")

CARRIED_FOR = 120 * SECOND
"""A manager that leads again within this time goes on with the waits of its last term."""


class Runnable(Protocol):
    """A controller runs until it is cancelled."""

    async def run(self, board: Board) -> None:
        """Work until cancelled, and post reasons and failures on the board."""


class Leadership:
    """Leadership runs the controllers while this manager leads, term by term.

    `controllers` makes them anew for each term, so that none carries over what it believed in an earlier
    one, except for `Board.carried`. `watch` calls back with (leads, term), now and at every change, and
    returns what ends that. `now` is the monotonic clock. In each term, `prepare` ends before the
    controllers start.
    """

    def __init__(
        self,
        watch: Callable[[Callable[[bool, int], None]], Callable[[], None]],
        controllers: Callable[[], Sequence[Runnable]],
        new_board: Callable[[], Board] = Board,
        now: Callable[[], int] = lambda: 0,
        prepare: Callable[[], Awaitable[None]] = lambda: asyncio.sleep(0),
    ) -> None:
        self._watch = watch
        self._controllers = controllers
        self._new_board = new_board
        self._now = now
        self._prepare = prepare
        self.board = new_board()
        """The present term's board; it is empty while this manager does not lead."""
        self._led_until = 0
        self._term: int | None = None  # the term that this manager leads in
        self._changed = asyncio.Event()

    @property
    def leading(self) -> bool:
        """Return whether this manager leads."""
        return self._term is not None

    async def run(self) -> None:
        """Run until cancelled. An error that a controller lets pass ends it."""
        unwatch = self._watch(self._leadership_changed)
        try:
            while True:
                term = self._term
                if term is not None:
                    await self.run_while_leading(term)
                    carried, self.board = self.board.carried, self._new_board()
                    self.board.carried, self._led_until = carried, self._now()
                elif not self._changed.is_set():
                    await self._changed.wait()
                self._changed.clear()
        finally:
            unwatch()

    async def run_while_leading(self, term: int) -> None:
        """Run the controllers until this term of leadership ends. Raises what one of them raises."""
        log.info("leading: starting the controllers", extra={"term": term})
        self.board.leases.since = self._now()
        if self._now() - self._led_until > CARRIED_FOR:
            self.board.carried.clear()
        async with asyncio.TaskGroup() as group:
            running: list[asyncio.Task[None]] = []

            async def start() -> None:
                await self._prepare()
                running.extend(
                    group.create_task(controller.run(self.board), name=type(controller).__name__)
                    for controller in self._controllers()
                )

            running.append(group.create_task(start()))
            while self._term == term:
                self._changed.clear()
                await self._changed.wait()
            log.info("no longer leading: stopping the controllers", extra={"term": term})
            for task in running:
                task.cancel()

    def _leadership_changed(self, leads: bool, term: int) -> None:
        self._term = term if leads else None
        self._changed.set()
