"""This pure function says which of its unused images a node may remove to free disk space."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress

from cluster.errors import InvalidArgument
from cluster.objects import ClusterImage, Node, Service
from cluster.spec import TaskSpec
from cluster.values.cluster_images import is_cluster_image
from cluster.values.reference import Reference
from manager.images.holders import up
from manager.store import View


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
