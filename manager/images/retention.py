"""This pure function says which images of the revision history are kept for rollbacks."""

from collections.abc import Iterator
from typing import NamedTuple

from cluster.extensions.keep_images import keep_images
from cluster.objects import AuditRecord, Service
from cluster.objects.cluster_image import images_of
from cluster.rbac import STACK
from cluster.spec import ServiceSpec
from cluster.values.cluster_images import DOMAIN
from manager.audit.previous_specs import specified
from manager.store import View

_MARK = DOMAIN.encode()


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
