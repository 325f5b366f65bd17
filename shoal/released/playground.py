"""Adapters for the playground and the demo."""

from collections.abc import Callable
from pathlib import Path
from typing import Annotated

from shoal.demo.waiting import wait
from shoal.playground import processes
from shoal.playground.boxes import Boxes
from shoal.playground.layout import Layout


def boxes(self: Boxes, layout: Layout) -> None:
    Boxes.__init__(self, layout, lambda _: None)


def kill(
    directory: Path, box: Annotated[str | None, lambda name: not str(name).startswith("shoal-")] = None
) -> int:
    """Today's second argument is the playground's cgroup."""
    cgroup = Layout(directory).cgroup
    return processes.kill(directory, f"{cgroup}/{box}" if box else cgroup, box)


def wait_for(what: str, condition: Callable[[], bool], timeout: float) -> float:
    return wait(what, lambda: bool(condition()), timeout)


def demo() -> None:
    from shoal.demo.main import demo  # it needs rich

    demo.main()
