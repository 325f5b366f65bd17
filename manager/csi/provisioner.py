"""The provisioner has CSI drivers create, publish and remove volumes, as the state asks. Leader only.

Drivers take a call as often as it comes, so whatever an earlier leader has begun is simply asked for again.
Of one volume only one call is under way at a time.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from functools import partial

from msgspec.structs import replace

from cluster.cancellation import race
from cluster.errors import ShoalError
from cluster.objects import Node, Volume
from cluster.protocol.csi import Order, Outcome, Verb
from cluster.seams import SECOND, Clock
from manager.controller.events import drivers_matter
from manager.controller.loop import ControlLoop
from manager.controller.retries import Retries
from manager.csi.decide import Todo, askable, done, secrets_of, todo
from manager.store import Event, Store, Transaction, View

log = logging.getLogger("shoal.volumes")

FIRST_PAUSE, MAX_PAUSE = SECOND // 2, 30 * SECOND
"""Before a driver is asked again that could not do it."""
Give = Callable[[str, Order], Awaitable[Outcome | None]]
"""Gives an order to a node. None: it is not connected."""


class Provisioner(ControlLoop):
    """The provisioner runs one worker for each volume that has calls to make."""

    name = "provisioner"
    watches = (Volume, Node)

    def __init__(self, store: Store, clock: Clock, give: Give) -> None:
        super().__init__(store, clock)
        self._give = give
        self._workers: dict[str, asyncio.Task[None]] = {}
        self._news: dict[str, asyncio.Event] = {}

    async def session(self) -> None:
        """Run the loop, and own the workers beside it."""
        try:
            async with asyncio.TaskGroup() as self._group:
                await super().session()
        except BaseExceptionGroup as failures:
            raise failures.exceptions[0] from failures.exceptions[0].__cause__
        finally:
            self._workers.clear()
            self._news.clear()

    def wanted(self, event: Event) -> bool:
        """Return whether a volume's work, or the nodes that can do it, may have changed."""
        old, new = event.old, event.new
        if isinstance(old, Volume) and isinstance(new, Volume):
            return list(todo(old)) != list(todo(new))
        return drivers_matter(event)

    async def start(self, view: View) -> None:
        """Look at all volumes."""
        self.each(view.all(Volume), lambda volume: self._look(volume.id))

    def note(self, event: Event) -> None:
        """Look at the changed volume; after a node's change, at all."""
        if isinstance(event.object, Volume):
            self._look(event.object.id)
        else:
            self.each(self.store.view().all(Volume), lambda volume: self._look(volume.id))

    def _look(self, id: str) -> None:
        """Something has changed for a volume."""
        volume = self.store.view().get(Volume, id)
        if id in self._workers:
            self._news[id].set()
        elif volume is not None and any(todo(volume)):
            self._news[id] = asyncio.Event()
            self._workers[id] = self._group.create_task(self._work(id), name=f"volume {id}")

    async def _work(self, id: str) -> None:
        """Go on until nothing is to be done with the volume."""
        pause = FIRST_PAUSE
        retries = Retries(self.name, self.clock, self.board)  # its own, as the worker has its own pauses
        try:
            while (volume := self.store.view().get(Volume, id)) is not None and (what := list(todo(volume))):
                self._news[id].clear()
                went_well = []
                retries.begin(id)
                for each in what:
                    with retries.isolated(id):
                        went_well.append(await self._do(id, each))
                retries.settle()
                if any(went_well):
                    pause = FIRST_PAUSE
                else:
                    await race(self._news[id].wait(), self.clock.sleep(pause))
                    pause = min(2 * pause, MAX_PAUSE)
        finally:
            retries.begin(id)
            retries.settle()
            self._workers.pop(id, None)
            self._news.pop(id, None)

    async def _do(self, id: str, what: Todo) -> bool:
        """Have it done, and write what came of it. False: it is to be tried again."""
        view = self.store.view()
        volume = view.get(Volume, id)
        if volume is None or what not in todo(volume):
            return True  # decided otherwise meanwhile
        try:
            outcome = await self._ask(view, volume, what)
            await self.store.update_retrying(lambda tx: _write(tx, id, what, outcome))
        except ShoalError as error:
            log.warning("a volume's state is written later", extra={"volume": id, "reason": str(error)})
            return False
        place = volume.on(what.node_id)
        if outcome.error and outcome.error != (place.error if place is not None else volume.error):
            log.warning(
                "a volume's driver could not do it",
                extra={"volume": volume.spec.name, "call": what.verb.value, "reason": outcome.error},
            )
        return not outcome.error

    async def _ask(self, view: View, volume: Volume, what: Todo) -> Outcome:
        try:
            secrets = secrets_of(view, volume) if what.verb is not Verb.RELEASE else {}
        except ShoalError as error:
            return Outcome(error=str(error))
        place = volume.on(what.node_id)
        order = Order(
            verb=what.verb,
            id=volume.id,
            spec=volume.spec,
            volume_id=volume.info.volume_id if volume.info is not None else "",
            context=volume.info.context if volume.info is not None else {},
            node=place.driver_node if place is not None else "",
            secrets=secrets,
        )
        for node_id in askable(view, volume, what):
            if what.verb is Verb.CREATE and (not volume.asked or volume.made_by != node_id):
                await self.store.update_retrying(partial(_note, id=volume.id, node_id=node_id))
            if (outcome := await self._give(node_id, order)) is not None:
                return outcome
        if what.verb is Verb.RELEASE:
            return Outcome(error=f"node {what.node_id} is not connected")
        return Outcome(error=f"no node that is connected has the driver {volume.spec.driver}")


def _note(tx: Transaction, id: str, node_id: str) -> None:
    """The driver of that node is about to be asked for the volume."""
    volume = tx.get(Volume, id)
    if volume is not None and volume.info is None:
        tx.update(replace(volume, asked=True, made_by=node_id))


def _write(tx: Transaction, id: str, what: Todo, outcome: Outcome) -> None:
    volume = tx.get(Volume, id)
    if volume is None:
        return
    new = done(volume, what, outcome)
    if new is None:
        tx.delete(Volume, id)
    elif new != volume:
        tx.update(new)
