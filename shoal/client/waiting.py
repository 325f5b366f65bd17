"""Waits until services have converged, or never will."""

import time
from collections.abc import Callable

from cluster.errors import ShoalError
from shoal.client.convergence import STEPS, Convergence
from shoal.client.engine.errors import RolloutFailed, TimedOut

STABLE_SECONDS = 2.0
"""All tasks must have run for this long before a service counts as stable."""
_POLL_SECONDS = 0.2
_SILENCE_SECONDS = 30
_MAX_SLOTS = 20


def converge(
    look: Callable[[], Convergence],
    timeout: float,
    show: Callable[[Convergence], None] = lambda state: None,
    clock: Callable[[], float] = time.monotonic,
    sleep: Callable[[float], None] = time.sleep,
    stable: float | None = None,
) -> None:
    """Return when the service has stayed converged for `stable` seconds. `show` gets each look.

    A manager that can't answer for a moment, as at a change of leader, only delays the next look.

    Raises:
        RolloutFailed: the service will not converge.
        TimedOut: it has not within `timeout` seconds.
    """
    stable_since: float | None = None
    silent_since: float | None = None
    deadline, stable = clock() + timeout, STABLE_SECONDS if stable is None else stable
    while True:
        try:
            state = look()
            silent_since = None
        except ShoalError as error:
            silent_since = silent_since or clock()
            if error.status < 500 or clock() - silent_since > _SILENCE_SECONDS or clock() > deadline:
                raise
            sleep(_POLL_SECONDS)
            continue
        show(state)
        if state.stopped:
            raise RolloutFailed(f"the service's update has stopped ({state.stopped})")
        if state.stuck:
            raise RolloutFailed(f"the wait has ended: {state.stuck}")
        if not state.done and clock() > deadline:
            raise TimedOut(
                f"waited {timeout:.0f} s: {_missing(state)}. The operation continues in the background"
            )
        stable_since = (stable_since if stable_since is not None else clock()) if state.done else None
        if stable_since is not None and clock() - stable_since >= stable and not state.unproven:
            return
        sleep(_POLL_SECONDS)


def _missing(state: Convergence) -> str:
    """Return how far a service is, and the first slots that it still waits for."""
    behind = [slot for slot in state.slots if slot.steps < len(STEPS)][:_MAX_SLOTS]
    parts = [f"{state.running} out of {state.wanted} tasks are in the desired state"]
    parts += ["an update is under way"] if state.updating else []
    parts += [f"{slot.name} is {slot.state}" + (f" ({slot.error})" if slot.error else "") for slot in behind]
    return "; ".join(filter(None, (*parts, state.trial)))
