"""One decision of a rolling update, in three steps.

1. Judge the update so far, and pause it or roll it back if it has failed (`failures`).
2. Choose the slots whose turn it is (`slot_choice`).
3. Replace their tasks. When no slot is left and the last one has been monitored, the update is complete.
"""

from collections.abc import Collection, Sequence

from msgspec.structs import replace

from cluster.objects import UpdateStatus
from cluster.spec import UpdateConfig
from cluster.spec.effective import update_config, update_monitor
from cluster.states import UNDER_WAY, TaskState, UpdateState
from manager.controller.plan import Change, Plan
from manager.data.writers import stops_first
from manager.orchestrator.plan import Create, Desire, SetUpdateStatus
from manager.orchestrator.restart import image_node
from manager.orchestrator.snapshot import ServiceSnapshot, Slot, stopped, update_paused
from manager.orchestrator.successors.kept_files import is_being_restarted, with_files
from manager.orchestrator.successors.relief import can_be_relieved
from manager.orchestrator.updates.attempts import attempts_in, is_outdated
from manager.orchestrator.updates.canary import Split, await_promotion
from manager.orchestrator.updates.failures import give_up, judge
from manager.orchestrator.updates.slot_choice import choose_slots


def config_of(snapshot: ServiceSnapshot) -> UpdateConfig:
    """Return the settings in force: the rollback's during one; SwarmKit's defaults when none are given."""
    spec = snapshot.service.spec
    if snapshot.service.updates_at_once:  # a task may fail only because its peers are not back yet
        return update_config(UpdateConfig(parallelism=0, order="stop-first", failure_action="continue"))
    config = spec.rollback_config if snapshot.rolls_back else spec.update_config
    config = update_config(config)
    if snapshot.safe_profile is not None and snapshot.safe_profile.is_job:
        # A job's earlier version would not undo a failed run, and two runs must not overlap.
        return replace(config, order="stop-first", failure_action="continue")
    if stops_first(snapshot.service, snapshot.tasks):
        return replace(config, order="stop-first")
    if config.order == "start-first" and (snapshot.is_in_task_group or is_being_restarted(snapshot)):
        # Each new task needs the old one's sidecars or files.
        # A start-first pace could stop all replicas at once.
        return replace(config, order="stop-first", parallelism=1)
    return config


def progress(
    snapshot: ServiceSnapshot, slots: Sequence[Slot], busy: Collection[str], split: Split | None = None
) -> Plan:
    """Plan the next step of the service's update.

    `slots` are those that the service should have. `busy` names the slots whose task is being replaced in
    this same decision: they count as under way. `split` says which slots keep the last good version.
    """
    plan = Plan()
    service, status = snapshot.service, snapshot.service.update_status
    split = split or Split(snapshot, slots, len(slots))
    outdated = [slot for slot in slots if is_outdated(snapshot, slot) or is_outdated(split.of(slot), slot)]
    if status is not None and update_paused(service):
        if outdated:
            plan.notes["update"] = status.message or "the update is paused"
        return plan
    if status is None or status.state not in UNDER_WAY:
        if outdated or (slots and service.last_good is not None):
            _begin(plan, snapshot, len(outdated), len(slots))
        return plan

    config = config_of(snapshot)
    unfinished = bool(outdated) or split.good is not None
    cause = judge(plan, snapshot, slots, config, unfinished=unfinished)
    if cause and give_up(plan, snapshot, config, cause):
        return plan

    choice = choose_slots(plan, split, slots, outdated, busy, config)
    for slot, version in choice.replaced:
        _replace(plan, version, slot, choice.config, choice.conditions.get(slot.name))

    if split.good is not None:
        await_promotion(plan, split, slots)
    if unfinished or choice.under_way:
        plan.notes["update"] = f"{len(slots) - len(outdated)} of {len(slots)} slots are up to date"
        if choice.held:
            plan.notes["update"] += f"; {next(iter(choice.held.values()))}"
    else:
        _complete(plan, snapshot, slots, config)
    return plan


def _begin(plan: Plan, snapshot: ServiceSnapshot, outdated: int, slots: int) -> None:
    """Record that an update starts. The next decision replaces its first tasks."""
    started = UpdateStatus(
        state=UpdateState.UPDATING,
        started_version=snapshot.version,
        started_at=snapshot.now,
        message="update in progress",
    )
    plan.do(SetUpdateStatus(snapshot.service, started))
    plan.notes["update"] = f"update of {outdated} of {slots} slots begins"


def _replace(
    plan: Plan, snapshot: ServiceSnapshot, slot: Slot, config: UpdateConfig, condition: Change | None
) -> None:
    """Create a task of the snapshot's version in the slot, and stop the old tasks that may stop now."""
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
    new = with_files(new, snapshot, slot, kept)
    plan.do(*filter(None, [condition]), *stops, Create(snapshot.data.directed(new)))
    order = "starts before the old one stops" if kept else "starts when the old one has stopped"
    plan.notes[slot.name] = f"updated: task {new.id} {order}"


def _complete(plan: Plan, snapshot: ServiceSnapshot, slots: Sequence[Slot], config: UpdateConfig) -> None:
    """Mark the update as completed once its last new task has been monitored for long enough."""
    service, now = snapshot.service, snapshot.now
    status = service.update_status
    assert status is not None
    monitor = update_monitor(config)
    attempts = (attempts_in(snapshot, slot, status.started_version) for slot in slots)
    began = [first.running_at or first.updated_at for first, *_ in filter(None, attempts)]
    until = max(began, default=0) + monitor
    if until > now:
        plan.wake(until, monitor)
        plan.notes["update"] = "all slots are up to date; watching them for the monitoring period"
        return
    rolling_back = status.state == UpdateState.ROLLBACK_STARTED
    state = UpdateState.ROLLBACK_COMPLETED if rolling_back else UpdateState.COMPLETED
    message = "rollback completed" if rolling_back else "update completed"
    cause = status.message if status.automatic else ""
    done = replace(status, state=state, completed_at=now, message=message, cause=cause)
    plan.do(SetUpdateStatus(service, done))
    plan.notes["update"] = message
