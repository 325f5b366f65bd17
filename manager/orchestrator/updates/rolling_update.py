"""A rolling update brings a service's dirty slots to its present spec, a few at a time.

Stateless: what is under way is read from the tasks. A slot is under way from its replacement until the new
task runs (or has failed) and the delay after it is over; at most `parallelism` slots are. So with
stop-first at most that many slots are without a running task because of the update, and with start-first at
most that many have two.

Of a primary and its standbys, a healthy one stops only while all others are healthy, and the primary last.
"""

from collections.abc import Collection, Sequence

from msgspec.structs import replace

from cluster import earlier_messages
from cluster.extensions.min_running import min_running
from cluster.extensions.readiness import has_standbys
from cluster.extensions.task_ends import RESTARTS_LOST, STAYS_UNREADY
from cluster.objects import Task, UpdateStatus
from cluster.objects.cluster_image import images_of
from cluster.spec import UpdateConfig
from cluster.spec.effective import update_config, update_monitor
from cluster.states import UNDER_WAY, TaskReason, TaskState, UpdateState
from cluster.values.cluster_images import short
from manager.constraint.enforcer import unfit
from manager.controller.plan import Change, Plan
from manager.data.shared_upgrades import release_decides_rollback
from manager.data.writers import stops_first
from manager.images.holders import is_up, takes_images, up
from manager.orchestrator.missing_paths import error_of, tries_elsewhere
from manager.orchestrator.plan import Create, Desire, SetUpdateStatus
from manager.orchestrator.restart import ENDED_BY_ITSELF, image_node
from manager.orchestrator.snapshot import ServiceSnapshot, Slot, stopped, update_paused
from manager.orchestrator.successors.relief import can_be_relieved
from manager.orchestrator.updates.canary import Split, await_promotion, overdue
from manager.orchestrator.updates.disruption_budget import out_of_service, spare

_ROUNDING = 1e-6  # 29 of 100 are no more than 0.29


def config_of(snapshot: ServiceSnapshot) -> UpdateConfig:
    """Return the settings in force: the rollback's during one; SwarmKit's defaults when none are given."""
    spec = snapshot.service.spec
    if snapshot.service.updates_at_once:  # a task may fail only because its peers are not back yet
        return update_config(UpdateConfig(parallelism=0, order="stop-first", failure_action="continue"))
    config = spec.rollback_config if snapshot.rolls_back else spec.update_config
    config = update_config(config)
    return replace(config, order="stop-first") if stops_first(snapshot.service, snapshot.tasks) else config


