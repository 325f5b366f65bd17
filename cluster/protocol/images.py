"""Nodes and managers exchange these messages about cluster images. Images are named by pinned references."""

import msgspec

from cluster.objects.cluster_image import BaseImage, BuildInputs
from cluster.spec import Limits, Platform


class Inventory(msgspec.Struct, frozen=True):
    """POST /images/{node_id} reports all copies on a node, and is answered with `Orders`."""

    port: int = 0  # where the node serves them; 0: nowhere
    copies: tuple[str, ...] = ()
    held: tuple[str, ...] = ()  # the copies that are protected from removal
    failures: dict[str, str] = {}  # why fetches have failed since the last report


class Orders(msgspec.Struct, frozen=True):
    """A node is to protect exactly the images in `hold`, get those in `fetch`, and delete those in `drop`."""

    hold: tuple[str, ...] = ()
    fetch: tuple[str, ...] = ()
    drop: tuple[str, ...] = ()


class ImageRequest(msgspec.Struct, frozen=True):
    """POST /images/{node_id}/sources asks where an image is, and is answered with `Sources`.

    POST /images/{node_id}/claim asks whether the node `peer` may have it.
    """

    reference: str
    peer: str = ""


class Source(msgspec.Struct, frozen=True):
    """A source is a node that serves an image at `address` ("ip:port")."""

    node_id: str
    name: str
    address: str


class Sources(msgspec.Struct, frozen=True):
    """This answer has an image's stack, and the nodes to ask for it in order."""

    stack: str
    nodes: tuple[Source, ...]
    lost: bool = False  # no node that is known to be ready has the image


class Contents(msgspec.Struct, frozen=True):
    """A node sends an image's configuration and the sizes of its layers' tars, which make its manifest."""

    config: bytes
    tar_bytes: tuple[int, ...]


class Publication(msgspec.Struct, frozen=True, rename="pascal"):
    """POST /shoal/images/publish records an image that the manager `node_id` holds and serves at `port`."""

    stack: str
    service: str
    digest: str
    platform: Platform
    size: int
    manifest_size: int
    node_id: str
    port: int
    inputs: BuildInputs = BuildInputs()
    volumes: tuple[str, ...] | None = None


class Search(msgspec.Struct, frozen=True, rename="pascal"):
    """POST /shoal/images/find is answered with the services' images that were built from these inputs."""

    stack: str
    services: list[str]
    inputs: BuildInputs
    pulled: bool


class Baseline(msgspec.Struct, frozen=True, rename="pascal"):
    """POST /shoal/images/baseline takes a `Search`, and says what its build must not fall behind."""

    base_images: dict[str, BaseImage]
    refreshed_at: int
    next_refresh: int  # a build without cache gets this time
    limits: Limits = Limits()  # of the stack's builds
    pool: str = ""  # the pattern whose stacks have those limits together, if any


class Loss(msgspec.Struct, frozen=True):
    """POST /images/{node_id}/loss is answered with what the cluster loses if the node leaves, or ""."""

    text: str = ""


class Unused(msgspec.Struct, frozen=True):
    """POST /images/{node_id}/spare takes unused images (id → names), and answers with those that may go."""

    images: dict[str, tuple[str, ...]] = {}
