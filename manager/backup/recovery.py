"""Reports a service's progress towards being ready after a restore. Pure.

Readiness is judged by the same rules as in deployments.
"""

from enum import StrEnum
from typing import NamedTuple

from msgspec.structs import replace

from cluster.objects import DataMove, Node, ReplicatedVolume, Service, Task
from cluster.states import NodeState, TaskState
from cluster.volumes.replicated import volumes_of
from manager.data.hold import HoldKind
from manager.data.placement import data_rule
from manager.images.problems import unavailable
from manager.orchestrator.jobs.job import never_ran
from manager.orchestrator.readiness import Readiness, failure_text, readiness
from manager.orchestrator.snapshot import update_paused
from manager.replicated_volumes.nodes import reached
from manager.scheduler.why import Nodes
from manager.store import View


class Phase(StrEnum):
    """How far a service has come towards being ready after a restore."""

    READY = "ready"
    STARTING = "starting"
    FOLLOWING = "following"
    """The service waits for the services that it depends on."""
    BLOCKED = "blocked"
    """The service waits for a node, for data or for a lost image, or its update is paused."""
    FAILED = "failed"


class Recovery(NamedTuple):
    """A service's `phase` after a restore.

    `text` says why the service is not ready, and is empty if it is ready.
    """

    phase: Phase
    text: str
    state: Readiness
    lacks_image: bool
    """Whether the service's cluster image was lost with a node."""


def recovery_of(view: View, service: Service, now: int) -> Recovery:
    """Return a restored service's phase, with the reason if the service is not ready."""
    # An update that has ended did not watch the tasks on the restored data, so they are on probation.
    judged = service if service.updating else replace(service, update_status=None)
    state = readiness(view, judged, now=now)
    phase, text = _phase(view, service, state)
    lost_images = [] if phase is Phase.READY else unavailable(view, [service.id])
    if lost_images:
        phase, text = Phase.BLOCKED, lost_images[0].removesuffix(".")
    return Recovery(phase, text, state, bool(lost_images))


def ways_for(view: View, service: Service, now: int) -> tuple[str, ...]:
    """Return the user's options for starting a restored service that is blocked because of its data.

    Shoal does not start a replica without the data that the replica used before. Return () if the service is
    not blocked, or is blocked for another reason, such as a missing image.
    """
    recovery = recovery_of(view, service, now)
    is_held = recovery.phase is Phase.BLOCKED and not recovery.lacks_image
    hold = Nodes(view).report(recovery.state.task, now) if is_held else None
    return tuple(hold.ways) if hold else ()


def _phase(view: View, service: Service, state: Readiness) -> tuple[Phase, str]:
    if state.failed:
        return Phase.FAILED, failure_text(view, service, state)
    tasks = [each for each in view.tasks_of_service(service.id) if not each.desired_state.stops]
    # Restored managers remember tasks as running until their nodes report, or count as down.
    for node in (view.get(Node, task.node_id) for task in tasks if task.running):
        if node is not None and node.status.state not in (NodeState.READY, NodeState.DOWN):
            return Phase.BLOCKED, f"no answer from {node.display_name}"
    # Check holds first: a node reports its data marks before it reports that an old task has ended.
    for hold in (hold for task in tasks for hold in data_rule(view, task).holds):
        if hold.kind in (HoldKind.LATER_MOUNT, HoldKind.LATER_IMAGE):
            return Phase.BLOCKED, hold.why
    if state.met or state.canary or never_ran(service):
        return Phase.READY, ""
    if state.task is None:
        if update_paused(service) and not state.until:
            return Phase.BLOCKED, f"{state.text}, and its update is paused"
        return Phase.STARTING, state.text
    if state.task.held:
        return Phase.FOLLOWING, state.text
    return Phase.BLOCKED if _is_blocked(view, state.task) else Phase.STARTING, state.text


def _is_blocked(view: View, task: Task) -> bool:
    if task.status.state.terminal:
        return False
    if task.status.state <= TaskState.PENDING:
        volumes = [view.get(ReplicatedVolume, name) for name in volumes_of(task)]
        if volumes and all(each and reached(view.by_id(Node), each.node_id) for each in volumes):
            return False  # they may be on their way to one node
        moves = (each for each in view.all(DataMove) if (task.service_name, task.slot) in each.slots)
        return bool(task.status.error) and all(each.obstacle or each.error for each in moves)
    node = view.get(Node, task.node_id)
    return task.lacks_data or node is None or node.status.state is not NodeState.READY
