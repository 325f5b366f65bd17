"""A cluster image lies on the cluster's own nodes instead of in a registry."""

from typing import ClassVar

from cluster.objects.base import Record, StoreObject
from cluster.spec import Platform, TaskSpec
from cluster.values.cluster_images import is_cluster_image, pinned

COPIES = 2
"""So many nodes hold each image."""


class BaseImage(Record, frozen=True):
    """A name in a Dockerfile stood for this image, first on the manager `node_id`."""

    id: str = ""
    reference: str = ""  # by digest; empty if the image is from no registry
    node_id: str = ""


class BuildInputs(Record, frozen=True):
    """These digests say what an image was built from, so that no manager builds it again."""

    key: str = ""
    """This covers the Dockerfile, its options and the files; it is empty if the build read more."""
    bases: str = ""
    node_id: str = ""
    base_images: dict[str, BaseImage] = {}
    refreshed_at: int = 0
    """No layer is from a cache older than the `no_cache` build of this time."""


class ClusterImage(StoreObject, frozen=True):
    """The managers record where an image is. Its id is its pinned reference."""

    kind: ClassVar[str] = "cluster_image"
    stack: str = ""
    service: str = ""
    platform: Platform = Platform()
    size: int = 0  # bytes of its files
    manifest_size: int = 0
    published_at: int = 0  # when a deployment last handed it in
    inputs: BuildInputs = BuildInputs()
    volumes: tuple[str, ...] | None = None
    """The image declares volumes at these paths; None if that was not recorded."""
    copies: dict[str, int] = {}
    """These nodes have the image: id → the port at which the node serves it, or 0."""
    holders: tuple[str, ...] = ()
    """These nodes have confirmed that they protect their copy from removal."""
    wanted: tuple[str, ...] = ()
    """These nodes are to become holders."""
    failures: dict[str, str] = {}
    """These nodes could not fetch the image: id → why."""


def names_in(spec: TaskSpec) -> list[str]:
    """Return the names in the cluster's domain of the images that a task runs or mounts, as written."""
    if (container := spec.container_spec) is None:
        return []
    mounted = (mount.source for mount in container.mounts or () if mount.type == "image")
    return [name for name in (container.image, *mounted) if is_cluster_image(name)]


def images_of(spec: TaskSpec) -> set[str]:
    """Return the ids of the cluster images that a task runs or mounts."""
    return {reference for name in names_in(spec) if (reference := pinned(name))}
