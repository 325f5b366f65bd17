"""Finds this node's address when shoald starts, and follows its changes, as with DHCP."""

import asyncio
import errno
import logging
import socket
from collections.abc import Sequence

from msgspec.structs import replace

from cluster.errors import ShoalError
from cluster.seams import SECOND, Clock
from cluster.states import Role
from cluster.values.ports import host_and_port
from shoal.daemon.membership import Membership
from shoal.daemon.swarm.addressing import settled
from shoal.daemon.swarm.member import Member
from shoal.daemon.swarm.system_addresses import (
    own_addresses,
    resolve,
    source_towards,
    stands_out,
    system_addresses,
)

log = logging.getLogger("shoal.daemon.address")

ADDRESS_TIMEOUT = 4 * SECOND
"""shoald waits this long for a missing address while the machine starts."""
RENEWAL_TIMEOUT = SECOND
"""shoald waits this long for a lost address to return, as when its interface is set up anew."""
SESSION_TIMEOUT = 2 * SECOND
"""A moving node waits this long for a session from its new address before it restarts its agent."""
LOST_POLL_SECONDS = 1.0
"""A node without an address looks for one this often."""
ADDRESS_POLL = SECOND // 4
MOVING = "the manager of this node starts again, at another address: try again in a moment"
_IPV4_ADDRESSES = 0x10  # RTMGRP_IPV4_IFADDR


class Moving:
    """This class keeps a member's advertised address in step with the machine's."""

    def __init__(self, member: Member, clock: Clock, advertise_address: str = "") -> None:
        """`advertise_address` is "ip", "ip:port" or an interface; if it is empty, the stored address
        holds."""
        self._member = member
        self._clock = clock
        self._advertise_address = advertise_address
        self._reconnected = False  # since the address was lost

    async def follow(self) -> None:
        """Move the node whenever this machine's address changes, until cancelled.

        Containers and their addresses stay; manager and agent begin anew at the new address, and the others'
        tunnels follow as soon as the agent's session says where it is.
        """
        loop = asyncio.get_running_loop()
        with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_NONBLOCK, 0) as news:
            news.bind((0, _IPV4_ADDRESSES))
            while True:
                try:
                    async with asyncio.timeout(LOST_POLL_SECONDS if self._lost() else None):
                        await loop.sock_recv(news, 1 << 16)
                except TimeoutError:
                    pass  # a route may have come
                except OSError as error:
                    if error.errno != errno.ENOBUFS:  # more news than it could hold: still news
                        raise
                if self._lost():
                    async with self._member.lock:
                        await self._move()
                self._reconnected &= self._lost()

    def _lost(self) -> bool:
        """Whether the address of this node was this machine's, and is no more."""
        membership = self._member.membership
        return membership is not None and membership.advertise_local and not _is_here(membership.address)

    async def _move(self) -> None:
        before = self._member.membership
        if before is None or not before.cluster_id:
            return
        try:
            now = await self.settle(before, RENEWAL_TIMEOUT)
        except (ShoalError, OSError) as error:
            log.error("this node finds no address", extra={"reason": str(error)})
            return
        if now.advertise_address == before.advertise_address:
            return
        self._member.membership = now
        manages = now.role is Role.MANAGER and self._member.proxy.attached
        if manages and not self._member.other_managers:  # before it takes its workers for lost
            await self._member.stop_manager(MOVING)
            await self._member.restart_agent()
            await self._member.resume_manager()
            return
        await self._reconnect()
        if self._reconnected:
            await self._member.agents.connected(SESSION_TIMEOUT)
        await self._member.restart_agent()  # first: the others take a node for down that is silent for long
        if manages:
            await self._member.stop_manager(MOVING)
            await self._member.resume_manager()

    async def _reconnect(self) -> None:
        """Reopen the session, once, as soon as another address reaches the managers.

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

    async def settle(self, membership: Membership, timeout: int = ADDRESS_TIMEOUT) -> Membership:
        """Return the membership with the node's current address. The managers learn of it from the node's
        manager, and from its agent's next session."""
        wanted, deadline = self._advertise_address, self._clock.monotonic() + timeout
        while not wanted and membership.advertise_local and self._clock.monotonic() < deadline:
            if membership.address in await asyncio.to_thread(own_addresses):
                break
            await self._reconnect()
            await self._clock.sleep(ADDRESS_POLL)
        now, problem = await asyncio.to_thread(
            lambda: settled(
                membership, wanted and _chosen(wanted, membership.address), own_addresses(), _source
            )
        )
        if problem:
            log.error(problem)
        if now.advertise_address != membership.advertise_address:
            old, new = membership.advertise_address, now.advertise_address
            log.warning("this node has another address", extra={"was": old, "is": new})
            now = replace(now, former_address=old).watching(old)
        if now != membership:
            self._member.store.save(now)
        return now


def _is_here(address: str) -> bool:
    """Whether the address is this machine's."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        try:
            probe.bind((address, 0))
        except OSError as error:
            return error.errno != errno.EADDRNOTAVAIL
    return True


def _source(managers: Sequence[str]) -> str:
    """The local address from which one of these is reached; without any, the one that others would use."""
    return source_towards(managers) if managers else stands_out(system_addresses())


def _chosen(text: str, present: str) -> str:
    """The operator's choice; an interface's name stands for its address. Raises InvalidArgument."""
    host, port = host_and_port(text)
    address = resolve(host, "--advertise-addr", present=present)
    return f"{address}:{port}" if port else address
