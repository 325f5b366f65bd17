"""An image's name is compared in one spelling, and apart from its digest. Pure."""

from functools import lru_cache

from cluster.errors import InvalidArgument
from cluster.values.cluster_images import is_cluster_image
from cluster.values.reference import Reference, is_digest


@lru_cache(maxsize=256)
def tag_name(image: str) -> str:
    """Return repository and tag, as `nginx:latest`; "" for an id, a cluster image or an invalid name."""
    if is_cluster_image(image) or is_digest(image):
        return ""
    try:
        reference = Reference.parse(image.partition("@")[0])
    except InvalidArgument:
        return ""
    return min(reference.familiar, reference.other_spelling.familiar, key=len)


def repository_of(image: str) -> str:
    """Return the `tag_name` without its tag."""
    return tag_name(image).rpartition(":")[0]


def digest_in(image: str) -> str:
    """Return the digest that an image is pinned to, or ""."""
    return image.partition("@")[2]


def may_be_same_image(image: str, other: str) -> bool:
    """Compare two images by their digests, or by their names unless both are pinned."""
    if digest_in(image) and digest_in(other):
        return digest_in(image) == digest_in(other)
    return (tag_name(image) or image) == (tag_name(other) or other)
