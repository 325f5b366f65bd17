"""These functions wait for a service to converge, with a live progress display."""

import math
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from typing import TYPE_CHECKING

from cluster.errors import NotFound, ShoalError
from shoal.cli.text import plain
from shoal.client.convergence import STEPS, Convergence, combined, measure
from shoal.client.engine.requests import Engine, Json
from shoal.client.task_ends import is_job, is_retired, newest_tasks, slot_key

if TYPE_CHECKING:  # rich takes its time: only who shows something waits for it
    from rich.console import Console, Group

STABLE_SECONDS = 2.0
"""All tasks must have run for this long before a service counts as stable."""

Unproven = Callable[[Json, list[Json]], bool]
"""This tells whether a service with these tasks has yet to show that it keeps running."""

_POLL_SECONDS = 0.2
_MAX_ROWS = 20
_BAR = 40


def service_and_tasks(engine: Engine, service_id: str) -> tuple[Json, list[Json]]:
    """Return a service with its status, and the tasks of its present spec.

    A task from before a rollback has that spec, too; it is left out while its slot has a newer one of
    another.
    """
    matching = engine.get("/services", filters={"id": [service_id]}, status=True)
    service: Json = matching[0] if matching else engine.get(f"/services/{service_id}")
    tasks = engine.get("/tasks", filters={"service": [service_id], "_up-to-date": ["true"]})
    if is_job(service) or not any(map(is_retired, newest_tasks(service, tasks).values())):
        return service, tasks
    ids = {task["ID"] for task in tasks}
    newest = newest_tasks(service, engine.get("/tasks", filters={"service": [service_id]}))
    current = {key for key, task in newest.items() if task["ID"] in ids}
    return service, [task for task in tasks if not is_retired(task) or slot_key(service, task) in current]


@contextmanager
def naming_removal(name: str) -> Iterator[None]:
    """Turn the engine's "not found" for an awaited service into an error that says what happened."""
    try:
        yield
    except ShoalError as error:
        if error.status != NotFound.status:
            raise
        raise NotFound(f"service {name} was removed while this command waited for it") from error


def observe(
    engine: Engine, service_id: str, *, rollback: bool = False, unproven: Unproven | None = None
) -> Convergence:
    """Return the service's current convergence, or that of its rollback if one was asked for.

    Raises:
        EngineError: the service is gone, or the cluster can't answer.
    """
    service, tasks = service_and_tasks(engine, service_id)
    nodes = {node["ID"]: node for node in engine.get("/nodes")}
    state = measure(service, tasks, nodes, rollback=rollback)
    return replace(state, unproven=unproven(service, tasks)) if unproven else state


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
    for error in {slot.error for slot in state.slots if slot.error}.difference(told):
        told.append(error)
        yield f"a task {error}" if error.startswith("waits for ") else f"a task failed: {error}"
    if state.trial and state.trial not in told:
        told.append(state.trial)
        yield state.trial


def _missing(state: Convergence) -> str:
    """Return how far a service is, and the first slots that it still waits for."""
    behind = [slot for slot in state.slots if slot.steps < len(STEPS)][:_MAX_ROWS]
    words = [f"{state.running} out of {state.wanted} tasks are as asked"]
    words += ["an update is under way"] if state.updating else []
    words += [f"{slot.name} is {slot.state}" + (f" ({slot.error})" if slot.error else "") for slot in behind]
    return "; ".join(filter(None, (*words, state.trial)))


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
    """Show progress until the service has stayed converged for `stable` seconds, and then the line `last`.

    A manager that can't answer for a moment, as at a change of leader, only delays the next look.

    Raises:
        ShoalError: the service will not converge, or has not within `timeout` seconds; says why.
    """
    from rich.live import Live

    stable_since: float | None = None
    silent_since: float | None = None
    told: list[str] = [""]
    deadline, stable = clock() + timeout, STABLE_SECONDS if stable is None else stable
    with Live(console=console, auto_refresh=False, transient=False) as live:
        while True:
            try:
                state = look()
                silent_since = None
            except ShoalError as error:
                if error.status < 500:
                    raise
                silent_since = silent_since or clock()
                if clock() - silent_since > 30 or clock() > deadline:
                    raise
                sleep(_POLL_SECONDS)
                continue
            if console.is_terminal:
                live.update(render(state), refresh=True)
            else:
                for line in _news(state, told):
                    console.print(plain(line), markup=False, highlight=False, soft_wrap=True)
            if state.stopped:
                raise ShoalError(f"the service's update has stopped ({state.stopped})")
            if state.stuck:
                raise ShoalError(f"the wait has ended: {state.stuck}")
            if not state.done and clock() > deadline:
                raise ShoalError(f"waited {timeout:.0f} s: {_missing(state)}. The cluster goes on with it")
            stable_since = (stable_since if stable_since is not None else clock()) if state.done else None
            if stable_since is not None and clock() - stable_since >= stable and not state.unproven:
                if last:
                    console.print(last)
                return
            sleep(_POLL_SECONDS)


def wait_for_service(engine: Engine, service_id: str, *, quiet: bool, rollback: bool = False) -> None:
    """Wait for a service, with progress on standard error unless `quiet`; Ctrl-C ends only the wait."""
    _wait_for(lambda: observe(engine, service_id, rollback=rollback), quiet=quiet)


def wait_for_services(
    engine: Engine,
    services: Mapping[str, str],
    *,
    quiet: bool,
    timeout: float = math.inf,
    unproven: Unproven | None = None,
) -> None:
    """Wait for several services together; `services` maps names to ids."""

    def see(name: str) -> Convergence:
        with naming_removal(name):
            return observe(engine, services[name], unproven=unproven)

    _wait_for(lambda: combined({name: see(name) for name in services}), quiet=quiet, timeout=timeout)


def display(*, quiet: bool = False) -> "Console":
    """Return the console on which `wait` shows progress: standard error."""
    from rich.console import Console

    return Console(stderr=True, quiet=quiet)


def _wait_for(look: Callable[[], Convergence], *, quiet: bool, timeout: float = math.inf) -> None:
    console = display(quiet=quiet)
    try:
        wait(look, console, timeout=timeout)
    except KeyboardInterrupt:
        console.print("the cluster goes on with it; `shoal service ps` shows how far it is")
