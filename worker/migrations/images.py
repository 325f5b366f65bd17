"""Steps for the catalog of images."""

from contextlib import suppress
from pathlib import Path

from msgspec.structs import replace

from cluster.errors import InvalidArgument, NotFound
from cluster.values.cluster_images import is_cluster_image
from cluster.values.reference import is_digest
from cluster.values.stack_label import STACK
from worker.agent.state import AgentState
from worker.images.catalog import Catalog
from worker.migrations.changes import Change, Write

_CATALOG = "images/images.json"
_SIGNS_OF_KNOWN_LOGINS = ("memory-reserve-default", "format")
"""0.5.0 puts the first file into the data roots that it makes. The second follows the first migration."""


def drop_tags_that_are_ids(data_root: Path) -> list[Change]:
    """Early versions took a tag such as `sha256:…`, which would hide the image with that id."""
    catalog = Catalog(data_root / _CATALOG)
    catalog.load()
    tags = [(each.id, tag) for each in catalog.all() for tag in each.tags]
    wrong = [(id, tag) for id, tag in tags if is_digest(tag.removeprefix("docker.io/library/"))]
    for id, tag in wrong:
        catalog.unname(id, tag)
    return [Write(data_root / _CATALOG, catalog.snapshot())] if wrong else []


def close_images_of_unknown_login(data_root: Path) -> list[Change]:
    """Make private, once, the images from registries that may have been pulled with a login.

    Before 0.3.0 no pull noted its login, and later versions store such an image like a public one. So a team
    must now ask its registry, which makes a public image everybody's again. A stack whose tasks have the
    image here keeps it, as the registry may be gone.
    """
    if any((data_root / name).exists() for name in _SIGNS_OF_KNOWN_LOGINS):
        return []
    catalog = Catalog(data_root / _CATALOG)
    catalog.load()
    users = _stacks_by_image(data_root, catalog)
    closed = {
        each.id: replace(each, private_to=tuple(sorted(users.get(each.id, ()))))
        for each in catalog.all()
        if each.private_to is None and each.digests and not each.parent
        if not any(map(is_cluster_image, each.digests))
    }
    catalog.restore(catalog.copy() | closed)
    return [Write(data_root / _CATALOG, catalog.snapshot())] if closed else []


def _stacks_by_image(data_root: Path, catalog: Catalog) -> dict[str, set[str]]:
    stacks: dict[str, set[str]] = {}
    for each in AgentState(data_root / "swarm" / "worker").read():
        spec, stack = each.task.spec.container_spec, each.task.service_labels.get(STACK)
        if spec is None or not stack:
            continue
        for name in (spec.image, *(mount.source for mount in spec.mounts or () if mount.type == "image")):
            with suppress(NotFound, InvalidArgument):
                stacks.setdefault(catalog.find(name).id, set()).add(stack)
    return stacks