def progress(
    snapshot: ServiceSnapshot, slots: Sequence[Slot], busy: Collection[str], split: Split | None = None
) -> Plan:
    """Plan the next step of the service's update.

    `slots` are those that the service should have; `busy` names those where a task is being replaced in
    this same decision: they count as under way. `split` says which slots keep the last good version.
    """
    plan = Plan()
    service, now = snapshot.service, snapshot.now
    status = service.update_status
    split = split or Split(snapshot, slots, len(slots))
    todo = [slot for slot in slots if _outdated(snapshot, slot) or _outdated(split.of(slot), slot)]
    if status is not None and update_paused(service):
        if todo:
            plan.notes["update"] = status.message or "the update is paused"
        return plan
    if status is None or status.state not in UNDER_WAY:
        if todo or (slots and service.last_good is not None):
            started = UpdateStatus(
                state=UpdateState.UPDATING,
                started_version=snapshot.version,
                started_at=now,
                message="update in progress",
            )
            plan.do(SetUpdateStatus(service, started))
            plan.notes["update"] = f"update of {len(todo)} of {len(slots)} slots begins"
        return plan

    config = config_of(snapshot)
    left = spare(snapshot, [slot for slot in slots if slot.name not in busy], len(slots))
    left = None if service.updates_at_once else left
    if left is not None and left <= 0 and stops_first(service, snapshot.tasks):
        left = None if min_running(service.spec.labels, len(slots)) >= len(slots) else left
    elif left is not None and left <= 0:
        config = replace(config, order="start-first")  # no task can stop before its successor runs
    since = status.started_version
    failed = [task for slot in slots if (task := _failure(snapshot, slot, since, config)) is not None]
    updated = (1 for slot in slots if _attempts(snapshot, slot, since) or _outdated(snapshot, slot))
    too_many = bool(failed) and len(failed) / sum(updated) > config.max_failure_ratio + _ROUNDING
    if too_many:
        cause = f"due to failure or early termination of task {failed[0].id}"
        cause += f": {error_of(snapshot.nodes, failed[0])}" if failed[0].restarts.lacking else ""
    elif status.failing and not snapshot.rolls_back:
        cause = f"as {status.failing}"
    elif (todo or split.good) and not snapshot.rolls_back and overdue(plan, snapshot, status.started_at):
        cause = "as it was not done by its deadline"
    else:
        cause = ""
    if cause and _give_up(plan, snapshot, cause):
        return plan

    waits = {
        slot.name: _under_way(snapshot, slot, since, config)
        if split.of(slot) is snapshot
        else _returning(split.of(slot), slot)
        for slot in slots
    }
    begun = {name for name, until in waits.items() if until is None or until > now} | set(busy)
    # A move, or an update that this one replaced, leaves slots with two tasks, both outdated: they have their
    # extra task already, so to replace it takes no more room. To stop their running one does.
    double = {slot.name for slot in slots if len(slot.runnable) > 1}
    under_way = begun | double
    for until in waits.values():
        if until is not None and until > now:
            plan.wake(until, config.delay)
    room = (config.parallelism or len(slots)) - len(under_way)
    open_to_it = (slot for slot in todo if slot.name not in busy and (room > 0 or slot.name in double))
    due = [slot for slot in open_to_it if _is_due(split, slot, config)]
    awaited = {slot.name: why for slot in due if (why := awaited_image(_coming(split, slot), slot))}
    awaited |= {slot.name: why for slot in due if (why := _awaited_data(snapshot, slot))}
    old_first = config.order != "start-first"
    awaited |= {slot.name: why for slot in due if old_first and (why := awaited_space(snapshot, slot))}
    can_stop = left if left is not None and old_first else len(slots)
    if has_standbys(service.spec.labels) and not service.updates_at_once:
        can_stop = min(can_stop, 1)
        due.sort(key=lambda slot: any(task.running and task.status.ready for task in slot.runnable))
        if missing := out_of_service(snapshot, slots).union(busy):
            why = f"it waits for a healthy task in {min(missing)}"
            awaited |= {slot.name: why for slot in due if slot.name not in missing}
    due = [slot for slot in due if slot.name not in awaited]
    out = (config.parallelism or len(slots)) - len(begun) if old_first else len(slots)
    for slot in due:
        one_more = slot.name not in begun
        if slot.name in double and can_stop > 0 and (not one_more or out > 0) and (to := _next(split, slot)):
            can_stop, out = can_stop - 1, out - one_more
            _replace(plan, to, slot, config)
    # Slots that serve nobody first: replacing them costs nothing. Then those with an untried version.
    ready = [slot for slot in due if slot.name not in under_way]
    for slot in sorted(ready, key=lambda slot: (slot.running, not split.is_untried(slot))):
        if room <= 0 or (slot.running and can_stop <= 0):
            break
        if (to := _next(split, slot)) is not None:
            room, can_stop = room - 1, can_stop - slot.running
            _replace(plan, to, slot, config)
    if split.good is not None:
        await_promotion(plan, split, slots)
    if todo or under_way or split.good is not None:
        plan.notes["update"] = f"{len(slots) - len(todo)} of {len(slots)} slots are up to date"
        if awaited:
            plan.notes["update"] += f"; {next(iter(awaited.values()))}"
        return plan
    _complete(plan, snapshot, slots, config)
    return plan


def _is_due(split: Split, slot: Slot, config: UpdateConfig) -> bool:
    """Return whether an outdated slot has no task yet of the version that it should get next."""
    return not _tried(_coming(split, slot), slot, config)


def _coming(split: Split, slot: Slot) -> ServiceSnapshot:
    """Return the snapshot of the version that an outdated slot should get next."""
    version = split.of(slot)
    return version if _outdated(version, slot) else split.trial


def _next(split: Split, slot: Slot) -> ServiceSnapshot | None:
    """Return the snapshot of the version that an outdated slot gets now; None if it waits for a promotion."""
    version = split.of(slot)
    if _outdated(version, slot):
        return version
    may = slot.name not in split.barred and not split.is_untried(slot)
    return split.trial if may and split.take() is split.trial else None


def _returning(good: ServiceSnapshot, slot: Slot) -> int | None:
    """Return None while a task of the good version is on its way to replace another version's, or else 0."""
    coming = slot.newest in slot.runnable and slot.newest.status.state < TaskState.RUNNING
    return None if coming and not good.dirty(slot.newest) and any(map(good.dirty, slot.tasks[-2:-1])) else 0


def _outdated(snapshot: ServiceSnapshot, slot: Slot) -> bool:
    """True when the slot's tasks (or, if it ended, its last) are not what the spec asks for."""
    tasks = slot.runnable or (slot.newest,)
    return any(snapshot.dirty(task) for task in tasks)


