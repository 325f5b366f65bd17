"""How a bug is planted in the real code, and how seeds are searched for one that sees it."""

import inspect
import textwrap
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from typing import Any

from tests.simulator.scenario import simulate

Patch = tuple[Any, str, Any]


class StalePlant(Exception):
    """The code has changed, and a planted bug no longer fits it."""

    def __init__(self, why: str) -> None:
        super().__init__(why)
        self.add_note("Adapt the bug in tests/simulator/planted.py to the code as it is now.")


@dataclass(frozen=True)
class Plant:
    """A bug, and what shows it soonest: which kinds of faults, for how many virtual seconds, how many times
    as many operations of the clients, and which clients."""

    patches: Callable[[], list[Patch]]
    faults: frozenset[str] = frozenset()
    busy: float = 15.0
    haste: float = 1.0
    parts: frozenset[str] = frozenset()
    first: int = 1
    """The search begins with this seed. One that has seen the bug saves time; any other does no harm."""
    seen_as: str = ""
    """Only a broken promise with these words counts."""


def original(owner: Any, name: str) -> Any:
    """Return the attribute of a module or class that a bug replaces."""
    if not hasattr(owner, name):
        raise StalePlant(f"{owner.__name__} has no {name} any more")
    return getattr(owner, name)


def rewritten(owner: Any, name: str, old: str, new: str) -> Patch:
    """Return a patch that replaces one piece of a function's source."""
    function = original(owner, name)
    source = textwrap.dedent(inspect.getsource(function))
    if (count := source.count(old)) != 1:
        raise StalePlant(f"{owner.__name__}.{name} has {old!r} {count} times, not once:\n{source}")
    scope: dict[str, Any] = {}
    exec(
        compile(source.replace(old, new), function.__code__.co_filename, "exec"), function.__globals__, scope
    )
    return owner, name, scope[name]


@contextmanager
def planted(plant: Plant) -> Iterator[None]:
    """Patch the code with a bug for the time of the block."""
    with ExitStack() as stack:
        for owner, name, value in plant.patches():
            stack.callback(setattr, owner, name, original(owner, name))
            setattr(owner, name, value)
        yield


def search(plant: Plant, seeds: range) -> tuple[int, str] | None:
    """Return the first of the seeds that sees a bug, with the promise that it found broken."""
    with planted(plant):
        for seed in seeds:
            result = simulate(
                seed, kinds=plant.faults, busy_for=plant.busy, haste=plant.haste, parts=plant.parts
            )
            if "Traceback (most recent call last)" in result.violation:
                raise StalePlant(f"seed {seed} crashes, which proves nothing of a check: {result.violation}")
            if result.violation and plant.seen_as in result.violation:
                return seed, result.violation.splitlines()[0]
    return None
