"""Tells from evidence which engine a service or a container runs."""

import re
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from cluster.databases.table import ENGINES, Engine
from cluster.extensions.database import KIND
from cluster.extensions.options import Labels
from cluster.spec import ContainerSpec, TaskSpec

_BY_KIND = {kind: engine for engine in ENGINES for kind in engine.kinds}
_BY_IMAGE = {image: engine for engine in ENGINES for image in engine.images}
_BY_PROGRAM = {program: engine for engine in ENGINES for program in engine.programs}
_COMMAND = re.compile(
    r"(?:^|[;&\n]|\bexec |sh -\w*c |entrypoint(?:\.sh)? | -- ) ?(?:/[\w./-]*/)?"
    rf"({'|'.join(_BY_PROGRAM)})(?!\S)"
)
"""This matches a program where a command begins, so not in `pg_dump -h postgres`."""


class Recognised(NamedTuple):
    """A service runs this engine. `reason` is a clause for users, such as "its image is postgres"."""

    engine: Engine
    reason: str


def engine_of(spec: TaskSpec, labels: Labels, reported: Iterable[str] = ()) -> Recognised | None:
    """Return the engine that a service runs; None for a client or any other program.

    `reported` are the values of its tasks' `TaskStatus.databases`. The spec is asked before them, so that
    the reason stays the same once the service runs.
    """
    if kind := KIND.get(labels):
        return Recognised(_BY_KIND[kind], f"its label {KIND.label} says so") if kind in _BY_KIND else None
    container = spec.container_spec or ContainerSpec()
    image = image_name(container.image)
    programs = _COMMAND.findall(" ".join(command_of(container)))
    if engine := _BY_IMAGE.get(image):
        if _keeps_default_program(container) or set(programs) & set(engine.programs):
            return Recognised(engine, f"its image is {image}")
    if programs:
        return Recognised(_BY_PROGRAM[programs[0]], f"its command starts {programs[0]}")
    names = set(reported)
    found = (Recognised(each, "its node found the server's files") for each in ENGINES if each.name in names)
    return next(found, None)


def image_name(reference: str) -> str:
    """Return an image's name without registry, owner, tag and digest."""
    return reference.partition("@")[0].rpartition("/")[2].partition(":")[0]


def command_of(container: ContainerSpec) -> Sequence[str]:
    """Return the words that a spec puts in place of its image's entrypoint and command."""
    return [*(container.command or ()), *(container.args or ())]


def _keeps_default_program(container: ContainerSpec) -> bool:
    """The official entrypoints pass options, and Redis' also a configuration file, on to the server."""
    first = next(iter(container.args or ()), "-")
    return not container.command and (first.startswith("-") or first.endswith(".conf"))
