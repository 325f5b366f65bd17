"""A cluster image is named `shoal.internal/STACK/SERVICE@sha256:…`. No registry and no DNS knows the name."""

import hashlib
import re

from cluster.errors import InvalidArgument
from cluster.values.reference import Reference

DOMAIN = "shoal.internal"
_PREFIX = f"{DOMAIN}/"
_COMPONENT = re.compile(r"[a-z0-9]+(?:(?:[._]|__|-+)[a-z0-9]+)*")
_MAX_COMPONENT = 100


def is_cluster_image(text: str) -> bool:
    """Return whether an image's name is in the cluster's own domain."""
    return text[: len(_PREFIX)].lower() == _PREFIX


def reference_of(stack: str, service: str, digest: str) -> str:
    """Return the reference of the image with this manifest digest that was built for a stack's service."""
    return f"{_PREFIX}{_component(stack)}/{_component(service)}@{digest}"


def pinned(text: str) -> str:
    """Return a cluster image's reference without a tag; "" for other images, and without a digest."""
    if not is_cluster_image(text):
        return ""
    try:
        reference = Reference.parse(text)
    except InvalidArgument:
        return ""
    return f"{_PREFIX}{reference.path}@{reference.digest}" if reference.digest else ""


def is_of_stack(reference: str, stack: str) -> bool:
    """Return whether a pinned reference is one of those that this stack's images get."""
    return reference.startswith(f"{_PREFIX}{_component(stack)}/")


def short(reference: str) -> str:
    """Return a pinned reference for messages, with 12 digits of its digest."""
    name, _, digest = reference.partition("@sha256:")
    return f"{name}@sha256:{digest[:12]}" if digest else reference


def _component(name: str) -> str:
    """Return the name as a part of a repository's path. A hash keeps apart the names that must be changed."""
    if len(name) <= _MAX_COMPONENT and _COMPONENT.fullmatch(name):
        return name
    parts = re.findall("[a-z0-9]+", name.lower()[:_MAX_COMPONENT])
    return "-".join([*parts, hashlib.sha256(name.encode(errors="replace")).hexdigest()[:12]])