def _attempts(snapshot: ServiceSnapshot, slot: Slot, since: int) -> list[Task]:
    """The up-to-date tasks that this update has put into the slot, oldest first."""
    if snapshot.service.last_good is not None:  # a slot that returned to the good version begins anew
        since = max([since, *(task.created_version for task in slot.tasks if snapshot.dirty(task))])
    made = [task for task in slot.tasks if task.created_version > since and not snapshot.dirty(task)]
    made = [task for task in made if not tries_elsewhere(snapshot, task)]
    if RESTARTS_LOST.get(snapshot.service.spec.labels):  # a reboot says nothing about the new version
        return [task for task in made if task.status.reason != TaskReason.LOST]
    return made


def _clean(snapshot: ServiceSnapshot, slot: Slot) -> list[Task]:
    return [task for task in slot.tasks if not snapshot.dirty(task)]


def _tried(snapshot: ServiceSnapshot, slot: Slot, config: UpdateConfig) -> bool:
    """True when a new task is in the slot: from there on the restart supervisor looks after it.

    One that start-first left without a place is none for stop-first: the old task stops to make room.
    """
    new = [task for task in _clean(snapshot, slot) if not task.desired_state.stops]
    homeless = all(task.status.state < TaskState.ASSIGNED and not task.relieves for task in new)
    return bool(new) and not (config.order != "start-first" and homeless and _keeps_old(snapshot, slot))


def _keeps_old(snapshot: ServiceSnapshot, slot: Slot) -> bool:
    return any(task.status.state == TaskState.RUNNING and snapshot.dirty(task) for task in slot.runnable)


def _under_way(snapshot: ServiceSnapshot, slot: Slot, since: int, config: UpdateConfig) -> int | None:
    """Until when the slot counts as under way (ns; 0: it does not); None: until something happens."""
    attempts = _attempts(snapshot, slot, since)
    if not attempts:
        # An earlier update to the same spec, overtaken by others, may have left its task on the way. (The
        # restart supervisor's tasks count restarts; they hold no update up.)
        newest = slot.newest
        left = len(slot.tasks) > 1 and newest in slot.runnable and not newest.restarts.count
        coming = newest.status.state < TaskState.RUNNING and not snapshot.dirty(newest)
        return None if left and coming else 0
    first = attempts[0]
    if first.status.state < TaskState.RUNNING and not first.desired_state.stops:
        return None
    began = first.running_at or first.updated_at
    return began + config.delay if config.delay else 0


def _failure(snapshot: ServiceSnapshot, slot: Slot, since: int, config: UpdateConfig) -> Task | None:
    """A new task of the slot that ended by itself, or turned unhealthy, within the monitoring period."""
    monitor = update_monitor(config)
    for task in _attempts(snapshot, slot, since):
        ended = task.status.state in ENDED_BY_ITSELF and not _meant_to_end(snapshot, slot, task)
        unhealthy = task.running and not task.status.healthy and STAYS_UNREADY.get(task.service_labels)
        if (ended or unhealthy) and (not task.running_at or task.updated_at - task.running_at <= monitor):
            return task
    return None


def _meant_to_end(snapshot: ServiceSnapshot, slot: Slot, task: Task) -> bool:
    """Return whether a task has completed for good, in a slot whose old version ended by itself, too."""
    policy = task.spec.restart_policy
    if task.status.state is not TaskState.COMPLETE or policy is None or policy.condition in ("", "any"):
        return False
    ran = [
        old
        for old in slot.tasks
        if snapshot.dirty(old) and (old.running_at or old.status.state in ENDED_BY_ITSELF)
    ]
    return bool(ran) and ran[-1].status.state in ENDED_BY_ITSELF


def _give_up(plan: Plan, snapshot: ServiceSnapshot, cause: str) -> bool:
    """Act on too many failures, or too long an update; False when the policy is to go on."""
    service = snapshot.service
    status = service.update_status
    assert status is not None
    rolling_back = status.state == UpdateState.ROLLBACK_STARTED
    action = config_of(snapshot).failure_action
    if action == "continue" or status.aborts:
        return False
    if (view := snapshot.factory.view) is not None and release_decides_rollback(view, service):
        action = "pause"
    if action == "rollback" and not rolling_back and service.previous_spec is not None:
        message = f"update rolled back {cause}"
        back = UpdateStatus(
            state=UpdateState.ROLLBACK_STARTED,
            started_version=snapshot.version,
            started_at=status.started_at,
            message=message,
            automatic=True,
        )
        plan.do(SetUpdateStatus(service, back, rollback_to=service.previous_spec))
    else:
        state = UpdateState.ROLLBACK_PAUSED if rolling_back else UpdateState.PAUSED
        message = f"{'rollback' if rolling_back else 'update'} paused {cause}"
        paused = replace(status, state=state, message=message)
        plan.do(SetUpdateStatus(service, paused))
    plan.notes["update"] = message
    return True


