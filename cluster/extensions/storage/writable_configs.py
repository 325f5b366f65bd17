"""Writable configs are real files that a task may change, as the files that Compose binds are.

Both options list the paths of configs in the container. `%2C` stands for a comma, as in a URL.
"""

import re
from collections.abc import Iterator
from urllib.parse import quote, unquote

from cluster.errors import InvalidArgument
from cluster.extensions.options import Extension, Form, Option, Who
from cluster.spec import ContainerSpec, ServiceSpec

_BOUND_FILE = re.compile(r".*[._][0-9a-f]{8}")


def is_bound_file(name: str) -> bool:
    """Return whether a config or secret is named as a project's bound file is: with the hash of its path."""
    return _BOUND_FILE.fullmatch(name) is not None


def list_item(path: str) -> str:
    """Return a path as an item of these lists."""
    return quote(path, errors="surrogateescape")


def _paths(text: str) -> tuple[str, ...]:
    paths = tuple(unquote(each.strip(), errors="surrogateescape") for each in text.split(","))
    if not all(path.startswith("/") and ".." not in path.split("/") for path in paths):
        raise InvalidArgument(f"write the absolute paths of configs, without `..`, not {text!r}")
    return paths


SEED = Option(
    "shoal.configs.seed",
    _paths,
    "Path of a config inside a local volume. The config is copied into the volume when the file is "
    "missing or the config has changed",
    "/config/app.ini",
    form=Form.LIST,
    on_nodes=True,
)
PRIVATE = Option(
    "shoal.configs.private",
    _paths,
    "Path of a config that tasks may modify. Each task has its own copy, which lasts as long as the "
    "container's files",
    "/etc/app.ini",
    form=Form.LIST,
    on_nodes=True,
)


def _warnings(spec: ServiceSpec) -> Iterator[str]:
    container = spec.task_template.container_spec or ContainerSpec()
    targets = {"/" + each.file.name.removeprefix("/") for each in container.configs or () if each.file}
    # A deployment lists a writable bound file here, even if the file stays a secret from an earlier release.
    secrets = container.secrets or ()
    targets |= {each.file.name for each in secrets if each.file and is_bound_file(each.secret_name)}
    for option in (SEED, PRIVATE):
        for path in option.get(spec.labels) or ():
            if path not in targets:
                yield f"label {option.label} has no effect on {path!r}: the service has no config there"


WRITABLE_CONFIGS = Extension(
    "Writable configs",
    "reference/compose.md#writable-files",
    [SEED, PRIVATE],
    who=Who.TEAM,
    doubts=_warnings,
    replaces_tasks=True,
)
