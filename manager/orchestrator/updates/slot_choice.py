"""The second step of an update: choose the slots whose tasks are replaced now.

Three limits apply: the update's parallelism, the service's disruption budget, and the holds of single slots.
Of a primary and its standbys, a healthy task stops only while all others are healthy, and the primary last.
The members of a group take turns instead (`member_turns`).
"""

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, field

from msgspec.structs import replace

from cluster.extensions.min_running import min_running
from cluster.extensions.readiness import has_standbys
from cluster.spec import UpdateConfig
from cluster.states import TaskState
from manager.controller.plan import Change, Plan
from manager.data.members import BRIEF_WAIT, is_ready, member_name, wait_before_stop
from manager.data.writers import stops_first
from manager.orchestrator.snapshot import ServiceSnapshot, Slot
from manager.orchestrator.updates.attempts import is_outdated, under_way_until
from manager.orchestrator.updates.canary import Split
from manager.orchestrator.updates.disruption_budget import out_of_service, spare
from manager.orchestrator.updates.holds import awaited_data, awaited_image, awaited_set_up, awaited_space
from manager.orchestrator.updates.member_turns import TakeTurn, takes_turns


@dataclass
class Choice:
    """The slots that an update replaces in one decision, and those that it waits for."""

    config: UpdateConfig
    """The update's settings, with the order that the disruption budget allows."""
    under_way: set[str]
    """The names of the slots that were under way before this decision."""
    held: dict[str, str] = field(default_factory=dict)
    """Why slots that are due have to wait, by slot name."""
    replaced: list[tuple[Slot, ServiceSnapshot]] = field(default_factory=list)
    """The chosen slots, each with the snapshot of the version that it gets."""
    conditions: dict[str, Change] = field(default_factory=dict)
    """What must still hold when a slot's replacement is written, by slot name."""


def choose_slots(
    plan: Plan,
    split: Split,
    slots: Sequence[Slot],
    outdated: Sequence[Slot],
    busy: Collection[str],
    config: UpdateConfig,
) -> Choice:
    """Choose which of the `outdated` slots get a new task now.

    `slots` are all slots of the service, and `busy` names those that the restart supervisor changes in this
    same decision. The plan is told to wake when the delay after a replacement ends.
    """
    snapshot = split.trial
    config, can_stop = _within_budget(snapshot, slots, busy, config)
    begun = _begun(plan, split, slots, config) | set(busy)
    # A move, or an update that this one replaced, leaves slots with two outdated tasks. To replace the extra
    # task takes no more room, but to stop the running one does.
    double = {slot.name for slot in slots if len(slot.runnable) > 1}
    choice = Choice(config, under_way=begun | double)
    if outdated and takes_turns(snapshot, config):
        pausing = {slot.name for slot in slots if slot.name in begun and slot.running}.union(busy)
        candidates = (slot for slot in outdated if slot.name not in busy)
        _choose_members(plan, choice, split, _due(split, candidates, config), pausing, can_stop)
        return choice
    parallelism = config.parallelism or len(slots)
    room = parallelism - len(choice.under_way)

    candidates = (slot for slot in outdated if slot.name not in busy and (room > 0 or slot.name in double))
    due = _due(split, candidates, config)
    choice.held = _holds(plan, split, due, config)
    if has_standbys(snapshot.service.spec.labels) and not snapshot.service.updates_at_once:
        can_stop = min(can_stop, 1)
        due.sort(key=lambda slot: any(task.running and task.status.ready for task in slot.runnable))
        choice.held |= _held_for_standbys(snapshot, slots, due, busy)
    due = [slot for slot in due if slot.name not in choice.held]

    can_begin = len(slots) if config.order == "start-first" else parallelism - len(begun)
    for slot in (slot for slot in due if slot.name in double):
        begins = slot.name not in begun
        if can_stop > 0 and (not begins or can_begin > 0) and (version := _take_version(split, slot)):
            can_stop, can_begin = can_stop - 1, can_begin - begins
            choice.replaced.append((slot, version))

    # Slots that serve nobody come first, as they cost nothing. Then come those with an untried version.
    untouched = [slot for slot in due if slot.name not in choice.under_way]
    for slot in sorted(untouched, key=lambda slot: (slot.running, not split.is_untried(slot))):
        if room <= 0 or (slot.running and can_stop <= 0):
            break
        if (version := _take_version(split, slot)) is not None:
            room, can_stop = room - 1, can_stop - slot.running
            choice.replaced.append((slot, version))
    return choice


def _choose_members(
    plan: Plan, choice: Choice, split: Split, due: Sequence[Slot], pausing: set[str], can_stop: int
) -> None:
    """Choose all due members that are not ready; if there is none, one ready member whose turn it is.

    `pausing` names the slots that the update's own delay, or the restart supervisor, still occupies.
    """
    snapshot = split.trial
    view = snapshot.factory.view
    assert view is not None
    choice.held = _holds(plan, split, due, choice.config)
    due = [slot for slot in due if slot.name not in choice.held]
    ready = [slot for slot in due if any(is_ready(view, task) for task in slot.runnable)]
    for slot in due:
        if slot not in ready and (version := _take_version(split, slot)) is not None:
            choice.replaced.append((slot, version))
    if choice.replaced or can_stop <= 0:
        return
    for slot in sorted(ready, key=lambda slot: not split.is_untried(slot)):
        member = member_name(slot.newest)
        if (wait := wait_before_stop(view, snapshot.service, {member}, snapshot.now)) is not None:
            choice.held[slot.name] = f"it waits for {wait}"
            if wait.until:
                plan.wake(wait.until, BRIEF_WAIT)
        elif pausing <= {slot.name} and (version := _take_version(split, slot)) is not None:
            choice.replaced.append((slot, version))
            choice.conditions[slot.name] = TakeTurn(snapshot.service, member, snapshot.now)
            return


