"""Decides on the leader which step of a restore is next, and which manager (the *runner*) takes it. Pure."""

from collections.abc import Iterator, Mapping
from enum import StrEnum

import msgspec
from msgspec.structs import replace

from cluster.engine_json import Json
from cluster.errors import Conflict
from cluster.objects import Node
from cluster.objects.restore import UPGRADED, Earlier, Restore, RestoreStep, StepKind
from cluster.states import NodeState
from cluster.values.timestamps import rfc3339
from manager.backup.holds import still_running
from manager.backup.schedule import can_run
from manager.data.node_names import names_in
from manager.deployments.restored.undoable import why_out_of_reach
from manager.restores import upgrades
from manager.restores.destinations import check_apart, destination_of, with_ids, with_successors
from manager.restores.ordering import too_early
from manager.restores.origins import after_step, before_step
from manager.restores.undoing import undoing
from manager.store import View

MAX_REASON = 2000
_FROM_BACKUPS = (StepKind.IMAGE, StepKind.VOLUME, StepKind.EMPTY, StepKind.DUMP)


class Phase(StrEnum):
    """What a restore is doing. It is computed from the restore's record and the tasks that it has to stop."""

    STOPPING = "stopping"
    WRITING = "writing"
    RECONNECTING = "reconnecting"
    """The leader was just elected, and has not yet heard from the node that the next step needs."""
    INTERRUPTED = "interrupted"
    """The leader changed during a step, so the runner must prepare its steps again."""
    STALLED = "stalled"
    """Each remaining step has failed, needs an absent node, or waits for such a step."""
    WAITING = "waiting"
    """A database upgrade's next step waits for its release, or for its temporary database servers to end."""
    WRITTEN = "written"
    """All steps are done, and the final check is next."""


class Attempt(msgspec.Struct, frozen=True, kw_only=True):
    """A report to the leader on one step of a restore, from the manager that tried the step (the runner).

    `index` is the step's position in the restore's record, and `step` is the step as the runner received it.
    `leader` is the id of the leader that sent the step. `done`, `failed` and `node_id` are the step's new
    values. `earlier` says whether the volume had files before the step.
    """

    index: int
    step: RestoreStep
    leader: str
    done: bool = False
    failed: bool = False
    node_id: str = ""
    earlier: Earlier = Earlier.UNKNOWN


class Request(msgspec.Struct, frozen=True, kw_only=True):
    """A request to the leader for a restore's next step, from the manager that takes the steps (the runner).

    `attempt` reports on the previous step. `run` is the id under which this runner works on the restore. The
    runner supplies `local` and `namesakes` because they come from the backup, which the leader cannot read.
    """

    run: str
    attempt: Attempt | None = None
    errors: tuple[str, ...] = ()
    local: frozenset[int] = frozenset()
    """The indexes of the steps that can be taken only while their destination node is up."""
    namesakes: dict[str, str] = {}
    """{node id: hostname} for the backup's nodes that are to be matched with present nodes by hostname."""


class Order(msgspec.Struct, frozen=True, kw_only=True):
    """The leader's answer to the runner: the current record, its `phase`, and what to do next."""

    restore: Restore
    phase: Phase
    leader: str
    stopping: tuple[str, ...] = ()
    index: int = 0
    node_id: str = ""
    """The id of the destination node for the next step, which is at `index`; "" if there is none."""
    refusal: str = ""
    """If not empty, the runner must fail the next step with this reason instead of taking it."""
    absent: tuple[str, ...] = ()
    """The names of the absent nodes that the remaining steps wait for."""
    seen: tuple[str, ...] = ()
    """The ids of the nodes that were up when the restore stalled."""


def advance(view: View, restore: Restore, request: Request, leader: str) -> Order:
    """Apply the runner's last attempt to the record, and return the order for what the runner does next."""
    if (attempt := request.attempt) is not None:
        if not attempt.done and attempt.leader != leader:  # the data passes through the leader
            return Order(restore=after_setback(view, restore), phase=Phase.INTERRUPTED, leader=leader)
        restore = _with_attempt(restore, attempt)
        restore = restore if attempt.done else after_setback(view, restore)
    up = _nodes(view, NodeState.READY)
    restore, nodes = with_successors(restore, request.namesakes, up), with_ids(up)
    order = Order(restore=restore, phase=Phase.WRITTEN, leader=leader)
    if all(step.done for step in restore.steps):
        return order
    if stopping := still_running(view, restore):
        return replace(order, phase=Phase.STOPPING, stopping=tuple(stopping))
    absent, unheard = set(), with_ids(_nodes(view, NodeState.UNKNOWN)).keys() - nodes.keys()
    for index, step in _open_steps(restore):
        if (host := destination_of(step, restore.hosts, {*nodes, *unheard})) in unheard:
            return replace(order, phase=Phase.RECONNECTING)
        if restore.upgrade and upgrades.must_wait(view, restore, step):
            return replace(order, phase=Phase.WAITING)
        if host in nodes or index not in request.local:
            node_id = nodes[host]["ID"] if host in nodes else ""
            refusal = _refusal(restore, step, nodes)
            if step.kind is StepKind.PUT_BACK:
                refusal = why_out_of_reach(view, restore.returns_to, step.name)
            order = order if refusal else replace(order, restore=before_step(restore, index, node_id))
            return replace(order, phase=Phase.WRITING, index=index, node_id=node_id, refusal=refusal)
        absent.add(host)
    return replace(
        order,
        restore=replace(restore, waits=_why_stalled(restore, request, sorted(absent))),
        phase=Phase.STALLED,
        absent=tuple(sorted(absent)),
        seen=tuple(node["ID"] for node in up.values()),
    )


