"""Most controllers have this shape: events name subjects, a pure function decides, and its plan is written.

A subject is what one decision is about, such as a service.
"""

import logging
from collections.abc import Iterable, Sequence
from functools import partial

from cluster.seams import MILLISECOND, Clock
from cluster.system.turns import AT_ONCE
from cluster.system.wall_clock import StepDetector
from manager.controller.loop import AGAIN, Commits, ControlLoop
from manager.controller.plan import Plan
from manager.controller.retries import Write
from manager.store import Event, Store, View

MAX_PAUSE = 250 * MILLISECOND


class Controller(ControlLoop):
    """A controller decides about one subject at a time, writes the plan, and wakes at the times it names.

    The plan's note for the subject goes on the board.
    """

    def __init__(self, store: Store, clock: Clock) -> None:
        super().__init__(store, clock)
        self.log = logging.getLogger(f"shoal.orchestrator.{self.name}")
        self._pending: dict[str, None] = {}
        self._effort = 0  # ns that the last decisions took
        self._wakes: dict[str, int] = {}  # on the monotonic clock
        self._behind: dict[str, int] = {}
        self._step_detector = StepDetector(clock)

    def subjects(self, view: View) -> set[str]:
        """Return all subjects, for a fresh start."""
        raise NotImplementedError

    def touched(self, view: View, event: Event) -> set[str]:
        """Return the subjects that an event may concern. Also asked when it is committed: events that concern
        none wake nobody."""
        raise NotImplementedError

    def decide(self, view: View, subject: str) -> Plan:
        """Decide about one subject, as a pure function of the view and the time."""
        raise NotImplementedError

    def size(self, view: View, subject: str) -> int:
        """Return how many objects a decision looks at, where these may be many."""
        return 0

    def now(self, subject: str) -> int:
        """Return the wall clock, put forward as far as the subject's own times prove it to be behind.

        Clocks are set back, and a new leader's clock may be behind that of the one before. What is to be
        done 5 s after something that has happened is then not done an hour later.
        """
        return self.clock.now() + self._behind.get(subject, 0)

    def clock_was_set(self) -> None:
        """Drop what was derived from the wall clock. This is called before the next decision."""
        self._behind.clear()

    def wanted(self, event: Event) -> set[str]:
        """Return the subjects that the event concerns."""
        return self.touched(self.store.view(), event)

    async def start(self, view: View) -> None:
        """Queue all subjects."""
        self._pending = dict.fromkeys(sorted(self.subjects(view)))
        self._wakes.clear()
        self._behind.clear()

    def note(self, event: Event) -> None:
        """Queue the subjects that the event concerns."""
        self.queue(self.wanted(event))

    def retry(self, subject: str) -> None:
        """Queue the subject."""
        self.queue((subject,))

    def queue(self, subjects: Iterable[str]) -> None:
        """Ask for a decision about each of these subjects."""
        self._pending.update(dict.fromkeys(sorted(subjects)))

    async def reconcile(self) -> int | None:
        """Decide about the subjects that have waited longest, and write the outcome."""
        if self._step_detector.step():
            self.clock_was_set()
        now = self.clock.monotonic()
        self._pending.update((subject, None) for subject, at in self._wakes.items() if at <= now)
        if self._pending:
            await self.store.turns.take()
            began = self.clock.monotonic()
            writes = await self._decide_some(began + AT_ONCE)
            self._effort += self.clock.monotonic() - began
            await self.write(writes)
        return AGAIN if self._pending else min(self._wakes.values(), default=None)

    async def write(self, writes: Sequence[Write]) -> None:
        """Commit what was decided."""
        await self.store.batch(writes)

    async def wait(self, until: int | None) -> Commits:
        """Let events gather for as long as the last decisions took, then wait as any controller does."""
        await self.clock.sleep(min(self._effort, MAX_PAUSE))
        self._effort = 0
        return await super().wait(until)

    async def _decide_some(self, until: int) -> list[Write]:
        """Decide about the first subjects, at least one of them, and return the writes.

        What took long together is written before the next decisions are made: a new leader decides about
        everything.
        """
        view = self.store.view()
        writes: list[Write] = []
        while self._pending:
            del self._pending[subject := next(iter(self._pending))]
            self.retries.begin(subject)
            plan = Plan()
            with self.retries.isolated(subject):
                decide = partial(self.decide, view, subject)
                plan = await self.store.turns.compute(decide, self.size(view, subject))
            self._wait(subject, plan.waits)
            if subject in plan.notes:
                self.reasons[subject] = plan.notes[subject]
            else:
                self.reasons.pop(subject, None)
            for step in plan.steps if self.log.isEnabledFor(logging.DEBUG) else ():
                self.log.debug(
                    "decided", extra={"subject": subject, "step": [str(change) for change in step]}
                )
            if plan.steps:
                writes += self.retries.guarded((subject, write) for write in plan.writes())
            if self.clock.monotonic() >= until:
                break
        return writes

    def _wait(self, subject: str, waits: Sequence[tuple[int, int]]) -> None:
        if not waits:
            self._wakes.pop(subject, None)
            self._behind.pop(subject, None)
            return
        now = self.now(subject)
        behind = max(0, *(at - now - longest for at, longest in waits))
        if behind:
            self._behind[subject] = self._behind.get(subject, 0) + behind
        soonest = min(at for at, _ in waits) - now - behind
        self._wakes[subject] = self.clock.monotonic() + max(0, soonest)
