"""Runs a node's side of the floating addresses: it reports to the leader, and carries out the leases."""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial

from cluster.protocol.floating import LEASE, LIFETIME, RENEWAL, Answer, Report
from cluster.protocol.membership import Membership
from cluster.seams import SECOND, Clock
from cluster.validation.floating_address import MAX_FLOATING_ADDRESSES
from netplane.errors import NetworkError
from netplane.kernel.leased_addresses import host_addresses, release_others
from worker.floating.asking import RETRY, Asking, IdentityStore, Outcome
from worker.floating.holding import Holding

log = logging.getLogger("shoal.floating")

RESTART_SECONDS = 120
"""An address that no other node takes over stays this long after shoald has stopped in order."""
_HANDOVER_SECONDS = 2.0
_STOPPING = "its shoald stops"


class FloatingAddresses:
    """This class holds the node's floating addresses. It is idle until the leader asks for reports."""

    def __init__(
        self,
        store: IdentityStore,
        membership: Callable[[], Membership | None],
        clock: Clock,
        hostname: Callable[[], str],
        trouble: Callable[[], Awaitable[str]],
        keep_clear_of: Callable[[tuple[str, ...]], dict[str, str]],
    ) -> None:
        """`trouble` returns why the node serves clients badly at present, or "". `keep_clear_of` tells the
        local networks of the addresses, and returns the names of those that contain one."""
        self.wanted = asyncio.Event()
        """This event is set while the node is a candidate for an address."""
        self._membership, self._clock, self._hostname = membership, clock, hostname
        self._find_trouble, self._trouble = trouble, ""
        self._keep_clear_of = keep_clear_of
        self._asking = Asking(store, clock)
        self._cut_off = self._leaving = False
        self._holdings: dict[str, Holding] = {}
        # With threads of their own, renewals never wait behind other work.
        self._threads = ThreadPoolExecutor(MAX_FLOATING_ADDRESSES, "floating")

    def served(self) -> dict[str, bool]:
        """Return whether this node serves each address that it is a candidate for."""
        return {address: each.claim().serving for address, each in self._holdings.items()}

    def hand_over(self) -> None:
        """Ask the leader from now on to give the addresses to other nodes."""
        self._leaving = True

    async def run(self) -> None:
        """Work until cancelled, then hand the addresses over."""
        try:
            with suppress(NetworkError):  # then the leader asks
                if any(each.leased for each in await asyncio.to_thread(host_addresses)):
                    self.wanted.set()  # an earlier run left it, and its time is running out
            async with asyncio.TaskGroup() as group:
                group.create_task(self._watch())
                await self._renew()
        finally:
            await self._stop()

    async def _watch(self) -> None:
        """Look for trouble apart from the renewals, which must not wait for a proxy that hangs."""
        while await self.wanted.wait():
            self._trouble = await self._find_trouble()
            await self._clock.sleep(RENEWAL)

    async def _renew(self) -> None:
        while await self.wanted.wait():
            begun = self._clock.monotonic()
            soon = await self._round(_STOPPING if self._leaving else self._trouble)
            await self._clock.sleep(RETRY if soon else begun + RENEWAL - self._clock.monotonic())

    def _report(self, trouble: str) -> Report:
        claims = {address: each.claim() for address, each in self._holdings.items()}
        return Report(claims, trouble, stopping=trouble == _STOPPING)

    async def _round(self, trouble: str) -> bool:
        """Report once and carry out the answer. Return whether the next report is urgent."""
        membership, report, now = self._membership(), self._report(trouble), self._clock.monotonic()
        outcome = await self._asking.ask(membership, report) if membership else Outcome(Answer(()), now)
        self._cut_off = outcome is None
        # Without an answer nothing is renewed, and the kernel removes the addresses.
        answer, asked = outcome or (Answer(), now - LEASE)
        dropped = self._take(answer)
        seconds = min(LIFETIME, asked + LEASE - self._clock.monotonic()) // SECOND
        await self._apply(seconds, dropped, leaderless=answer.leases is None)
        for each in dropped:
            await each.routing.stop()
        for each in self._holdings.values():
            mine = membership is not None and each.held and each.lease.granted
            await each.routing.follow(each.lease.wanted, self._variables() if mine else None)
        if answer.leases == () and not dropped:
            self.wanted.clear()
            await self._asking.close()
        return answer.soon or self._report(trouble) != report

    def _take(self, answer: Answer) -> list[Holding]:
        """Note the leader's leases, and return the holdings that it no longer names."""
        if answer.leases is None:
            return []
        former, self._holdings = self._holdings, {}
        for lease in answer.leases:
            holding = former.pop(lease.wanted.address, None) or Holding(lease, self._clock)
            holding.lease = lease
            self._holdings[lease.wanted.address] = holding
        inside = self._keep_clear_of(tuple(self._holdings))
        for address, holding in self._holdings.items():
            holding.network = inside.get(address, "")
        return list(former.values())

    def _variables(self) -> dict[str, str]:
        membership = self._membership()
        return {
            "SHOAL_NODE": self._hostname(),
            "SHOAL_NODE_ID": membership.node_id if membership else "",
            "SHOAL_NODE_ADDRESS": membership.address if membership else "",
        }

    async def _apply(self, seconds: int, dropped: list[Holding], *, leaderless: bool) -> None:
        """Each address has a thread, so that its probe delays no other."""
        membership, loop = self._membership(), asyncio.get_running_loop()
        own = membership.address if membership else ""
        try:
            present = await loop.run_in_executor(self._threads, host_addresses)
            steps = [partial(each.release, present) for each in dropped]
            if membership and not leaderless:  # an earlier run may have left some that the leader omits
                steps.append(partial(release_others, tuple(self._holdings), present))
            steps += [
                partial(each.apply, present, own, seconds, leaderless=leaderless)
                for each in self._holdings.values()
            ]
            await asyncio.gather(*(loop.run_in_executor(self._threads, step) for step in steps))
        except (NetworkError, OSError) as error:
            log.warning("the floating addresses could not be renewed: %s", error)

    def _can_hand_over(self) -> bool:
        return any(
            each.held and each.lease.granted and each.lease.standby for each in self._holdings.values()
        )

    async def _stop(self) -> None:
        """Wait until a standby serves each address, or leave it in the kernel for the time of a restart."""
        with suppress(TimeoutError):
            async with asyncio.timeout(_HANDOVER_SECONDS):
                while self._holdings and (await self._round(_STOPPING) or self._can_hand_over()):
                    await self._clock.sleep(RETRY)
        if not self._cut_off and any(each.held for each in self._holdings.values()):
            await self._apply(RESTART_SECONDS, [], leaderless=True)
        for each in self._holdings.values():
            await each.routing.stop()
        await self._asking.close()
        self._threads.shutdown()
