"""The cluster keeps a service's latest cluster images for rollbacks, and deletes the older ones."""

from cluster.extensions.options import Extension, Labels, Option, Who
from cluster.extensions.parsers import number

LABEL = "shoal.keep-images"
DEFAULT = 10
_KEEP = Option(
    LABEL,
    number(2, 1000),
    f"Number of recently built images to keep for rollbacks, 2 to 1000 (default {DEFAULT})",
    "30",
)
KEEP_IMAGES = Extension("Image retention", "reference/images.md#retention", [_KEEP], who=Who.TEAM)


def keep_images(labels: Labels) -> int:
    """Return how many of a service's latest revisions keep their images, the current one included."""
    return _KEEP.get(labels) or DEFAULT
