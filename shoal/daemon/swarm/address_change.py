"""Keeps a node at its address: it follows a renumbered interface, and otherwise waits and reports."""

import asyncio
import errno
import logging
import socket
from collections.abc import Sequence
from ipaddress import ip_address

from msgspec.structs import replace

from cluster.errors import InvalidArgument, ShoalError
from cluster.objects.node import MissingAddress
from cluster.protocol.membership import Membership
from cluster.seams import SECOND, Clock
from cluster.states import Role
from cluster.values.addresses import ip_or_none
from cluster.values.ports import host_and_port
from netplane.kernel.leased_addresses import host_addresses
from shoal.daemon.swarm.addressing import missing, moved, noted, successor, with_data_path
from shoal.daemon.swarm.member import Member
from shoal.daemon.swarm.system_addresses import Address, resolve, source_towards, system_addresses

log = logging.getLogger("shoal.daemon.address")

ADDRESS_TIMEOUT = 4 * SECOND
"""shoald starts without a missing address after this long."""
RENEWAL_TIMEOUT = SECOND
"""A lost address may return within this time, before the node reports it or follows its interface."""
SESSION_TIMEOUT = 2 * SECOND
"""A moving node waits this long for a session from its new address before it restarts its agent."""
LOST_POLL_SECONDS = 1.0
"""A node without its address looks for it this often: a link that comes up brings no news of addresses."""
ADDRESS_POLL = SECOND // 4
MOVING = "the manager of this node starts again, at another address: try again in a moment"
_IPV4_ADDRESSES = 0x10  # RTMGRP_IPV4_IFADDR


