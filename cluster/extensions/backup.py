"""A service may leave volumes out of scheduled backups, such as a cache."""

from collections.abc import Iterator
from posixpath import normpath

from cluster.errors import InvalidArgument
from cluster.extensions.options import Extension, Form, Option, Who
from cluster.spec import Mount, ServiceSpec


def _paths(text: str) -> tuple[str, ...]:
    paths = tuple(filter(None, map(str.strip, text.split(","))))
    if not paths or not all(path.startswith("/") for path in paths):
        raise InvalidArgument(
            f"write the paths at which the volumes are mounted, such as /cache, not {text!r}"
        )
    return tuple(map(normpath, paths))


def excludes(spec: ServiceSpec, mount: Mount) -> bool:
    """Tell whether a service leaves the volume of one of its mounts out of backups."""
    return normpath(mount.target) in (EXCLUDE.get(spec.labels) or ())


def _doubts(spec: ServiceSpec) -> Iterator[str]:
    container = spec.task_template.container_spec
    targets = {normpath(mount.target) for mount in (container.mounts if container else None) or ()}
    for path in EXCLUDE.get(spec.labels) or ():
        if path not in targets:
            yield f"label {EXCLUDE.label}: no volume is mounted at {path!r}, so nothing is left out for it"


EXCLUDE = Option(
    "shoal.backup.exclude", _paths, "Mount path of a volume that backups leave out", "/cache", form=Form.LIST
)
BACKUP = Extension("Backups", "how-to/backup.md#what-is-backed-up", [EXCLUDE], who=Who.TEAM, doubts=_doubts)
