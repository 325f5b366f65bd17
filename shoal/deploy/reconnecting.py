"""A step of a deployment is repeated when the connection or the managers' leader is lost amid it."""

import time
from collections.abc import Callable
from typing import TypeVar

from cluster.errors import ShoalError, Unavailable
from shoal.client.stacks.deployments import HICCUP_SECONDS

T = TypeVar("T")
TIMEOUT_SECONDS = 60.0
_PAUSE_SECONDS = 1.0
_MAX_ATTEMPTS = 60


class Disconnected(Unavailable):
    """The cluster has not answered for so long that the deployment ends."""


def reconnecting(
    step: Callable[[], T],
    tell: Callable[[str], None],
    clock: Callable[[], float] = time.monotonic,
    sleep: Callable[[float], None] = time.sleep,
) -> T:
    """Return the result of a step that may be repeated. Raises Disconnected after a minute of failures."""
    began, failure, told = None, "", False
    for _ in range(_MAX_ATTEMPTS):
        try:
            return step()
        except ShoalError as error:
            if error.status != Unavailable.status or isinstance(error, Disconnected):
                raise
            failure = str(error)
        began = clock() if began is None else began
        if clock() - began >= TIMEOUT_SECONDS:
            break
        if not told and clock() - began >= HICCUP_SECONDS:
            tell(f"{failure}; trying again")
            told = True
        sleep(_PAUSE_SECONDS)
    raise Disconnected(f"{failure}. Changes made so far are kept. Run the same command to resume")