class Moving:
    """This class keeps a member's addresses in step with the machine's interfaces."""

    def __init__(
        self, member: Member, clock: Clock, advertise_address: str = "", data_path_address: str = ""
    ) -> None:
        """The operator may order addresses: each is "ip" or an interface, and the advertised one may have a
        ":port". Where one is empty, the stored address holds."""
        self._member = member
        self._clock = clock
        self._advertise_address = advertise_address
        self._data_path_address = data_path_address
        self._reconnected = False  # since the address was lost
        self._started_without: set[MissingAddress] = set()

    async def follow(self) -> None:
        """Look at the machine's addresses whenever they change, until cancelled."""
        loop, seen = asyncio.get_running_loop(), None
        with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_NONBLOCK, 0) as news:
            news.bind((0, _IPV4_ADDRESSES))
            while True:
                try:  # the renewal of a lease is news, too, and not worth a list of all links
                    now = {each for each in await asyncio.to_thread(host_addresses) if not each.leased}
                    if now != seen or self._member.agents.missing_addresses:
                        async with self._member.lock:
                            await self._look()
                    seen = now
                except (ShoalError, OSError) as error:
                    log.error("can't follow this node's address", extra={"reason": str(error)})
                    seen = None
                again = seen is None or self._member.agents.missing_addresses
                try:
                    async with asyncio.timeout(LOST_POLL_SECONDS if again else None):
                        await loop.sock_recv(news, 1 << 16)
                except TimeoutError:
                    pass
                except OSError as error:
                    if error.errno != errno.ENOBUFS:  # more news than it could hold: still news
                        raise

    async def note(self) -> None:
        """Record the interfaces of the addresses that the node has just been given."""
        present = await asyncio.to_thread(system_addresses)
        if (before := self._member.membership) is not None and before.cluster_id:
            self._keep(before, noted(before, present, starting=True), present)
            self._started_without.intersection_update(self._member.agents.missing_addresses)
            await self._member.agents.redescribe()

    async def settle(self, membership: Membership, timeout: int = ADDRESS_TIMEOUT) -> Membership:
        """Return the membership with which the node starts. The managers learn of a new address from the
        node's manager, and from its agent's next session. Raises InvalidArgument for a wrong setting."""
        present = await self._after_waiting(membership, timeout)
        now = await asyncio.to_thread(self._placed, membership, present, starting=True)
        now = self._keep(membership, now, present)
        self._started_without = set(self._member.agents.missing_addresses)
        return now

    async def _look(self) -> None:
        member, reported = self._member, self._member.agents.missing_addresses
        before = member.membership
        if before is None or not before.cluster_id:
            member.agents.missing_addresses, self._started_without = (), set()
            return
        present = await asyncio.to_thread(system_addresses)
        lost = missing(before, present)
        if any(each not in reported or self._heir(before, each, present) for each in lost):
            present = await self._after_waiting(before, RENEWAL_TIMEOUT)
        place = self._placed if reported or lost else noted
        now = await asyncio.to_thread(place, before, present)
        while (latest := member.membership) is not None and latest is not before:  # news of the managers
            before, now = latest, await asyncio.to_thread(place, latest, present)
        now = self._keep(before, now, present)
        lost = member.agents.missing_addresses
        # Tunnels that were made while their link had no address must be made again.
        is_back = bool(self._started_without.difference(lost))
        is_mine = now.advertise_local and not before.advertise_local
        if now.advertise_address != before.advertise_address:
            await self._move(now)
        elif is_back or is_mine or now.data_path_address != before.data_path_address:
            listens_elsewhere = member.proxy.attached and now.listen_address != before.listen_address
            if listens_elsewhere or member.manager.error:
                await self._restart_manager()
            await self._restart_agent()
        elif lost != reported:
            await member.agents.redescribe()
        self._reconnected = False

    async def _after_waiting(self, membership: Membership, timeout: int) -> list[Address]:
        """Return the machine's addresses as soon as the node's are among them, or after the timeout."""
        deadline = self._clock.monotonic() + timeout
        while True:
            present = await asyncio.to_thread(system_addresses)
            lost = missing(membership, present)
            if not lost or self._clock.monotonic() >= deadline:
                return present
            if any(not each.data_path and self._heir(membership, each, present) for each in lost):
                await self._reconnect()
            await self._clock.sleep(ADDRESS_POLL)

    def _heir(self, membership: Membership, lost: MissingAddress, present: Sequence[Address]) -> str:
        """Return the address to which the node follows by itself. One that is ordered as an IP has none."""
        order = self._data_path_address if lost.data_path else self._advertise_address
        is_free = not order or host_and_port(order)[0] == lost.interface
        return successor(membership, lost.address, present) if is_free else ""

    def _placed(
        self, before: Membership, present: Sequence[Address], *, starting: bool = False
    ) -> Membership:
        """Return the membership at the addresses that are ordered or followed. This blocks."""
        heirs = {each.address: self._heir(before, each, present) for each in missing(before, present)}
        here = {each.address for each in present}

        def place(address: str, order: str, flag: str) -> str:
            known = before.interface_of(address)
            if not order or (known is not None and known.name == order):
                return heirs.get(address) or address
            try:
                ordered = resolve(order, flag, present=address)
            except InvalidArgument:
                if starting and (address in here or ip_or_none(order) is not None):
                    raise
                return address  # the interface is late, or has no address yet
            return address if ip_address(ordered).is_link_local and ordered != order else ordered

        host, port = host_and_port(self._advertise_address)
        address = place(before.address, host, "--advertise-addr")
        advertise = f"{address}:{port or host_and_port(before.advertise_address)[1]}"
        now = before
        if address != before.address or port:
            is_local = address in here or (address == before.address and before.advertise_local)
            now = moved(before, advertise, advertise_local=is_local)
        if self._data_path_address or before.data_path_address != before.address:
            path = place(before.data_path_address, self._data_path_address, "--data-path-addr")
            now = with_data_path(now, path)
        return noted(now, present, starting=starting)

    def _keep(self, before: Membership, now: Membership, present: Sequence[Address]) -> Membership:
        """Make a membership the member's, store it, and log what has changed."""
        member, old, new = self._member, before.advertise_address, now.advertise_address
        if old != new:
            log.warning("this node has another address", extra={"was": old, "is": new})
            now = replace(now, former_address=old).watching(old)
        if now.data_path_address not in (before.data_path_address, now.address):
            paths = {"was": before.data_path_address, "is": now.data_path_address}
            log.warning("this node has another data-path address", extra=paths)
        if now != before:
            try:
                member.store.save(now)
            except OSError as error:  # a full disk must not keep the node down; the next start decides again
                log.error("can't write this node's membership", extra={"error": str(error)})
        member.membership = now
        reported, lost = member.agents.missing_addresses, missing(now, present)
        for each in set(lost).difference(reported):
            log.error(each.on_this_node)
        for each in set(reported).difference(lost):
            if each.address in (now.address, now.data_path_address):
                log.warning("this node has its address again", extra={"address": each.address})
        member.agents.missing_addresses = lost
        return now

    async def _move(self, now: Membership) -> None:
        """Containers and their addresses stay; manager and agent begin anew at the new address, and the
        others' tunnels follow as soon as the agent's session says where it is."""
        manages = now.role is Role.MANAGER and self._member.proxy.attached
        if manages and not self._member.other_managers:  # before it takes its workers for lost
            await self._member.stop_manager(MOVING)
            await self._restart_agent()
            await self._member.resume_manager()
            return
        await self._reconnect()
        if self._reconnected:
            await self._member.agents.connected(SESSION_TIMEOUT)
        await self._restart_agent()  # first: the others take a node for down that is silent for long
        if manages:
            await self._restart_manager()

    async def _restart_agent(self) -> None:
        self._started_without = set(self._member.agents.missing_addresses)
        await self._member.restart_agent()

    async def _restart_manager(self) -> None:
        await self._member.stop_manager(MOVING)
        await self._member.resume_manager()

    async def _reconnect(self) -> None:
        """Reopen the session, once, as soon as the new address reaches the managers.

        The old session is silent, which leaves the node three heartbeats. A busy node needs longer to move.
        The leader sees the new session close when the agent restarts, and then waits as for any restart.
        """
        agents, managers = self._member.agents, [each.address for each in self._member.other_managers]
        if self._reconnected or not agents.has_session:
            return
        if await asyncio.to_thread(source_towards, managers):
            self._reconnected = True
            await agents.subnets()  # else a session from a new subnet seems to come through NAT
            agents.reconnect()
