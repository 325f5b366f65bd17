"""The cluster keeps values for a stack's Compose files."""

from collections.abc import Mapping, Sequence
from typing import TypedDict

from shoal.client.engine.errors import OlderEngine
from shoal.client.engine.requests import Engine


def names(engine: Engine, stack: str) -> list[str]:
    """Return the names of a stack's values, sorted."""
    answer: dict[str, list[str]] = engine.get(_path(stack))
    return answer["Names"]


class _Kept(TypedDict):
    Values: dict[str, str]
    Marks: list[str]


def read(engine: Engine, stack: str) -> tuple[dict[str, str], list[str]]:
    """Return a stack's values, and the marks of the project that has set them; none from dockerd."""
    try:
        answer: _Kept = engine.get(f"{_path(stack)}/values")
    except OlderEngine:
        return {}, []
    return answer["Values"], answer["Marks"]


def update(
    engine: Engine,
    stack: str,
    given: Mapping[str, str],
    removed: Sequence[str] = (),
    marks: Sequence[str] = (),
) -> None:
    """Set and remove values, all or none. `marks` replace the stored ones, if there are any."""
    engine.post(_path(stack), {"Set": dict(given), "Remove": list(removed), "Marks": list(marks)})


def _path(stack: str) -> str:
    return f"/shoal/stacks/{stack}/variables"
