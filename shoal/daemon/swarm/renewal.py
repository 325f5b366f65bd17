"""Renews the node's certificate in time, and follows its promotion, demotion or removal."""

import asyncio
import logging
from collections.abc import Sequence

import msgspec
from msgspec.structs import replace

from cluster.errors import ShoalError
from cluster.pki.identity import (
    Identity,
    Peer,
    check_identity,
    create_csr,
    expiry,
    not_yet_valid,
    renewal_time,
)
from cluster.pki.validity import root_fault, utc
from cluster.protocol.join import JoinAnswer, RenewAnswer, RenewRequest
from cluster.protocol.membership import Membership
from cluster.seams import SECOND, Clock, Random
from cluster.states import Role
from cluster.system.wall_clock import CHECK_INTERVAL, StepDetector
from manager.keys.locks import UNLOCKED, Lock, lock_in
from shoal.daemon.manager.proxy import NOT_A_MANAGER
from shoal.daemon.swarm.addressing import moved
from shoal.daemon.swarm.join import renew
from shoal.daemon.swarm.member import Member, RequestedRole

log = logging.getLogger("shoal.daemon.swarm")

RENEW_RETRY = 30 * SECOND
EXPIRED_RETRY = 5 * SECOND
ROLE_RETRY_MAX = 8 * SECOND
"""A requested role is tried again after a second, and then after twice as long each time, up to this."""
MAX_AGE = 90 * 24 * 3600 * SECOND
"""A certificate is renewed at this age at the latest: one that spans a jump of the clock may last years."""
MIN_AGE = 600 * SECOND
"""A valid certificate is kept for so long, though a clock that is ahead of its issuer's finds it old."""


