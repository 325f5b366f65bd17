"""In a safe stack, a successor stays where its image is, so that it needs no registry. Pure."""

from cluster.api.deployments import SAFE
from cluster.spec import Placement, PlacementPreference, TaskSpec
from cluster.states import TaskState
from cluster.values.stack_label import DEFAULTS
from cluster.volumes.local_data import started
from manager.orchestrator.snapshot import ServiceSnapshot, Slot


def image_node(snapshot: ServiceSnapshot, slot: Slot) -> str:
    """Return the node on which a slot last ran the image of its next task, or "" to leave the choice open."""
    spec = snapshot.service.spec
    if (spec.labels or {}).get(DEFAULTS) != SAFE:
        return ""
    wanted = spec.task_template
    rejecting: set[str] = set()
    for task in reversed(slot.tasks):
        if task.spec.image != wanted.image:
            continue
        if task.status.state is TaskState.REJECTED:
            rejecting.add(task.node_id)
        elif started(task):
            spreads_anew = _preferences(task.spec) != _preferences(wanted)
            return "" if spreads_anew or task.node_id in rejecting else task.node_id
    return ""


def _preferences(spec: TaskSpec) -> list[PlacementPreference]:
    return list((spec.placement or Placement()).preferences or ())
