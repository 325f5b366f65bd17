"""Tracks a task's health, which decides whether it is replaced, and its readiness, which decides
whether it gets connections."""

import asyncio
from collections.abc import AsyncIterator
from typing import Any

from cluster.errors import NotFound
from cluster.extensions.readiness import Readiness
from cluster.seams import Clock
from netplane.plane import NetPlane
from worker.agent.execution.readiness import ask, turned
from worker.model.container import ContainerState, HealthStatus
from worker.runtime.runtime import Runtime


class ContainerHealth:
    """This tracker follows the health and readiness of containers by id."""

    def __init__(self, runtime: Runtime, network: NetPlane, clock: Clock) -> None:
        self._runtime, self._network, self._clock = runtime, network, clock

    async def first(self, id: str, check: Readiness | None) -> bool | None:
        """Wait for a container's first check result: True if it is healthy and ready, False if it is
        unhealthy, None if it has exited."""
        healthy = await self._first_health(id)
        if not healthy or check is None:
            return healthy
        ready = self._asked(id, check, ready=False)
        return (True, False, None)[await _first(ready, self.unhealthy(id), self._runtime.wait(id))]

    async def _first_health(self, id: str) -> bool | None:
        if not self._checked(id):
            return True
        async for state in self._states(id):
            if not state.running:
                return None
            if state.health.status in (HealthStatus.NONE, HealthStatus.HEALTHY):
                return True
            if state.health.status is HealthStatus.UNHEALTHY:
                return False
        return None

    async def unhealthy(self, id: str) -> None:
        """Return once the health check fails, and remove the container from this node's load balancer."""
        if self._checked(id):
            async for state in self._states(id):
                if state.health.status is HealthStatus.UNHEALTHY:
                    await self._network.withdraw(id)
                    return
        await asyncio.Event().wait()

    async def turned(self, id: str, check: Readiness | None, *, ready: bool) -> None:
        """Return once the container's readiness differs from `ready`, and update this node's load balancer at
        once."""
        if check is None:
            await asyncio.Event().wait()
            return
        await self._asked(id, check, ready=ready)
        await (self._network.withdraw(id) if ready else self._network.restore(id))

    async def _asked(self, id: str, check: Readiness, *, ready: bool) -> None:
        """Return once it is the opposite. Its ports of this node alone are open while it is ready."""
        if not ready:
            await self._network.close_ports(id)
        sandbox = self._network.sandboxes().get(id)
        namespace = sandbox.netns if sandbox is not None else None
        await turned(check, ready, lambda: ask(check, self._runtime, id, namespace), self._clock)
        await (self._network.close_ports(id) if ready else self._network.open_ports(id))

    async def _states(self, id: str) -> AsyncIterator[ContainerState]:
        """The container's state now, then each change, until it is removed."""
        changes = self._runtime.watch()
        try:
            yield self._runtime.get(id)[1]
        except NotFound:
            return
        async for changed, state in changes:
            if changed == id:
                if state is None:
                    return
                yield state

    def _checked(self, id: str) -> bool:
        return self._runtime.get(id)[0].healthcheck is not None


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
