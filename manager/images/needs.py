"""These pure functions say which cluster images are needed, and which nodes need them."""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple

from cluster.errors import InvalidArgument
from cluster.extensions.keep_images import keep_images
from cluster.objects import AuditRecord, ClusterImage, Node, Service, Task
from cluster.objects.cluster_image import images_of
from cluster.objects.user import team_stacks
from cluster.protocol.images import Inventory, Orders
from cluster.seams import SECOND
from cluster.spec import ServiceSpec, TaskSpec
from cluster.states import Role
from cluster.system.wall_clock import AgeGuard
from cluster.values.cluster_images import DOMAIN, is_cluster_image
from cluster.values.reference import Reference
from cluster.values.stack_label import STACK
from manager.audit.previous_specs import specified
from manager.images.holders import up
from manager.store import View
from manager.store.tables import stack_of

FRESH = 24 * 3600 * SECOND
"""An image that nothing names stays this long after it was handed in, for a deployment that is resumed."""
_MARK = DOMAIN.encode()


def served_by(service: Service) -> set[str]:
    """Return the images that a service's new tasks may get."""
    return {each for spec in service.served_specs for each in images_of(spec.task_template)}


def named(view: View) -> set[str]:
    """Return the images that a service, a task, a release or a revision that keeps its images names."""
    return retention(view).kept.union(in_use(view))


def in_use(view: View) -> Iterator[str]:
    """Yield the images that a service, a task or a release names."""
    for service in view.all(Service):
        yield from served_by(service)
        for spec in (service.previous_spec, service.rollout.trial if service.rollout else None):
            yield from images_of(spec.task_template) if spec is not None else ()
    for task in view.all(Task):
        yield from images_of(task.spec)
    yield from (image.id for image in view.all(ClusterImage) if view.is_held(image.id))


def unneeded(view: View, now: int, guard: AgeGuard | None = None) -> list[ClusterImage]:
    """Return the images that may be deleted. One that was deployed and replaced since it was handed in does
    not wait until it is old."""
    kept, expired = retention(view)
    kept.update(in_use(view))

    def is_old(image: ClusterImage) -> bool:
        due = image.published_at + FRESH
        return now > due and not (guard and guard.delay(due))

    return [
        image
        for image in view.all(ClusterImage)
        if image.id not in kept and (expired.get(image.id, 0) > image.published_at or is_old(image))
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


class Retention(NamedTuple):
    """`expired` has the images of revisions that are too old, with the time when each was last replaced."""

    kept: set[str]
    expired: dict[str, int]


def retention(view: View) -> Retention:
    """Keep the images of each service's latest revisions, as many as its newest spec says.

    Revisions with the same images count once, so that scaling pushes no build out. A service is known by its
    name, also after its removal.
    """
    kept = Retention(set(), {})
    services: dict[tuple[str, str], tuple[int, set[frozenset[str]]]] = {}
    for spec, replaced_at in _newest_first(view):
        key = (spec.labels or {}).get(STACK, ""), spec.name
        limit, builds = services.setdefault(key, (keep_images(spec.labels), set()))
        images = frozenset(images_of(spec.task_template))
        if images and len(builds) < limit:
            builds.add(images)
            kept.kept.update(images)
        else:
            for image in images:
                kept.expired.setdefault(image, replaced_at)
    return kept


def _newest_first(view: View) -> Iterator[tuple[ServiceSpec, int]]:
    yield from ((service.spec, 0) for service in view.all(Service))
    for record in reversed(list(view.all(AuditRecord))):
        if record.object_kind == Service.kind and _MARK in record.before:
            yield specified(record), record.created_at


def spare(view: View, node_id: str, images: Mapping[str, Sequence[str]]) -> list[str]:
    """Return the ids of the images (id → names) that no service, no rollback to a previous spec and no task
    of the node needs. A cluster image is spare only if it has a holder that is up, and the node is none."""
    written = {name for spec in _specs(view, node_id) for name in _images(spec)}
    needed = {key for name in written for key in _keys(name)}
    ids = tuple(name.removeprefix("sha256:") for name in written if name)
    return [
        id
        for id, names in images.items()
        if not id.removeprefix("sha256:").startswith(ids)
        and not any(needed.intersection(_keys(name)) for name in names)
        and all(_held_elsewhere(view, node_id, name) for name in names if is_cluster_image(name))
    ]


def _specs(view: View, node_id: str) -> Iterator[TaskSpec]:
    for service in view.all(Service):
        trial = service.rollout.trial if service.rollout else None
        specs = (service.spec, *service.served_specs, service.previous_spec, trial)
        yield from (spec.task_template for spec in specs if spec is not None)
    yield from (task.spec for task in view.tasks_on_node(node_id) if not task.status.state.terminal)


def _images(spec: TaskSpec) -> Iterator[str]:
    if (container := spec.container_spec) is not None:
        yield container.image
        yield from (mount.source for mount in container.mounts or () if mount.type == "image")


def _keys(name: str) -> tuple[str, ...]:
    """Return the digest of a name, or else its tag in both spellings."""
    with suppress(InvalidArgument):
        reference = Reference.parse(name)
        return (reference.digest,) if reference.digest else (str(reference), str(reference.other_spelling))
    return ()


def _held_elsewhere(view: View, node_id: str, reference: str) -> bool:
    image = view.get(ClusterImage, reference)
    if image is None or node_id in (*image.holders, *image.wanted):
        return False
    return bool(up(image.holders, view.by_id(Node)))