class Renewal:
    """The renewal loop keeps a member's certificate valid, and applies the role in a new one."""

    def __init__(self, member: Member, clock: Clock, rng: Random) -> None:
        self._member = member
        self._clock = clock
        self._rng = rng
        self._planned: tuple[Peer | None, int] = (None, 0)  # the certificate, and when to renew it
        self._kept_until = 0  # monotonic
        self._steps = StepDetector(clock)
        self.expired = ""
        """This says why the certificate is not valid and was not renewed, and what to do."""

    async def run(self) -> None:
        """Renew the certificate in time, and when the node's role changes. Runs until cancelled."""
        failures = 0
        while True:
            requested = await self._renewal_due()
            try:
                await self._renew(requested)
                failures = 0
            except (ShoalError, OSError) as error:
                log.warning("renewing the certificate failed", extra={"reason": str(error)})
                self.expired = self.why_expired()
                pause = EXPIRED_RETRY if self.expired else RENEW_RETRY
                await self._clock.sleep(min(SECOND << failures, ROLE_RETRY_MAX) if requested else pause)
                failures = min(failures + 1, 10)
                if requested:
                    self._member.requested_roles.put_nowait(requested)

    async def _renewal_due(self) -> RequestedRole | None:
        """Wait until the certificate should be renewed, for a requested role or (None) for its age."""
        while True:
            wait = self._time_left()
            try:
                async with asyncio.timeout(min(max(1, wait), CHECK_INTERVAL) / SECOND):
                    requested = await self._member.requested_roles.get()
            except TimeoutError:
                if wait <= 0:
                    return None
                continue
            requested = self._gathered(requested)
            if requested.role:
                return requested

    def _time_left(self) -> int:
        """Return how long it is until the renewal, by the clock as it is set now."""
        if self._steps.step():
            self._kept_until = 0
        membership = self._member.membership
        if membership is None or not membership.cluster_id:
            return CHECK_INTERVAL
        try:
            if self.why_expired():
                return 0
            peer, now = self._member.store.peer(), self._clock.now()
        except (ShoalError, OSError, ValueError) as error:  # too many open files, say
            log.warning("can't read this node's certificate", extra={"reason": str(error)})
            return CHECK_INTERVAL
        self.expired = ""
        if peer != self._planned[0]:  # once for each certificate
            self._planned = peer, min(renewal_time(peer, self._rng), peer.not_before + MAX_AGE)
        return max(self._planned[1] - now, self._kept_until - self._clock.monotonic())

    def _gathered(self, requested: RequestedRole) -> RequestedRole:
        """Of all that wait, the one that counts: to be removed, or the latest. While nobody can sign, say,
        the leader repeats itself, and one renewal is enough then."""
        while not self._member.requested_roles.empty():
            later = self._member.requested_roles.get_nowait()
            if later.role and requested != RequestedRole("removed", self._member.node_id):
                requested = later
        return requested

    async def _renew(self, requested: RequestedRole | None) -> None:
        async with self._member.lock:
            membership = self._member.membership
            if membership is None or (requested is not None and requested.node_id != membership.node_id):
                return  # it was asked for by a cluster that the node has left since
            if requested is not None and requested.role == "removed":
                await self._member.leave_as_removed()
                return
            addresses = [membership.nearest(manager.address) for manager in membership.managers]
            if self.why_expired() and self._member.proxy.attached:
                identity, answer = await self._renew_by_own_manager()
            else:
                identity, answer = await renew(self._member.store.identity(), addresses, clock=self._clock)
            await self.take(membership, identity, answer)

    async def take(
        self, membership: Membership, identity: Identity, answer: RenewAnswer | JoinAnswer
    ) -> None:
        """Switch to a new certificate, and to the role in it."""
        self._member.store.save_identity(identity, self._locks_after(answer))
        managers = answer.managers or membership.managers
        self._member.membership = replace(membership, role=answer.role, managers=managers)
        self._member.store.save(self._member.membership)
        self.expired = ""
        left = identity.peer.not_after - self._clock.now()
        self._kept_until = self._clock.monotonic() + min(MIN_AGE, left // 2)
        # Not by what the role was: an earlier try may have broken off after it was noted.
        if answer.role is Role.MANAGER and not self._member.proxy.attached:
            log.info("promoted to manager")
            if isinstance(answer, RenewAnswer) and answer.followed_address:
                await self._advertise(self._member.membership, answer.followed_address)
            await self._member.start_manager()
        elif answer.role is Role.WORKER and self._member.proxy.attached:
            log.info("demoted to worker")
            await self._member.stop_manager(NOT_A_MANAGER)
            self._member.store.keep_locks((UNLOCKED,))
            self._member.store.forget_raft()
        else:
            self._member.manager.reload()
        self._member.agents.reconnect()

    async def _advertise(self, membership: Membership, address: str) -> None:
        """Take the address to which the managers have followed this node: they dial the one it advertises."""
        advertise = f"{address}:{membership.advertise_address.rpartition(':')[2]}"
        log.warning("this node has another address", extra={"was": membership.address, "is": address})
        self._member.membership = moved(membership, advertise, advertise_local=False)
        self._member.store.save(self._member.membership)
        await self._member.restart_agent()

    async def _renew_by_own_manager(self) -> tuple[Identity, RenewAnswer]:
        """Managers that were off for long, or whose clock was wrong: none would listen to another, but the
        state that each has on its disk holds the CA."""
        key, csr = create_csr()
        said = await self._member.proxy.call(
            "POST", "/internal/renew", msgspec.to_builtins(RenewRequest(csr=csr.decode()))
        )
        answer = msgspec.convert(said, RenewAnswer)
        renewed = Identity(certificate=answer.certificate.encode(), key=key, root_ca=answer.root_ca.encode())
        check_identity(renewed, self._clock.now())
        log.warning("this manager renewed its certificate by itself: it was not valid by its clock")
        return renewed, answer

    def why_expired(self) -> str:
        """Return a message that the certificate is not valid now and what to do, or "" while it is."""
        if self._member.membership is None or not self._member.membership.cluster_id:
            return ""
        peer, now = self._member.store.peer(), self._clock.now()
        if (roots := self._member.store.trust_root()) and (fault := root_fault(roots.encode(), now)):
            return (
                f"{fault}, and this node's clock shows {utc(now)}. If that is right, run `docker swarm ca "
                "--rotate --detach` on a manager, unless that was done. Then run on each other node what "
                "`docker swarm join-token worker` prints"
            )
        if now < peer.not_before:
            return not_yet_valid(peer, now)
        return expiry(peer) if now >= peer.not_after else ""

    def _locks_after(self, answer: RenewAnswer | JoinAnswer) -> Sequence[Lock]:
        if answer.role is Role.WORKER:
            return (UNLOCKED,)
        if not self._member.proxy.attached:
            # Not locked yet: only the manager makes the file that tells with what.
            return (UNLOCKED, lock_in(answer))
        return self._member.store.locks
