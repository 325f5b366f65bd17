"""In a canary deployment a few slots get the new version first, and the others keep the last good one.

Which slots are the canaries is read from their tasks, so that a new leader finds the same ones.
"""

from collections.abc import Collection, Iterable, Sequence
from dataclasses import replace

from cluster.extensions.canary import ALL, release
from cluster.extensions.parsers import share
from cluster.objects import Task
from cluster.seams import SECOND
from cluster.states import NodeState, TaskState
from manager.controller.plan import Plan
from manager.orchestrator.plan import Promote
from manager.orchestrator.rollout import as_good
from manager.orchestrator.snapshot import ServiceSnapshot, Slot, update_paused
from manager.orchestrator.updates.request_errors import awaits_requests

CONFIRMED_WITHIN = 30 * SECOND
"""By then a new leader knows whether the tasks that ran before its election still do."""


class Split:
    """A split says for one decision which version each slot of a service gets.

    `good` is the snapshot of the last good version; None if all slots get the present spec. `limit` slots may
    become canaries, and `room` more than are.
    """

    def __init__(
        self, snapshot: ServiceSnapshot, slots: Iterable[Slot], size: int, barred: Collection[str] = ()
    ) -> None:
        """Args: size: how many slots the service should have. barred: slots that the new version can't
        have."""
        self.trial = snapshot
        self.good: ServiceSnapshot | None = None
        self.limit = self.room = size
        self.barred = barred
        self.canaries: dict[str, Slot] = {}
        service = snapshot.service
        if service.rollout is None or service.rollout.good is None:
            return
        allowed, largest = share(service.rollout.share).of, max(size, service.rollout.slots)
        # A service that has shrunk to its canaries has not been promoted.
        whole = 0 < largest <= allowed(largest)
        if whole and not update_paused(service):
            return
        self.good = replace(snapshot, service=as_good(service, service.rollout.good), present=service.spec)
        self.limit = size if whole else min(allowed(size), max(0, size - 1))
        marked = [slot for slot in slots if self.is_untried(slot)]
        live = {slot.name for slot in marked if any(map(self._untried, slot.runnable))}
        fitting = [slot for slot in marked if self._untried(slot.newest) and slot.name not in barred]
        running = sorted((slot for slot in fitting if slot.name in live), key=self._rank)[: allowed(size)]
        # Those whose task has stopped come back only into places that no other has taken meanwhile.
        back = [slot for slot in fitting if slot.name not in live][: max(0, allowed(size) - len(live))]
        self.canaries = {slot.name: slot for slot in (*running, *back)}
        self.room = 0 if update_paused(service) else max(0, self.limit - len(marked))

    def is_untried(self, slot: Slot) -> bool:
        """Return whether the slot has, or last had, a task of another version than the good one."""
        return any(map(self._untried, (slot.newest, *slot.runnable)))

    def _untried(self, task: Task) -> bool:
        if self.good is None:
            return False
        good = self.good.service
        placed_anew = task.spec.placement != good.spec.task_template.placement
        return self.good.dirty(task) or (placed_anew and task.spec_version > good.spec_version)

    def _rank(self, slot: Slot) -> tuple[bool, bool, int]:
        """Return the key that sorts first the canaries that have run the present version longest."""
        since = [task.running_at for task in slot.runnable if task.running_at and self._untried(task)]
        return self.trial.dirty(slot.newest), not since, min(since, default=0)

    def of(self, slot: Slot) -> ServiceSnapshot:
        """Return the snapshot of the version that the slot's next task gets."""
        return self.trial if self.good is None or slot.name in self.canaries else self.good

    def take(self) -> ServiceSnapshot:
        """Return the snapshot of the version for a further slot: the new one while its share has room."""
        if self.good is None:
            return self.trial
        if self.room <= 0:
            return self.good
        self.room -= 1
        return self.trial

    def kept_first(self, slots: Sequence[Slot]) -> list[Slot]:
        """Sort slots for scaling down: the canaries within their share first, those beyond it last."""
        within = set(list(self.canaries)[: self.limit])
        if self.limit >= len(slots) or self.good is None:
            return list(slots)
        return sorted(slots, key=lambda slot: (slot.name not in within, self.is_untried(slot)))


def await_promotion(plan: Plan, split: Split, slots: Sequence[Slot]) -> None:
    """Promote canaries that have run long enough, or note what the other slots wait for.

    If a canary ends, the others wait until its successor has run as long.
    """
    snapshot = split.trial
    service, after = snapshot.service, release(snapshot.service.spec.labels).after
    tried = [new for slot in split.canaries.values() if (new := _up_to_date(snapshot, slot)) is not None]
    since = sorted(task.running_at for task in tried if _runs_well(snapshot, task))
    progress = f"{len(tried)} of {len(slots)} tasks have the new revision"
    running = [task for slot in slots for task in slot.runnable if _runs_well(snapshot, task)]
    name, alone = service.spec.name, bool(running) and not any(map(snapshot.dirty, running))
    if alone:
        progress += ", which gets all traffic, as no task of the last good revision runs"
    sooner = f"; `shoal canary promote {name}` updates them now" if alone else ""
    if after and len(since) >= max(1, split.limit):
        began = since[max(1, split.limit) - 1]
        until = began + after
        if began < snapshot.leads_since:  # all machines may have been off meanwhile
            until = max(until, snapshot.leads_since + min(after, CONFIRMED_WITHIN))
        if until > snapshot.now:
            plan.wake(until, after)
            plan.notes["release"] = (
                f"{progress}: the rest are updated once the canary has run long enough{sooner}"
            )
        elif awaits_requests(service):
            plan.notes["release"] = (
                f"{progress}: the rest are updated once the canary has received enough HTTP requests{sooner}"
            )
        else:
            plan.do(Promote(service, ALL))
    elif len(tried) >= split.limit:
        plan.notes["release"] = (
            f"{progress}: run `shoal canary promote {name}` to update the rest, "
            f"or `shoal canary abort {name}` to roll back"
        )
    elif any(map(snapshot.dirty, running)):
        plan.notes["release"] = f"{progress}: the canary's size is {split.limit}"
    else:
        plan.notes["release"] = (
            f"{progress}: the canary's size is {split.limit}. If the last good revision can't run, "
            f"`shoal canary promote {name}` gives all tasks the new one"
        )


def _up_to_date(snapshot: ServiceSnapshot, slot: Slot) -> Task | None:
    return next((task for task in slot.runnable if not snapshot.dirty(task)), None)


def _runs_well(snapshot: ServiceSnapshot, task: Task) -> bool:
    node = snapshot.nodes.get(task.node_id)
    ready = node is not None and node.status.state == NodeState.READY
    return ready and task.status.state == TaskState.RUNNING and task.status.healthy


def overdue(plan: Plan, snapshot: ServiceSnapshot, started_at: int) -> bool:
    """Return whether an update that is not done by now takes too long. A promotion begins the time anew,
    and so does a jump of the clock."""
    started_at = max(started_at, snapshot.clock_set_at)
    if (rollout := snapshot.service.rollout) is not None:
        started_at = max(started_at, rollout.promoted_at)
    deadline = release(snapshot.service.spec.labels).deadline
    if deadline and started_at + deadline > snapshot.now:
        plan.wake(started_at + deadline, deadline)
    return 0 < deadline <= snapshot.now - started_at
