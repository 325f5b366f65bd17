"""Restart policies decide whether and after what delay a container restarts, by dockerd's rules."""

import asyncio
from collections.abc import Awaitable, Callable

from cluster.cancellation import cancel_and_wait
from cluster.errors import InvalidArgument
from cluster.seams import MILLISECOND, SECOND, Clock
from worker.containers.request import RestartPolicy
from worker.model.container import ContainerState

FIRST_DELAY = 100 * MILLISECOND
MAX_DELAY = 60 * SECOND
BACKOFF_RESET = 10 * SECOND
"""After a container has run this long, its restart backoff starts over."""


def check_policy(policy: RestartPolicy, *, auto_remove: bool) -> None:
    """Refuse a policy that makes no sense, in dockerd's words."""
    name, count = policy.name, policy.maximum_retry_count
    if name not in ("", "no", "always", "unless-stopped", "on-failure"):
        raise InvalidArgument(
            f"invalid restart policy: unknown policy '{name}'; use one of 'no', 'always', 'on-failure', or "
            "'unless-stopped'"
        )
    if name != "on-failure" and count:
        raise InvalidArgument(
            "invalid restart policy: maximum retry count can only be used with 'on-failure'"
        )
    if count < 0:
        raise InvalidArgument("invalid restart policy: maximum retry count cannot be negative")
    if auto_remove and name not in ("", "no"):
        raise InvalidArgument("can't create 'AutoRemove' container with restart policy")


def restarts(policy: RestartPolicy, state: ContainerState, *, stopped_by_user: bool) -> bool:
    """Return whether the policy restarts a container that has exited."""
    match policy.name:
        case "always" | "unless-stopped":
            return not stopped_by_user
        case "on-failure":
            left = not policy.maximum_retry_count or state.restarts < policy.maximum_retry_count
            return state.exit_code != 0 and left and not stopped_by_user
    return False


def restarts_with_daemon(
    policy: RestartPolicy, state: ContainerState, *, stopped_by_user: bool, stopped_with_machine: bool = False
) -> bool:
    """Return whether an exited container starts with the daemon; `always` includes stopped ones, and
    `on-failure` those that a shutdown has interrupted."""
    if stopped_with_machine and policy.name == "on-failure":
        return not stopped_by_user
    started = state.started_at > 0
    return started and restarts(policy, state, stopped_by_user=stopped_by_user and policy.name != "always")


def next_delay(before: int, ran: int) -> int:
    """Return the backoff in ns after a run of `ran` ns; `before` is the last delay, 0 for none."""
    return FIRST_DELAY if not before or ran > BACKOFF_RESET else min(2 * before, MAX_DELAY)


class Restarts:
    """This scheduler holds the containers that wait for their restart."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._delays: dict[str, int] = {}
        self._waiting: dict[str, asyncio.Task[None]] = {}

    def waiting(self, id: str) -> bool:
        """Return whether a container waits for its restart."""
        return id in self._waiting

    def schedule(self, id: str, ran: int, restart: Callable[[], Awaitable[None]]) -> None:
        """Call `restart` after the delay that is due."""
        delay = self._delays[id] = next_delay(self._delays.get(id, 0), ran)
        self._waiting[id] = asyncio.create_task(self._later(id, delay, restart))

    def at_once(self, id: str, restart: Callable[[], Awaitable[None]]) -> None:
        """Call `restart` now. The container counts as one that waits until that is done."""
        self._waiting[id] = asyncio.create_task(self._later(id, 0, restart))

    async def _later(self, id: str, delay: int, restart: Callable[[], Awaitable[None]]) -> None:
        try:
            await self._clock.sleep(delay)
            await restart()
        finally:
            if self._waiting.get(id) is asyncio.current_task():
                del self._waiting[id]

    def cancel(self, id: str) -> bool:
        """Cancel a pending restart and reset the backoff; return whether one was pending."""
        self._delays.pop(id, None)
        task = self._waiting.pop(id, None)
        if task is None or task is asyncio.current_task():
            return False
        task.cancel()
        return True

    async def close(self) -> None:
        """Cancel all pending restarts."""
        tasks = list(self._waiting.values())
        await cancel_and_wait(*tasks)
