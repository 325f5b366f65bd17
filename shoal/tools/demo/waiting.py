"""The demo waits as long as there is progress, since a step may take seconds or minutes."""

import time
from collections.abc import Callable

from cluster.errors import ShoalError

POLL_SECONDS = 0.05


class StepFailed(ShoalError):
    """A step of the demo failed its check."""


def check(condition: bool, what: str) -> None:
    """Raise StepFailed unless the condition holds."""
    if not condition:
        raise StepFailed(what)


def wait(
    what: str,
    look: Callable[[], object],
    patience: float,
    *,
    now: Callable[[], float] = time.monotonic,
    sleep: Callable[[float], None] = time.sleep,
) -> float:
    """Wait until `look` returns True, and return the seconds taken. Any other value shows progress.

    Args: patience: for how many seconds that may stay the same.

    Raises:
        StepFailed: nothing has changed for so long, or `look` itself raises it.
    """
    begun = changed = now()
    seen: object = None
    while (state := _state(look)) is not True:
        if state != seen:
            seen, changed = state, now()
        elif now() - changed > patience:
            raise StepFailed(f"{what}: nothing has changed for {patience:.0f} s, and it is not so yet")
        sleep(POLL_SECONDS)
    return now() - begun


def _state(look: Callable[[], object]) -> object:
    try:
        return look()
    except StepFailed:
        raise
    except ShoalError as error:
        return str(error)  # a manager that is just losing its leader answers 503: ask again
