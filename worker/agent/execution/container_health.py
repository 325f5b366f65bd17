"""Tracks a task's health and its readiness. Both decide whether it gets connections; its health may also
have it replaced."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Any

from cluster.errors import NotFound
from cluster.extensions.readiness import Readiness
from cluster.seams import Clock
from cluster.states import TaskReason
from cluster.values.task_output import quoted
from netplane.plane import NetPlane
from worker.agent.execution.readiness import ask, turned
from worker.agent.executor import Obstacle, ObstacleSink, ignore_obstacle
from worker.model.container import ContainerState, Health, HealthStatus
from worker.runtime.runtime import Runtime


class ContainerHealth:
    """This tracker follows the health and readiness of containers by id."""

    def __init__(self, runtime: Runtime, network: NetPlane, clock: Clock) -> None:
        self._runtime, self._network, self._clock = runtime, network, clock

    async def first(
        self,
        id: str,
        check: Readiness | None,
        listens: Callable[[], Awaitable[None]] | None = None,
        blocked: ObstacleSink = ignore_obstacle,
        *,
        stays: bool = False,
        standby: bool = False,
    ) -> bool | None:
        """Wait until a container is healthy, `listens` and is ready, and return True. Return None if it has
        exited, and False if it is unhealthy, unless it `stays`. A `standby` need not be ready."""
        healthy = await self._first_health(id, blocked, stays=stays, opens=check is None)
        if not healthy or (check is None and listens is None):
            return healthy

        async def ready() -> None:
            if listens is not None:
                await listens()
            if check is not None and not standby:
                await self._asked(id, check, ready=False)

        sick = asyncio.Event().wait() if stays else self.unhealthy(id, blocked)
        verdict = (True, False, None)[await _first(ready(), sick, self._runtime.wait(id))]
        return verdict and await self._first_health(id, blocked, stays=stays, opens=not standby)

    async def _first_health(self, id: str, blocked: ObstacleSink, *, stays: bool, opens: bool) -> bool | None:
        """`opens`: its host ports wait for no readiness check."""
        if not self._checked(id):
            return True
        async for state in self._health_changes(id):
            if not state.running:
                return None
            obstacle = _obstacle(state.health)
            if stays and opens:
                await (self._network.close_ports(id) if obstacle else self._network.open_ports(id))
            blocked(obstacle)
            if state.health.status in (HealthStatus.NONE, HealthStatus.HEALTHY):
                return True
            if state.health.status is HealthStatus.UNHEALTHY and not stays:
                return False
        return None

    async def unhealthy(self, id: str, blocked: ObstacleSink = ignore_obstacle) -> None:
        """Return once the health check fails, and remove the container from this node's load balancer."""
        if self._checked(id):
            async for state in self._states(id):
                if obstacle := _obstacle(state.health):
                    await self._network.withdraw(id)
                    return blocked(obstacle)
        await asyncio.Event().wait()

    async def follow(self, id: str, blocked: ObstacleSink, *, ready: bool) -> None:
        """Keep a container out of this node's traffic whenever its health check fails. Never returns."""
        if self._checked(id):
            async for state in self._health_changes(id):
                if not state.running:
                    break
                obstacle = _obstacle(state.health)
                await self._admit(id, serves=ready and obstacle is None)
                blocked(obstacle)
        await asyncio.Event().wait()

    async def turned(self, id: str, check: Readiness | None, *, ready: bool) -> None:
        """Return once the container's readiness differs from `ready`, and update this node's load balancer at
        once."""
        if check is None:
            await asyncio.Event().wait()
            return
        await self._asked(id, check, ready=ready)

    async def _admit(self, id: str, *, serves: bool) -> None:
        """Open or close this node's load balancer and host ports for a container."""
        await (self._network.open_ports(id) if serves else self._network.close_ports(id))
        await (self._network.restore(id) if serves else self._network.withdraw(id))

    async def _asked(self, id: str, check: Readiness, *, ready: bool) -> None:
        """Return once it is the opposite. Its ports of this node alone are open while it is ready."""
        if not ready:
            await self._network.close_ports(id)
        sandbox = self._network.sandboxes().get(id)
        namespace = sandbox.netns if sandbox is not None else None
        await turned(check, ready, lambda: ask(check, self._runtime, id, namespace), self._clock)
        await self._admit(id, serves=not ready and _obstacle(self._runtime.get(id)[1].health) is None)

    async def _health_changes(self, id: str) -> AsyncIterator[ContainerState]:
        """The states in which the health has changed, or the failures in a row have doubled: a check whose
        output differs each time must not cost the managers a write each time."""
        check, before = self._runtime.get(id)[0].healthcheck, None
        async for state in self._states(id):
            doublings = (state.health.failing_streak // check.retries).bit_length() if check else 0
            if (now := (state.running, state.health.status, doublings)) != before:
                before = now
                yield state

    async def _states(self, id: str) -> AsyncIterator[ContainerState]:
        """The container's state now, then each change, until it is removed."""
        changes = self._runtime.watch(id)
        try:
            yield self._runtime.get(id)[1]
        except NotFound:
            return
        async for _, state in changes:
            if state is None:
                return
            yield state

    def _checked(self, id: str) -> bool:
        return self._runtime.get(id)[0].healthcheck is not None


def _obstacle(health: Health) -> Obstacle | None:
    if health.status is not HealthStatus.UNHEALTHY:
        return None
    quote = quoted("the check", health.log[-1].output.encode()) if health.log else ""
    return Obstacle(TaskReason.UNHEALTHY, "the container is unhealthy", quote)


async def _first(*work: Any) -> int:
    """Which of them is done first; the others are cancelled."""
    futures = [asyncio.ensure_future(each) for each in work]
    try:
        await asyncio.wait(futures, return_when=asyncio.FIRST_COMPLETED)
        number = next(number for number, future in enumerate(futures) if future.done())
        futures[number].result()
        return number
    finally:
        for future in futures:
            future.cancel()
