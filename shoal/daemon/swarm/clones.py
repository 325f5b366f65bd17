"""Keeps a machine out of its cluster once another one is found to have the same node identity.

A machine that starts at a new address, or without its own, asks before it runs anything. Otherwise the leader
refuses its agent's session (`manager.dispatcher.clones`). The clone of an only manager is its own leader, so
it looks for the original at its former addresses, for good: of two that meet, the one that a person chose
last stays. A refused machine keeps its files, and to the rest of shoald it is in no cluster.
"""

import asyncio
import logging
from collections.abc import Sequence
from itertools import compress

from msgspec.structs import replace

from cluster.cancellation import race
from cluster.errors import Conflict, ShoalError, Unavailable
from cluster.pki import tls_files
from cluster.protocol.clones import Claim, Verdict, clone_advice
from cluster.protocol.membership import Membership
from cluster.protocol.messages import IdentityTaken, ManagerAddress
from cluster.seams import SECOND, Clock
from cluster.states import Role
from shoal.daemon.manager.client import Managers
from shoal.daemon.swarm.member import Member
from shoal.daemon.swarm.system_addresses import is_here

log = logging.getLogger("shoal.daemon.swarm")

INTERVAL = 5 * SECOND
"""A refused machine reports this often, and an only manager that moved asks at its former address."""
SLOW_AFTER, SLOW_INTERVAL = 3600 * SECOND, 30 * SECOND
"""After an hour, the manager asks less often."""
ASK_SECONDS = 8.0
HANDSHAKE_SECONDS = 1.5


