"""Adapters for the playground and the demo."""

from collections.abc import Callable
from pathlib import Path
from typing import Annotated

from shoal.tools.demo.waiting import wait
from shoal.tools.playground import processes
from shoal.tools.playground.boxes import Boxes
from shoal.tools.playground.layout import Layout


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
    from shoal.tools.demo.main import demo  # it needs rich

    demo.main()
