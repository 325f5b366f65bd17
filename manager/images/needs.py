"""These pure functions say which cluster images are needed, and which nodes need them."""

from collections import defaultdict
from collections.abc import Iterator

from cluster.objects import ClusterImage, Node, Service, Task
from cluster.objects.cluster_image import images_of
from cluster.objects.user import team_stacks
from cluster.protocol.images import Inventory, Orders
from cluster.seams import SECOND
from cluster.states import Role
from manager.images.retention import retention
from manager.store import View
from manager.store.tables import stack_of

FRESH = 24 * 3600 * SECOND
"""An image that nothing names stays this long after it was handed in, for a deployment that is resumed."""


def served_by(service: Service) -> set[str]:
    """Return the images that a service's new tasks may get."""
    return {each for spec in service.served_specs for each in images_of(spec.task_template)}


def named(view: View) -> set[str]:
    """Return the images that a service, a task, or a revision that keeps its images names."""
    return retention(view).kept.union(_in_use(view))


def _in_use(view: View) -> Iterator[str]:
    for service in view.all(Service):
        yield from served_by(service)
        for spec in (service.previous_spec, service.rollout.trial if service.rollout else None):
            yield from images_of(spec.task_template) if spec is not None else ()
    for task in view.all(Task):
        yield from images_of(task.spec)


def unneeded(view: View, now: int) -> list[ClusterImage]:
    """Return the images that may be deleted. One that was deployed and replaced since it was handed in does
    not wait until it is old."""
    kept, expired = retention(view)
    kept.update(_in_use(view))
    return [
        image
        for image in view.all(ClusterImage)
        if image.id not in kept
        and (now - image.published_at > FRESH or expired.get(image.id, 0) > image.published_at)
    ]


def may_run(view: View, stack: str, image: ClusterImage) -> bool:
    """Return whether a stack may use an image: a team's stack has only its own."""
    cluster = view.cluster()
    return stack == image.stack or cluster is None or stack not in team_stacks(cluster.users)


def may_have(view: View, node_id: str, image: ClusterImage) -> bool:
    """Return whether a node may fetch an image: a worker only to hold it, or for its tasks."""
    if (node := view.get(Node, node_id)) is None:
        return False
    if node.role is Role.MANAGER or node_id in (*image.holders, *image.wanted):
        return True
    own = (task for task in view.tasks_on_node(node_id) if not task.status.state.terminal)
    return image.id in _upcoming(view, node_id) or any(
        image.id in images_of(task.spec) and may_run(view, stack_of(task), image) for task in own
    )


def _allowed(view: View, service: Service) -> list[ClusterImage]:
    images = (view.get(ClusterImage, each) for each in sorted(served_by(service)))
    return [image for image in images if image is not None and may_run(view, stack_of(service), image)]


def _upcoming(view: View, node_id: str) -> set[str]:
    """Return the images of the services that run on a node. An update waits until the node has them."""
    services = (
        view.get(Service, id) for id in {t.service_id for t in view.tasks_on_node(node_id) if t.running}
    )
    return {image.id for service in services if service is not None for image in _allowed(view, service)}


def orders(view: View, node_id: str, inventory: Inventory) -> Orders:
    """Return what a node is to do about cluster images."""
    hold = {image.id for image in view.all(ClusterImage) if node_id in (*image.holders, *image.wanted)}
    return Orders(
        hold=tuple(sorted(hold)),
        fetch=tuple(sorted((hold | _upcoming(view, node_id)).difference(inventory.copies))),
        drop=tuple(each for each in inventory.copies if view.get(ClusterImage, each) is None),
    )


def outstanding(view: View) -> dict[str, set[str]]:
    """Return the images that each node has yet to fetch or protect."""
    by_node: dict[str, set[str]] = defaultdict(set)
    for image in view.all(ClusterImage):
        for node_id in image.wanted:
            by_node[node_id].add(image.id)
    for service in view.all(Service):
        for image in _allowed(view, service):
            for task in view.tasks_of_service(service.id):
                if task.node_id not in image.copies and task.running:
                    by_node[task.node_id].add(image.id)
    return by_node
