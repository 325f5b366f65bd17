"""Recognises services that a node drain is moving, so that their pause is not reported as an outage. Pure."""

from cluster.objects import Node, Service, Task
from cluster.states import Availability, TaskState
from manager.dispatcher.gaps import holds_clients
from manager.orchestrator.restart import ENDED_BY_ITSELF
from manager.orchestrator.snapshot import group
from manager.store import View


def is_moving(view: View, service: Service) -> bool:
    """Return whether the service is starting a replacement for a working task that a node drain has stopped.

    Only a service for which Shoal keeps new connections waiting until a task is ready (`holds_clients`)
    counts. For any other service the result is False, because its clients do see an outage.
    """
    slots = group(view.tasks_of_service(service.id)).values()
    return holds_clients(view, service) and any(
        _follows_drained(view, slot.tasks[-2], slot.newest) for slot in slots if len(slot.tasks) > 1
    )


def _follows_drained(view: View, old: Task, new: Task) -> bool:
    node = view.get(Node, old.node_id)
    is_drained = node is not None and node.spec.availability == Availability.DRAIN
    has_worked = bool(old.running_at) and old.status.state not in ENDED_BY_ITSELF
    finds_no_node = not new.node_id and bool(new.status.error)
    starts = new.status.state < TaskState.RUNNING and not finds_no_node
    return is_drained and has_worked and starts and new.spec == old.spec