def _due(split: Split, outdated: Iterable[Slot], config: UpdateConfig) -> list[Slot]:
    """Return those outdated slots that have no task yet of the version that they should get next."""
    return [slot for slot in outdated if not _has_new_task(_coming(split, slot), slot, config)]


def _within_budget(
    snapshot: ServiceSnapshot, slots: Sequence[Slot], busy: Collection[str], config: UpdateConfig
) -> tuple[UpdateConfig, int]:
    """Return the settings that keep the disruption budget, and how many running tasks may be replaced."""
    service = snapshot.service
    left = spare(snapshot, [slot for slot in slots if slot.name not in busy], len(slots))
    if left is None or service.updates_at_once or config.order == "start-first":
        return config, len(slots)
    if left > 0:
        return config, left
    if not stops_first(service, snapshot.tasks):
        return replace(config, order="start-first"), len(slots)  # no task can stop before its successor runs
    can_never_be_kept = min_running(service.spec.labels, len(slots)) >= len(slots)
    return config, len(slots) if can_never_be_kept else left


def _begun(plan: Plan, split: Split, slots: Sequence[Slot], config: UpdateConfig) -> set[str]:
    """Return the names of the slots whose new task is still starting, or whose delay has not passed."""
    snapshot, begun = split.trial, set()
    status = snapshot.service.update_status
    assert status is not None
    for slot in slots:
        if (version := split.of(slot)) is not snapshot:
            if _is_returning(version, slot):
                begun.add(slot.name)
        elif (until := under_way_until(snapshot, slot, status.started_version, config)) is None:
            begun.add(slot.name)
        elif until > snapshot.now:
            begun.add(slot.name)
            plan.wake(until, config.delay)
    return begun


def _holds(plan: Plan, split: Split, due: Sequence[Slot], config: UpdateConfig) -> dict[str, str]:
    """Return why slots wait for an image, for their data, for a set-up or for disk space, by slot name."""
    held = {slot.name: why for slot in due if (why := awaited_image(_coming(split, slot), slot))}
    held |= {slot.name: why for slot in due if (why := awaited_data(split.trial, slot))}
    held |= {slot.name: why for slot in due if (why := awaited_set_up(plan, split.trial, slot))}
    if config.order != "start-first":
        held |= {slot.name: why for slot in due if (why := awaited_space(split.trial, slot))}
    return held


def _held_for_standbys(
    snapshot: ServiceSnapshot, slots: Sequence[Slot], due: Sequence[Slot], busy: Collection[str]
) -> dict[str, str]:
    """Hold every healthy slot while another slot has no healthy task."""
    missing = out_of_service(snapshot, slots).union(busy)
    if not missing:
        return {}
    why = f"it waits for a healthy task in {min(missing)}"
    return {slot.name: why for slot in due if slot.name not in missing}


def _coming(split: Split, slot: Slot) -> ServiceSnapshot:
    """Return the snapshot of the version that an outdated slot should get next."""
    version = split.of(slot)
    return version if is_outdated(version, slot) else split.trial


def _take_version(split: Split, slot: Slot) -> ServiceSnapshot | None:
    """Return the snapshot of the version that an outdated slot gets now, and count a new canary.

    Returns None if the slot waits for the canary's promotion.
    """
    version = split.of(slot)
    if is_outdated(version, slot):
        return version
    may = slot.name not in split.barred and not split.is_untried(slot)
    return split.trial if may and split.take() is split.trial else None


def _is_returning(good: ServiceSnapshot, slot: Slot) -> bool:
    """Return whether a task of the last good version is starting in place of another version's task."""
    coming = slot.newest in slot.runnable and slot.newest.status.state < TaskState.RUNNING
    return coming and not good.dirty(slot.newest) and any(map(good.dirty, slot.tasks[-2:-1]))


def _has_new_task(snapshot: ServiceSnapshot, slot: Slot, config: UpdateConfig) -> bool:
    """Return whether the slot has an up-to-date task. From then on the restart supervisor looks after it.

    Under stop-first, a task that an earlier start-first left without a node does not count: the old task
    has to stop to make room.
    """
    new = [task for task in slot.runnable if not snapshot.dirty(task)]
    homeless = all(task.status.state < TaskState.ASSIGNED and not task.relieves for task in new)
    return bool(new) and not (config.order != "start-first" and homeless and _keeps_old(snapshot, slot))


def _keeps_old(snapshot: ServiceSnapshot, slot: Slot) -> bool:
    return any(task.status.state == TaskState.RUNNING and snapshot.dirty(task) for task in slot.runnable)
