"""Faults that hit the owner of a replicated volume for about its failover delay, or longer: the usual ones
are too short for that, and mostly hit other nodes."""

import asyncio
from random import Random
from typing import TYPE_CHECKING

from cluster.objects import ReplicatedVolume
from cluster.seams import SECOND
from cluster.volumes.leases import fences
from tests.simulator.faults import OUTAGE, Faults

if TYPE_CHECKING:
    from tests.simulator.node import SimNode
    from tests.simulator.world import World

PACE = 0.15
"""Outages in a second, while none is under way."""


class Outages(Faults):
    """Injects them until cancelled, beside the other faults."""

    def __init__(self, world: "World", kinds: frozenset[str] | None = None) -> None:
        super().__init__(world, kinds)
        self.rng = Random(f"{world.seed} outages")
        self._wanted = bool(world.parts & {"following", "sync"}) and (kinds is None or OUTAGE in kinds)

    async def work(self) -> None:
        """Inject one after the other."""
        world, rng = self.world, self.rng
        while self._wanted:
            await asyncio.sleep(rng.expovariate(PACE))
            volumes = [
                each for each in world.checks.newest().all(ReplicatedVolume) if each.copies or each.sync
            ]
            volume = rng.choice(volumes) if volumes else None
            owner = world.node_of(volume.node_id) if volume is not None else None
            if volume is None or owner is None or not owner.powered:
                continue
            others = [volume.sync.secondary] if volume.sync else [each.node_id for each in volume.copies]
            holders = list(filter(None, map(world.node_of, filter(None, others))))
            delay = volume.delay / SECOND if fences(volume.delay) else 10
            seconds = delay * rng.uniform(0.7, 1.5) + rng.uniform(0, 15)
            ways = (self._alone, self._with_holders, self._without_managers, self._stopped, self._off)
            await rng.choices(ways, (3, 3, 1, 1, 1))[0](owner, holders, seconds)

    def _part(self, group: "list[SimNode]", seconds: float) -> None:
        pairs = [(a.host, b.host) for a in group for b in self.world.nodes if b not in group]
        names = ",".join(sorted(node.name for node in group))
        self._cut([*pairs, *((b, a) for a, b in pairs)], f"partition of {names}", seconds)

    async def _alone(self, owner: "SimNode", holders: "list[SimNode]", seconds: float) -> None:
        self._part([owner], seconds)
        await asyncio.sleep(seconds)

    async def _with_holders(self, owner: "SimNode", holders: "list[SimNode]", seconds: float) -> None:
        """The owner lives on promises; then the holders are back with the managers, and it is not."""
        self._part([owner, *holders], seconds)
        await asyncio.sleep(seconds)
        await self._alone(owner, holders, self.rng.uniform(0.2, 1) * seconds)

    async def _without_managers(self, owner: "SimNode", holders: "list[SimNode]", seconds: float) -> None:
        for node in self.world.cores():
            self._pause(node.manager, seconds)
        await asyncio.sleep(seconds)

    async def _stopped(self, owner: "SimNode", holders: "list[SimNode]", seconds: float) -> None:
        self._pause(owner.agent, seconds)
        await asyncio.sleep(seconds)

    async def _off(self, owner: "SimNode", holders: "list[SimNode]", seconds: float) -> None:
        owner.lose_power()
        self._begin(f"power loss of {owner.name}", seconds, owner.boot)
        await asyncio.sleep(seconds)