def is_new(restore: Restore, attempt: Attempt) -> bool:
    """Return whether an attempt's result has yet to be stored in the restore's record.

    That is so if the stored step still equals `attempt.step`, the step before the attempt. The check is
    needed because a runner repeats its report if the leader's answer was lost.
    """
    return restore.steps[attempt.index : attempt.index + 1] == (attempt.step,)


def after_setback(view: View, restore: Restore) -> Restore:
    """Return the restore record to continue with after a step has failed or was interrupted.

    For an unfinished database upgrade, that is a new record that aborts the upgrade. Otherwise it is
    `restore`, unchanged.
    """
    is_unfinished_upgrade = restore.upgrade and not all(step.done for step in restore.steps)
    return undoing(view, restore) if is_unfinished_upgrade else restore


def is_due(view: View, node_id: str, *, leads: bool) -> bool:
    """Return whether the idle manager `node_id` should now start carrying out the restore's remaining steps.

    The manager must be up, and must be one of these:

    - The *runner*: the manager that the restore's record names for this work.
    - The leader (`leads`), if the runner is down or no longer a manager. The leader does not take over a
      restore that reads from a backup repository tied to one node.

    If the restore has stalled because no step could be taken, the node of a remaining step must be up too.
    """
    cluster, node = view.cluster(), view.get(Node, node_id)
    if cluster is None or (restore := cluster.restore) is None or not restore.runner:
        return False
    if node is None or node.status.state is not NodeState.READY:
        return False
    if restore.runner != node_id:
        has_repository = not (restore.backup and cluster.backups and cluster.backups.settings.node_id)
        if not (leads and has_repository) or can_run(view, restore.runner):
            return False
    if not restore.waits:
        return True
    nodes = with_ids(_nodes(view, NodeState.READY))  # one that a step waits for may be back
    return any(destination_of(step, restore.hosts, nodes) in nodes for _, step in _open_steps(restore))


def taken_over(view: View, restore: Restore, node_id: str, run: str) -> Restore:
    """Return the restore's record as it is once manager `node_id` has taken over carrying out the steps.

    The record gets `node_id` as its `runner` and the new `run` id, and its reason for stalling (`waits`) is
    cleared. A database upgrade that was interrupted midway is not continued: the result then aborts the
    upgrade.
    """
    has_begun = bool(restore.run)
    restore = after_setback(view, restore) if has_begun and not restore.waits else restore
    return replace(restore, run=run, runner=node_id, waits="")


def _with_attempt(restore: Restore, attempt: Attempt) -> Restore:
    steps = list(restore.steps)
    steps[attempt.index] = replace(
        steps[attempt.index], done=attempt.done, failed=attempt.failed, node_id=attempt.node_id
    )
    return after_step(replace(restore, steps=tuple(steps)), steps[attempt.index], attempt.earlier)


def _open_steps(restore: Restore) -> Iterator[tuple[int, RestoreStep]]:
    for index, step in enumerate(restore.steps):
        if not (step.done or step.failed or too_early(step, restore.steps)):
            yield index, step


def _nodes(view: View, state: NodeState) -> dict[str, Json]:
    """Return {node name: description} for the nodes in `state`.

    A description has the Engine API's format, but only the fields that the module `destinations` reads.
    """
    names = names_in(view)
    return {
        names[node.id]: {
            "ID": node.id,
            "CreatedAt": rfc3339(node.created_at),
            "Description": {"Hostname": node.description.hostname},
        }
        for node in view.all(Node)
        if node.status.state is state and names[node.id]  # a step that needs no node has an empty host
    }


def _refusal(restore: Restore, step: RestoreStep, nodes: Mapping[str, Json]) -> str:
    if step.kind in _FROM_BACKUPS and not step.backup and step.source != UPGRADED:
        return "no backup has it"
    if step.kind is StepKind.VOLUME:  # nodes may have come or gone since the restore began
        twins = [each for each in restore.steps if each.node_id and each.name == step.name]
        try:
            check_apart([*twins, step], restore.hosts, nodes)
        except Conflict as error:
            return str(error)
    return ""


def _why_stalled(restore: Restore, request: Request, absent: list[str]) -> str:
    failed = (
        f"{step.kind} {step.name} has failed" for step in restore.steps if step.failed and not step.done
    )
    pending = (
        f"the restore steps for node {host} are pending, because the node was unavailable" for host in absent
    )
    return "; ".join([*(request.errors or failed), *pending])[:MAX_REASON]
