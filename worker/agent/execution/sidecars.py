"""Runs a follower's container inside the network namespace of its owner's container (`manager.sidecars`).

Invariant: a follower's program runs only while its owner's program does. The owner may be a VPN, whose tunnel
is all that keeps the follower's packets from the ordinary default route. So a follower starts after its owner
has had time for the tunnel, and stops before the owner gets its stop signal. If the owner crashes, its
sandbox is removed at once, which leaves the followers without any link until they have stopped.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, nullcontext, suppress

from msgspec.structs import replace

from cluster.errors import NotFound
from cluster.extensions.sidecar import owner_of
from cluster.objects import Task
from cluster.seams import MILLISECOND, SECOND, Clock
from cluster.values.container_ids import container_id
from cluster.values.stack_label import STACK
from netplane.plane import NetPlane
from worker.agent.execution.container_health import ContainerHealth
from worker.agent.executor import OwnerGone
from worker.model.container import ContainerConfig, HealthStatus
from worker.runtime.runtime import Runtime

TUNNEL_TIME = 5 * SECOND
"""An owner that can change its network, and has no health check, gets so long to set up a tunnel."""
_POLL = 100 * MILLISECOND


class Sidecars:
    """Pairs this node's followers with their owners. `stop` ends the container of a follower's task."""

    def __init__(
        self,
        runtime: Runtime,
        network: NetPlane,
        health: ContainerHealth,
        clock: Clock,
        stop: Callable[[Task], Awaitable[object]],
    ) -> None:
        self._runtime, self._network, self._health, self._clock = runtime, network, health, clock
        self._stop = stop
        self._followers: dict[str, Task] = {}
        """The tasks of the followers that have started, by the ids of their containers."""
        self._leaving: set[str] = set()
        """These containers are about to stop, and take no more followers."""
        self._ended_for_owner: set[str] = set()
        self._joining: dict[str, asyncio.Lock] = {}
        """An owner's lock is held while a follower starts in its network."""

    async def await_owner(self, task: Task, waits: Callable[[str], None]) -> None:
        """Return when a follower may start. `waits` is told what the follower is waiting for."""
        while (wanted := owner_of(task.service_labels)) is not None:
            if (owner := self._owner(task)) is None:
                awaited = "to start"
            elif not self._is_prepared(owner, must_be_healthy=wanted.must_be_healthy):
                awaited = "to be healthy" if owner.healthcheck else "to set up its network"
            else:
                return
            waits(f"waiting for {wanted.name} {awaited}")
            if owner is not None and owner.healthcheck:
                await self._health.hurry(owner.id)
            await self._clock.sleep(_POLL)

    @asynccontextmanager
    async def joined(self, task: Task) -> AsyncIterator[None]:
        """Give a follower's container its owner's network, and keep the owner while the caller starts it.

        Does nothing for any other task. Raises OwnerGone.
        """
        if (wanted := owner_of(task.service_labels)) is None:
            yield
            return
        owner = self._owner(task)
        if owner is None or not self._is_prepared(owner, must_be_healthy=wanted.must_be_healthy):
            raise OwnerGone
        async with self._joining.setdefault(owner.id, asyncio.Lock()):
            if owner.id in self._leaving:
                raise OwnerGone
            config = self._runtime.get(container_id(task.id))[0]
            await self._runtime.reconfigure(
                replace(
                    config,
                    network_of=owner.id,
                    netns=owner.netns,
                    hostname=owner.hostname,
                )
            )
            self._followers[config.id] = task
            self._leaving.discard(config.id)
            self._ended_for_owner.discard(config.id)
            yield

    async def adopt(self, task: Task) -> None:
        """Note a running follower after a restart of the daemon, and stop it if its owner has gone since."""
        config = self._runtime.get(container_id(task.id))[0]
        if config.network_of:
            self._followers[config.id] = task
            if not self._runs(config.network_of):
                await self._network.remove_sandbox(config.network_of)
                self._leaving.add(config.network_of)
            if config.network_of in self._leaving:
                await self.stop_followers(config.network_of)

    async def stop_followers(self, owner_id: str) -> None:
        """Stop the followers of a container, and return when they have ended. Safe to repeat."""
        self._leaving.add(owner_id)
        # A follower that is just being started must be among those that are stopped.
        async with self._joining.get(owner_id, nullcontext()):
            running = [id for id in self._followers if self._runs(id)]
        own = [id for id in running if self._runtime.get(id)[0].network_of == owner_id]
        self._ended_for_owner.update(own)
        await asyncio.gather(*(self._stop(self._followers[id]) for id in own))

    def has_ended_for_owner(self, task: Task) -> bool:
        """Return whether a follower's container was stopped because its owner's had to stop or has ended."""
        return container_id(task.id) in self._ended_for_owner

    def forget(self, task: Task) -> None:
        """Drop what is known of a task."""
        identifier = container_id(task.id)
        self._followers.pop(identifier, None)
        self._joining.pop(identifier, None)
        self._leaving.discard(identifier)
        self._ended_for_owner.discard(identifier)

    def _owner(self, follower: Task) -> ContainerConfig | None:
        """Return the running container whose network a follower may use. It is always of the same stack."""
        wanted = owner_of(follower.service_labels)
        assert wanted is not None
        takes_any = follower.job_iteration is not None or follower.one_off is not None
        for id, spec in self._network.specs().items():
            is_of_stack = spec.task_id and spec.stack == follower.service_labels.get(STACK, "")
            if not is_of_stack or id in self._leaving or not self._runs(id):
                continue
            config = self._runtime.get(id)[0]
            service, _, slot = config.name.removesuffix(f".{spec.task_id}").rpartition(".")
            is_of_slot = slot.isdigit() and (takes_any or int(slot) == follower.slot)
            if service == wanted.name and is_of_slot and config.netns is not None:
                return config
        return None

    def _is_prepared(self, owner: ContainerConfig, *, must_be_healthy: bool) -> bool:
        state, may_tunnel = self._runtime.get(owner.id)[1], self._network.specs()[owner.id].own_routes
        if owner.healthcheck is None:
            return not may_tunnel or abs(self._clock.now() - state.started_at) >= TUNNEL_TIME
        return state.health.status is HealthStatus.HEALTHY or not (must_be_healthy or may_tunnel)

    def _runs(self, id: str) -> bool:
        with suppress(NotFound):
            return self._runtime.get(id)[1].running
        return False
