"""These functions wait for a service to converge, with a live progress display."""

import math
import time
from collections.abc import Callable, Iterator, Mapping
from typing import TYPE_CHECKING

from shoal.cli.advised import addressed
from shoal.cli.text import plain
from shoal.cli.ways import WayLists
from shoal.client.convergence import STEPS, Convergence
from shoal.client.engine.requests import Engine
from shoal.client.observing import observe, observe_all
from shoal.client.waiting import converge

if TYPE_CHECKING:  # rich takes its time: only who shows something waits for it
    from rich.console import Console, Group

_MAX_ROWS = 20
_BAR = 40


def render(state: Convergence) -> "Group":
    """Render the progress display: an overall line, and one for each of the first slots."""
    from rich.console import Group
    from rich.text import Text

    lines = [Text(f"overall progress: {state.running} out of {state.wanted} tasks")]
    for slot in state.slots[:_MAX_ROWS]:
        filled = _BAR * slot.steps // len(STEPS)
        bar = "━" * filled
        line = Text.assemble(
            f"{plain(slot.name):>12} ",
            (bar, "green" if slot.state == "running" else "cyan"),
            ("━" * (_BAR - filled), "bright_black"),
            f" {plain(slot.state):<10}",
            (f" {plain(slot.node)}", "bright_black"),
            (f"  {plain(slot.error)}" if slot.error else "", "red"),
        )
        line.no_wrap, line.overflow = True, "ellipsis"
        lines.append(line)
    if len(state.slots) > _MAX_ROWS:
        lines.append(Text(f"{'':>12} and {len(state.slots) - _MAX_ROWS} more"))
    if state.trial:
        lines.append(Text(plain(state.trial)))
    return Group(*lines)


def _news(state: Convergence, told: list[str]) -> Iterator[str]:
    """What a log of the way has not said yet: a changed count, and each error once.

    Args:
        told: what has been said, the count first; kept up by this function.
    """
    count = f"{state.running} out of {state.wanted} tasks {'have completed' if state.job else 'run'}"
    if not state.job and (completed := sum(slot.state == "complete" for slot in state.slots)):
        count += f" or have completed ({completed} completed)"
    if told[0] != count:
        told[0] = count
        yield count
    for slot in state.slots:
        if slot.error and slot.error not in told:
            told.append(slot.error)
            how = "is not ready yet" if slot.unready else "waits" if slot.unplaced else "failed"
            yield f"a task {slot.error}" if slot.held else f"a task {how}: {slot.error}"
    if state.trial and state.trial not in told:
        told.append(state.trial)
        yield state.trial


def _ways_out(state: Convergence, told: list[str], ways: WayLists) -> Iterator[str]:
    """Yield the lines on each hold that is not in `told` yet, and add them there."""
    for hold in state.holds:
        if (heading := f"a task is held: {hold['Why']}") not in told:
            told.append(heading)
            yield from map(addressed, (heading, *ways.lines(hold["Ways"])))


def wait(
    look: Callable[[], Convergence],
    console: "Console",
    *,
    timeout: float = math.inf,
    clock: Callable[[], float] = time.monotonic,
    sleep: Callable[[float], None] = time.sleep,
    stable: float | None = None,
    last: str = "done",
) -> None:
    """Show progress while `converge` waits, and then the line `last`. Raises ShoalError."""
    from rich.live import Live

    told, ways = [""], WayLists()
    limit = f" for up to {timeout:.0f} s" if math.isfinite(timeout) else ""
    patience = f"this command waits for a node{limit}; after Ctrl-C the operation continues in the background"

    def show(state: Convergence) -> None:
        if console.is_terminal:
            live.update(render(state), refresh=True)
        else:
            for line in _news(state, told):
                console.print(plain(line), markup=False, highlight=False, soft_wrap=True)
        for line in _ways_out(state, told, ways):
            console.print(plain(line), markup=False, highlight=False, soft_wrap=True)
        if patience not in told and any(slot.unplaced for slot in state.slots):
            told.append(patience)
            console.print(patience, markup=False, highlight=False, soft_wrap=True)

    with Live(console=console, auto_refresh=False, transient=False) as live:
        converge(look, timeout, show, clock, sleep, stable)
        if last:
            console.print(last)


def wait_for_service(engine: Engine, service_id: str, *, quiet: bool, rollback: bool = False) -> None:
    """Wait for a service, with progress on standard error unless `quiet`; Ctrl-C ends only the wait."""
    _wait_for(lambda: observe(engine, service_id, rollback=rollback), quiet=quiet)


def wait_for_services(
    engine: Engine, services: Mapping[str, str], *, quiet: bool, timeout: float = math.inf
) -> None:
    """Wait for several services together; `services` maps names to ids."""
    _wait_for(lambda: observe_all(engine, services), quiet=quiet, timeout=timeout)


def display(*, quiet: bool = False) -> "Console":
    """Return the console on which `wait` shows progress: standard error."""
    from rich.console import Console

    return Console(stderr=True, quiet=quiet)


def _wait_for(look: Callable[[], Convergence], *, quiet: bool, timeout: float = math.inf) -> None:
    console = display(quiet=quiet)
    try:
        wait(look, console, timeout=timeout)
    except KeyboardInterrupt:
        console.print("the operation continues in the background; `shoal service ps` shows its progress")
