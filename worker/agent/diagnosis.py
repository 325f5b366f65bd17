"""The agent answers the managers' requests for this node's diagnosis and its reachable peers."""

import asyncio
import itertools
import logging
from contextlib import suppress
from typing import Protocol

from cluster.protocol.diagnosis import HUNG_SECONDS, Meet, NodeReport
from cluster.protocol.messages import Diagnosis, DiagnosisRequest, DiagnosisStep
from cluster.seams import Clock
from worker.agent.find_leader import Channel, SessionClosed

log = logging.getLogger("shoal.agent.diagnosis")


class Examiner(Protocol):
    """An examiner runs the diagnostic checks on this node."""

    async def __call__(self, request: DiagnosisRequest, meet: Meet | None = None) -> NodeReport:
        """Run the requested checks and return the report."""


class DiagnosisResponder:
    """This responder answers one diagnosis request at a time; a newer request cancels the older."""

    def __init__(self, examiner: Examiner | None, clock: Clock) -> None:
        self._examiner = examiner
        self._clock = clock
        self._task: asyncio.Task[None] | None = None
        self._request, self._met = 0, asyncio.Event()

    @property
    def possible(self) -> bool:
        """Return whether this node has an examiner."""
        return self._examiner is not None

    def close(self) -> None:
        """Cancel the diagnosis in progress."""
        if self._task is not None:
            self._task.cancel()

    def begin(self, request: DiagnosisRequest, channel: Channel) -> None:
        """Answer a diagnosis request in the background."""
        self.close()
        if self._examiner is not None:
            self._task = asyncio.create_task(self._answer(self._examiner, request, channel), name="diagnosis")
            self._task.add_done_callback(_report)

    def proceed(self, message: DiagnosisStep) -> None:
        """Let the diagnosis take its next step."""
        if message.request == self._request:
            self._met.set()

    async def _answer(self, examiner: Examiner, request: DiagnosisRequest, channel: Channel) -> None:
        self._request, steps = request.request, itertools.count()

        async def send(report: NodeReport | None = None) -> None:
            step, now = next(steps) if request.in_steps else None, self._clock.now()
            await channel.send(Diagnosis(request=request.request, clock=now, report=report, step=step))

        async def meet() -> None:
            self._met.clear()
            await send()
            with suppress(TimeoutError):  # the manager is gone
                await asyncio.wait_for(self._met.wait(), HUNG_SECONDS)

        with suppress(SessionClosed):  # the session's own loop reports it
            await send()
            await send(await (examiner(request, meet) if request.in_steps else examiner(request)))


def _report(task: "asyncio.Task[None]") -> None:
    if not task.cancelled() and (error := task.exception()) is not None:
        log.error("this node could not be examined", exc_info=error)
