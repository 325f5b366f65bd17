"""A manager reads the state either as it has it, or confirmed by the leader behind a read barrier."""

from typing import Protocol

from cluster.errors import Unavailable
from cluster.seams import MILLISECOND, SECOND
from manager.api.access import Managers, Read, SelfLeads
from manager.explain.formatting import host
from manager.failover.downtime import Downtime
from manager.member import Member
from manager.raft import NotLeader
from manager.rpc.leader import Barrier
from manager.store import View
from manager.store.format import NO_ROLLING, needs_cold_upgrade

APPLY_TIMEOUT = 3 * SECOND
_CATCH_UP = 25 * MILLISECOND
_ATTEMPTS = 40


class Leader(Protocol):
    """A follower asks the leader through this interface."""

    async def barrier(self) -> Barrier:
        """Return a confirmed read's index. Raises Unavailable when no leader is found in time, or
        SelfLeads."""


class Reader(Member):
    """A reader is a member that serves reads."""

    _leader: Leader
    _downtime: Downtime

    async def barrier(self) -> tuple[int, Managers]:
        """Return a confirmed index and the members' state; NotLeader elsewhere than on the leader."""
        index = await self.raft.read_barrier()
        status = self.raft.status()
        return index, Managers(self.node_id, frozenset(status.members), self.reachable(status))

    async def _confirmed(self) -> Managers:
        """Wait until everything acknowledged before this call is applied here."""
        for _ in range(_ATTEMPTS):
            try:
                if self.leading():
                    _, managers = await self.barrier()
                    return managers
                answer = await self._leader.barrier()
                await self.raft.wait_applied(answer.index, timeout=APPLY_TIMEOUT)
                return Managers(answer.leader, answer.members, answer.reachable)
            except (NotLeader, SelfLeads):
                await self.clock.sleep(_CATCH_UP)
            except TimeoutError:
                break
        raise Unavailable(self.no_leader())

    async def confirmed(self) -> View:
        """Return the state, confirmed by the leader."""
        return (await self.confirmed_read()).view

    async def confirmed_read(self) -> Read:
        """Return the state, confirmed by the leader, and who can be reached."""
        for _ in range(_ATTEMPTS):
            managers = await self._confirmed()
            if not needs_cold_upgrade(view := self._view()):
                return Read(view, managers, confirmed=True)
            await self.clock.sleep(_CATCH_UP)  # a new leader may be migrating it
        older = [host(view, peer.node_id) for peer in self.raft.status().peers if peer.older]
        named = f". Managers on the old version: {', '.join(sorted(older))}" if older else ""
        raise Unavailable(NO_ROLLING + named)

    def own_read(self) -> Read:
        """Return the state as it is here."""
        managers = Managers(
            self.known_leader(), frozenset(self.members()), frozenset((self.node_id,)), known=False
        )
        return Read(self._view(), managers, confirmed=False, age=self.raft.age())

    def _view(self) -> View:
        return self.store.view().with_downtimes(self._downtime.all(self.clock.monotonic()))
