"""Finds the `shoal task move` commands that bring a task's volumes together on one node. Pure.

A task cannot start while its volumes are on different nodes. `shoal task move` moves a running task together
with its volumes, so the commands name other, running tasks that use those volumes.
"""

from collections.abc import Sequence

from cluster.errors import Conflict
from cluster.objects import Node, Service, Task
from manager.constraint.enforcer import available, unfit
from manager.data.bundles import Bundle, bundles, cause, immovable, wanted_tasks
from manager.data.location import Location, first_task, next_locations
from manager.data.writers import stack_in
from manager.store import View


def check_together(view: View, service: Service) -> None:
    """Raise Conflict if a new service could not start because its volumes are on different nodes.

    The error lists the `shoal task move` commands that bring the volumes together. Nothing is raised if no
    such commands exist, or during a restore.
    """
    spec, cluster = service.spec, view.cluster()
    located = [] if cluster and cluster.restore else next_locations(view, service)
    if commands := gathering_moves(view, first_task(service), located):
        raise Conflict(
            f"service {spec.name} would be unable to start: {', and '.join(map(str, located))}. First move "
            f"the data to one node with {commands}, and repeat this command when the move has finished"
        )


def gathering_moves(view: View, task: Task, located: Sequence[Location]) -> str:
    """Return the `shoal task move` commands that bring all of a task's data to one node that has some of it.

    Return "" if the data is on one node already, or if no such moves are possible.
    """
    nodes = {each.node_id: each.node for each in located}
    for home in nodes.values() if len(nodes) > 1 else ():
        if home is None or not available(home) or unfit(task.spec, home):
            continue
        carriers = {_task_to_move(view, task, each, home) for each in located if each.node_id != home.id}
        if all(carriers):
            return " and ".join(f"`shoal task move {each} {home.display_name}`" for each in sorted(carriers))
    return ""


def _task_to_move(view: View, task: Task, location: Location, home: Node) -> str:
    """Return the SERVICE.SLOT to pass to `shoal task move` to take the data at `location` to node `home`.

    The result names a running task that would take this data along, because the task's slot is in the data's
    `Bundle`. Return "" if there is no such task, or if `_can_move_on_request` is False for the bundle.
    """
    bundle = next(
        (each for each in bundles(view, location.node_id) if location.data.source in each.sources), None
    )
    if bundle is None or location.node is None or not _can_move_on_request(view, bundle, location.node, home):
        return ""
    for name, slot in sorted(bundle.slots):
        for other in wanted_tasks(view, name, slot):
            # A service of another stack is not named, as a team may not know of it.
            is_known = stack_in(task.service_labels) in ("", stack_in(other.service_labels))
            if is_known and other.running and other.job_iteration is None:
                return f"{name}.{slot}"
    return ""


def _can_move_on_request(view: View, bundle: Bundle, node: Node, home: Node) -> bool:
    """Return whether a bundle could move to `home`, and Shoal is not going to move the bundle by itself."""
    fits = not any(unfit(service.spec.task_template, home) for service in bundle.services.values())
    return fits and not immovable(node, bundle) and not cause(view, node, bundle)
