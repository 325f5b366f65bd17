"""The image store returns these types."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path

from worker.images.oci.config import ImageConfig
from worker.images.oci.manifest import Descriptor, Platform
from worker.images.origin import Origin
from worker.images.private import PrivateTo


@dataclass(frozen=True, slots=True)
class Image:
    """An Image is completely stored on this node.

    `layers` are its unpacked layers, lowest first; overlayfs' lowerdir wants them highest first. Each also as
    `layer_names`, relative to the store's root, for images whose absolute paths don't fit into one page:
    mount with that root as working directory. `size` is the bytes of all its files;
    `tagged_at` is in ns since the epoch.
    """

    id: str
    repo_tags: tuple[str, ...]
    repo_digests: tuple[str, ...]
    config: ImageConfig
    size: int
    diff_ids: tuple[str, ...]
    layers: tuple[Path, ...]
    layer_names: tuple[str, ...]
    tagged_at: int
    parent: str = ""  # the id of the image that it was made of here
    origin: Origin | None = None  # of one that came from a registry
    private_to: PrivateTo = None

    @property
    def dangling(self) -> bool:
        """Return whether the image has no tag."""
        return not self.repo_tags


@dataclass(frozen=True, slots=True)
class ResolvedDescriptor:
    """A reference currently resolves to this descriptor in its registry, which serves these platforms."""

    reference: str
    descriptor: Descriptor
    platforms: tuple[Platform, ...]
    volumes: tuple[str, ...] | None = None
    """The managers have recorded these paths of a cluster image's volumes."""


@dataclass(frozen=True, slots=True)
class ImageUser:
    """This container keeps an image from being removed."""

    container_id: str
    image_id: str
    running: bool
    name: str = ""  # by which the container was given the image; empty if unknown


Users = Callable[[], Iterable[ImageUser]]
"""A callback returns the containers that currently use images."""


def nobody() -> tuple[ImageUser, ...]:
    """Return no image users; this is the default."""
    return ()


@dataclass(frozen=True, slots=True)
class Removal:
    """A removal lists its steps in Docker's order, as `(Untagged or Deleted, what)`, and bytes freed."""

    steps: tuple[tuple[str, str], ...]
    reclaimed: int = 0
