"""Sends orders to the nodes' CSI drivers over their sessions."""

import asyncio
from itertools import count

from cluster.protocol.csi import Order, Outcome
from cluster.protocol.messages import VolumeOrder, VolumeOutcome
from manager.dispatcher.session import Session

_LOST = Outcome(error="the node's session ended before its driver had answered")


class VolumeOrders:
    """This class tracks the orders that have no answer yet."""

    def __init__(self) -> None:
        self._numbers = count(1)
        self._waiting: dict[int, tuple[Session, asyncio.Future[Outcome]]] = {}

    async def give(self, session: Session, order: Order) -> Outcome:
        """Send an order and wait for its outcome; the node decides the timeout."""
        number = next(self._numbers)
        answer: asyncio.Future[Outcome] = asyncio.get_running_loop().create_future()
        self._waiting[number] = session, answer
        try:
            session.send(VolumeOrder(request=number, order=order))
            return await answer
        finally:
            del self._waiting[number]

    def answered(self, session: Session, message: VolumeOutcome) -> None:
        """Complete an order with a node's answer."""
        asked, answer = self._waiting.get(message.request, (None, None))
        if asked is session and answer is not None and not answer.done():
            answer.set_result(message.outcome)

    def closed(self, session: Session) -> None:
        """Fail the pending orders of a session that ended."""
        for asked, answer in self._waiting.values():
            if asked is session and not answer.done():
                answer.set_result(_LOST)
