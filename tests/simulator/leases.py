"""The promise that a lease kills a writer only when it must (docs/concepts/guarantees.md)."""

from typing import TYPE_CHECKING

import msgspec

from cluster.objects import Node, ReplicatedVolume
from cluster.seams import SECOND
from cluster.states import NodeState
from cluster.volumes.leases import fences
from tests.simulator.loop import Process
from tests.simulator.network import refused
from tests.simulator.volume_port import SERVICE
from worker.replicated_volumes.leases import PROMISE_TIMEOUT_SECONDS, Lease

if TYPE_CHECKING:
    from tests.simulator.checks import Checks
    from tests.simulator.machine import Container
    from tests.simulator.node import SimNode

LOOK = SECOND // 4
SLACK = int((PROMISE_TIMEOUT_SECONDS + 1) * SECOND)
"""For a request that was under way when a fault ended."""


class LeasePromises:
    """Watches whom the node of each writer could reach; called where the watchdog kills."""

    def __init__(self, checks: "Checks") -> None:
        self._checks, self._world = checks, checks.world
        self._since: dict[tuple[Container, str], dict[str, int]] = {}
        """Since when a writer's node could reach "the managers" and "all holders", if it can now."""

    def started(self, container: "Container") -> None:
        """Watch a container's volumes while it runs."""
        for name in container.copied:
            self._since[container, name] = {}
            self._look(container, name)

    def killed(self, container: "Container", name: str, note: bytes) -> None:
        """Check that a writer's lease could not be renewed, or that its volume is another node's."""
        lease, who = msgspec.json.decode(note, type=Lease), f"{container.task.name} is killed by its lease"
        if lease.revoked:
            volume = self._checks.newest().get(ReplicatedVolume, name)
            if volume and (volume.node_id, volume.generation) == (
                container.task.node_id,
                lease.grant.generation,
            ):
                self._checks.violated(f"{who}, and {name} is still its node's")
            return
        if not fences(lease.grant.delay):
            self._checks.violated(f"{who}, though its failover delay stops nobody")
        for whom, since in self._since[container, name].items():
            if (lasted := self._world.loop.now - since) > 3 * lease.interval + SLACK:
                self._checks.violated(f"{who}, and {whom} could be reached for {lasted / SECOND:.1f} s")

    def _look(self, container: "Container", name: str) -> None:
        if not container.running:
            del self._since[container, name]
            return
        node, since = self._world.nodes[container.machine.number - 1], self._since[container, name]
        stored = self._checks.newest().get(Node, node.node_id)
        up = _well(node.agent)
        ready = up and stored is not None and stored.status.state is NodeState.READY
        for whom, reached in (
            ("the managers", ready and self._reaches_managers(node)),
            ("all holders", up and self._reaches_holders(node, name)),
        ):
            if reached:
                since.setdefault(whom, self._world.loop.now)
            else:
                since.pop(whom, None)
        self._world.later(LOOK, self._look, container, name)

    def _reaches_managers(self, node: "SimNode") -> bool:
        """Tell whether the node knows the leader and reaches it, and the leader a majority."""
        leader = self._world.leader()
        if leader is None or leader.address not in (each.address for each in node.managers):
            return False
        members = [self._world.node_of(id) for id in leader.core.members()]
        well = [each for each in members if each and _well(each.manager) and self._linked(leader, each)]
        return leader in well and 2 * len(well) > len(members) and self._linked(node, leader)

    def _reaches_holders(self, node: "SimNode", name: str) -> bool:
        """Tell whether all holders of the last grant can be reached, and take this node for the owner."""
        grant = node.machine.folders.get(name).grant
        for holder in grant.holders if grant is not None else ():
            other = self._world.node_of(holder.node_id)
            listens = (SERVICE, holder.address) in self._world.network.listeners
            if other is None or not (listens and _well(other.agent) and self._linked(node, other)):
                return False
            if _told_otherwise(other, name, node.node_id):
                return False
        return grant is not None

    def _linked(self, one: "SimNode", other: "SimNode") -> bool:
        network, ways = self._world.network, ((one.host, other.host), (other.host, one.host))
        troubled = any(network.is_cut(*way) or way in network.delays for way in ways)
        return not troubled and not refused(one.certificate(), other.certificate())


def _told_otherwise(holder: "SimNode", name: str, owner: str) -> bool:
    """Tell whether a holder has last heard that the owner is down, or is another node, or is itself."""
    folders = holder.machine.folders
    folder, duties = folders.by_name.get(name), (each for each in folders.duties if each.volume == name)
    noted = folder is not None and (folder.state.released or folder.state.role == "present")
    return noted or any(each.lost_at or each.owner != owner for each in duties)


def _well(process: Process | None) -> bool:
    return process is not None and process.alive and not process.stopped and not process.pause