class CloneGuard:
    """The guard finds out whether this machine is a clone, and then holds its membership back."""

    def __init__(self, member: Member, clock: Clock) -> None:
        self._member = member
        self._clock = clock
        self._managers: Sequence[ManagerAddress] = ()  # as the leader last named them
        self._watched = 0  # ns

    async def admits(self, membership: Membership) -> bool:
        """Return whether a starting node may run its manager and its agent; refuse it otherwise."""
        if holder := membership.clone_of or await self._holder(membership):
            await self._refuse(membership, IdentityTaken(holder=holder))
        elif not membership.former_address and (refusal := await self._meet(membership)):
            await self._refuse(membership, refusal)
        return self._member.refused is None

    async def reclaim(self) -> Membership:
        """Lift the refusal, and return the membership. Raises Conflict while the other machine runs."""
        if (refused := self._member.refused) is None:
            raise Conflict("this machine was not refused as a clone, so it has nothing to reclaim")
        if holder := await self._holder(refused):
            raise Conflict(
                f"the machine at {holder} still runs as this node: switch it off first, or run "
                "`shoal swarm leave` here and join as a new node"
            )
        membership = _chosen(refused).watching(*_own_places(refused))
        self._member.store.save(membership)
        self._member.refused, self._member.error, self._managers = None, "", ()
        log.warning("this machine replaces the node's former one", extra={"was": refused.clone_of})
        return membership

    async def check_leaving(self, refused: Membership, *, force: bool) -> None:
        """Raise Unavailable if a refused machine may have the last copy of the cluster's state."""
        if refused.role is Role.MANAGER and not force and not await self._holder(refused):
            raise Unavailable(
                f"the manager at {refused.clone_of} does not answer, and leaving erases this copy of the "
                "cluster's state: `shoal swarm reclaim` replaces that manager. Use `--force` to leave anyway"
            )

    def check(self) -> None:
        """Raise Unavailable with the reason and the ways out, if this machine is refused."""
        if self._member.refused is not None:
            raise Unavailable(self._member.error)

    def confirm(self) -> None:
        """Take this moved machine for the node, whatever answers at its former addresses later."""
        member = self._member
        if member.membership is not None and member.membership.former_address:
            member.membership = _chosen(member.membership)
            self._save(member.membership)
            if not member.other_managers:  # its own manager judges by the agent's hello
                member.agents.follow(member.membership)

    async def run(self) -> None:
        """Act on the leader's refusal, report it, and watch the former address, until cancelled."""
        member, agents = self._member, self._member.agents
        while True:
            membership = member.membership
            if member.refused is not None:
                await self._report(member.refused)
            elif membership is not None and (refusal := agents.refusal or await self._watch(membership)):
                async with member.lock:
                    if member.membership is membership:
                        await self._refuse(membership, refusal)
                continue
            await race(self._clock.sleep(INTERVAL), agents.turned_away.wait())
            agents.turned_away.clear()

    async def _refuse(self, membership: Membership, refusal: IdentityTaken) -> None:
        member, holder, choice = self._member, refusal.holder, max(membership.choice, refusal.choice)
        member.membership, member.refused = None, replace(membership, clone_of=holder, choice=choice)
        here = "" if membership.address == holder else f" ({membership.address})"
        member.error = (
            f"This machine{here} is refused as a clone: the one at {holder} has the same "
            f"identity, node {membership.node_id}. This one runs no tasks, and keeps its data. "
            f"{clone_advice('here', holder)}"
        )
        log.error(member.error)
        self._managers, self._watched = (), 0
        self._save(member.refused)
        await member.stop_manager(member.error)
        await member.agents.stand_down()

    def _save(self, membership: Membership) -> None:
        try:
            self._member.store.save(membership)
        except OSError as error:
            log.error("can't write this node's membership", extra={"error": str(error)})

    async def _holder(self, membership: Membership) -> str:
        """Return the IP of another machine that runs as this node, or "". No manager may run here."""
        waits = self._waits
        places = _own_places(membership)
        if waits and membership.role is Role.MANAGER:
            places.append(membership.advertise_address)
        for address in places:
            if await self._answers_as(membership.node_id, address):
                return _host(address)
        others = [each for each in membership.managers if each.node_id != membership.node_id]
        if not (membership.former_address or membership.clone_of or waits):
            return ""
        return (await self._ask(membership, [*self._managers, *others])).holder

    @property
    def _waits(self) -> bool:
        """The advertised address is missing. A clone whose interface has another name does not move."""
        return any(not each.data_path for each in self._member.agents.missing_addresses)

    async def _answers_as(self, node_id: str, address: str) -> bool:
        """A handshake is enough, and needs no key: autolock may have locked it."""
        try:
            context = tls_files.client_context(self._member.store.trust_root().encode())
            context.set_alpn_protocols(["http/1.1"])
            async with asyncio.timeout(HANDSHAKE_SECONDS):
                _, writer = await asyncio.open_connection(
                    _host(address), _port(address), ssl=context, server_hostname=node_id
                )
        except OSError:
            return False
        writer.transport.abort()
        return True

    async def _watch(self, membership: Membership) -> IdentityTaken | None:
        """Confirm a move that other nodes have followed, and look for a machine that was off or cut off."""
        if self._waits and membership.role is Role.MANAGER:
            answers = await self._answers_as(membership.node_id, membership.advertise_address)
            if answers and not is_here(membership.address):  # else the address is back, and it met itself
                return IdentityTaken(holder=membership.address)
        if not (membership.former_address or membership.watched) or not self._member.agents.has_session:
            return None
        self._watched += INTERVAL
        if self._watched > SLOW_AFTER and self._watched % SLOW_INTERVAL:
            return None
        if membership.former_address and await self._is_followed(membership):
            async with self._member.lock:
                self.confirm()
            return None
        return await self._meet(membership)

    async def _is_followed(self, membership: Membership) -> bool:
        own = ManagerAddress(membership.node_id, membership.nearest(membership.advertise_address))
        return bool(self._member.other_managers) or (await self._ask(membership, [own])).followed

    async def _meet(self, membership: Membership) -> IdentityTaken | None:
        """Have each manager with this identity at a watched address give way, or return its refusal."""
        node_id = membership.node_id
        answers = await asyncio.gather(*(self._answers_as(node_id, each) for each in membership.watched))
        for address in compress(membership.watched, answers):
            verdict = await self._ask(membership, [ManagerAddress(node_id, address)], contests=True)
            if verdict.holder:
                return IdentityTaken(holder=verdict.holder, choice=verdict.choice)
        return None

    async def _report(self, refused: Membership) -> None:
        own = [ManagerAddress(refused.node_id, address) for address in _own_places(refused)]
        verdict = await self._ask(refused, [*self._managers, *refused.managers, *own], refused=True)
        self._managers = verdict.managers or self._managers
        async with self._member.lock:
            if verdict.choice > refused.choice and self._member.refused is refused:
                self._member.refused = replace(refused, choice=verdict.choice)  # a reclaim must outrank it
                self._save(self._member.refused)

    async def _ask(
        self,
        membership: Membership,
        managers: Sequence[ManagerAddress],
        *,
        refused: bool = False,
        contests: bool = False,
    ) -> Verdict:
        """Return the leader's verdict; an empty one if there is none, which must not keep a node down."""
        if self._member.store.locked:
            return Verdict()
        asked = replace(membership, managers=tuple(dict.fromkeys(managers)))
        claim = Claim(self._member.agents.instance, membership.address, refused)
        if contests:
            claim = replace(claim, choice=membership.choice, watched_for=self._watched)
        try:
            async with asyncio.timeout(ASK_SECONDS):
                return await Managers(self._member.store, lambda: asked).ask("machines", "", claim, Verdict)
        except (ShoalError, OSError) as error:
            log.debug("no leader says who has this node's identity", extra={"reason": str(error)})
            return Verdict()


def _chosen(membership: Membership) -> Membership:
    return replace(membership, clone_of="", former_address="", choice=membership.choice + 1)


def _own_places(membership: Membership) -> list[str]:
    """Return where another manager with this node's identity would listen."""
    if membership.role is not Role.MANAGER:
        return []
    places = [membership.former_address]
    if not membership.advertise_local:  # a clone inherits an address that leads to the original
        places.append(membership.advertise_address)
    if holder := membership.clone_of:
        places.append(f"{f'[{holder}]' if ':' in holder else holder}:{_port(membership.advertise_address)}")
    return list(dict.fromkeys(filter(None, places)))


def _host(address: str) -> str:
    return address.rpartition(":")[0].strip("[]")


def _port(address: str) -> int:
    return int(address.rpartition(":")[2])