def _replace(plan: Plan, snapshot: ServiceSnapshot, slot: Slot, config: UpdateConfig) -> None:
    """Put an up-to-date task into a slot."""
    start_first = config.order == "start-first" and not any(map(snapshot.waiting.awaited, slot.tasks))
    runnable = slot.runnable
    running = [task for task in runnable if task.status.state == TaskState.RUNNING]
    kept = sorted(running, key=lambda task: task.status.healthy)[-1:] if start_first else []
    prepares_first = not start_first and len(running) == 1 and can_be_relieved(snapshot, running[0])
    staying = running if prepares_first else kept
    idle = not running
    what = "the service was rolled back" if snapshot.rolls_back else "the service was updated"
    if snapshot.present is not None:
        what = "slots beyond the canary's share have the last good revision"
    stops: list[Change] = [
        Desire(task, TaskState.SHUTDOWN, what, while_idle=idle) for task in runnable if task not in staying
    ]
    held = snapshot.holder(slot.number, slot.node_id) is not None
    wait = held or (not start_first and not all(stopped(snapshot, task) for task in slot.tasks))
    new = snapshot.factory.new_task(
        snapshot.service,
        snapshot.now,
        slot=slot.number,
        node_id=slot.node_id,
        wait=wait,
        because=f"it replaces task {slot.newest.id}: {what}",
        ran_on="" if kept else slot.ran_on,
        relieves=running[0].id if prepares_first else "",
        image_node=image_node(snapshot, slot),
    )
    plan.do(*stops, Create(snapshot.data.directed(new)))
    order = "starts before the old one stops" if kept else "starts when the old one has stopped"
    plan.notes[slot.name] = f"updated: task {new.id} {order}"


def _complete(plan: Plan, snapshot: ServiceSnapshot, slots: Sequence[Slot], config: UpdateConfig) -> None:
    """All slots are up to date: when the last has been watched long enough, say so."""
    service, now = snapshot.service, snapshot.now
    status = service.update_status
    assert status is not None
    monitor = update_monitor(config)
    attempts = (_attempts(snapshot, slot, status.started_version) for slot in slots)
    began = [first.running_at or first.updated_at for first, *_ in filter(None, attempts)]
    until = max(began, default=0) + monitor
    if until > now:
        plan.wake(until, monitor)
        plan.notes["update"] = "all slots are up to date; watching them for the monitoring period"
        return
    rolling_back = status.state == UpdateState.ROLLBACK_STARTED
    state = UpdateState.ROLLBACK_COMPLETED if rolling_back else UpdateState.COMPLETED
    message = "rollback completed" if rolling_back else "update completed"
    automatic = status.automatic or earlier_messages.is_automatic_rollback(status.message)
    cause = status.message if automatic else ""
    done = replace(status, state=state, completed_at=now, message=message, cause=cause)
    plan.do(SetUpdateStatus(service, done))
    plan.notes["update"] = message


def _awaited_data(snapshot: ServiceSnapshot, slot: Slot) -> str:
    """Return why the slot's running task is not stopped yet, or "": its data is being copied to a node that
    the new version may run on."""
    for task in slot.runnable:
        along, node = snapshot.carried.get(task.id), snapshot.nodes.get(task.node_id)
        if along and along.runs_on and node and unfit(snapshot.service.spec.task_template, node):
            return along.status
    return ""


def awaited_space(snapshot: ServiceSnapshot, slot: Slot) -> str:
    """Return why the slot's running task is not stopped yet, or "".

    On a node whose disk is too full it stays, as its successor may find no other place.
    """
    for task in slot.runnable:
        node = snapshot.nodes.get(task.node_id)
        if task.status.state is TaskState.RUNNING and node is not None and node.description.disk_full:
            return f"it waits for free disk space on {node.display_name}"
    return ""


def awaited_image(snapshot: ServiceSnapshot, slot: Slot) -> str:
    """Return why the slot's running task is not replaced yet by one of the snapshot's version, or "".

    Its own node must have fetched the new cluster image. That proves that the image can be had, which a
    holder's state does not: a holder may have died a moment ago.
    """
    if not snapshot.images:
        return ""
    for task in slot.runnable:
        if task.status.state is not TaskState.RUNNING:
            continue
        node = snapshot.nodes.get(task.node_id)
        for reference in sorted(images_of(snapshot.service.spec.task_template) - images_of(task.spec)):
            if (image := snapshot.images.get(reference)) is None:
                continue
            if not up(image.copies, snapshot.nodes):
                return f"it waits for image {short(reference)}, which is not stored on any available node"
            if node is not None and is_up(node) and takes_images(node) and node.id not in image.copies:
                why = (
                    f", which has failed so far: {image.failures[node.id]}"
                    if node.id in image.failures
                    else ""
                )
                return f"it waits for {node.display_name} to fetch {short(reference)}{why}"
    return ""
