"""Keeps one floating address in this node's kernel for as long as its lease says."""

import logging
from collections.abc import Sequence
from contextlib import closing

from cluster.protocol.floating import Claim, Lease
from cluster.seams import SECOND, Clock
from netplane.errors import NetworkError
from netplane.kernel import announcing, leased_addresses
from netplane.kernel.leased_addresses import HostAddress
from netplane.kernel.netlink import conntrack
from netplane.kernel.netlink.wire import NETFILTER, NetlinkSocket
from worker.floating.command import REST, Routing

log = logging.getLogger("shoal.floating")

_BURST, _REPEAT = 3 * SECOND, 10 * SECOND
"""A new holder announces the address at every renewal for the first time span, then at the second one."""


class Holding:
    """A holding is one address on one node. `apply` and `release` block, so they are run in a thread."""

    def __init__(self, lease: Lease, clock: Clock) -> None:
        self.lease = lease
        self.routing = Routing(clock)
        self.held = False
        self.network = ""
        """The address is in the local container network of this name, so the node must not hold it."""
        self._clock = clock
        self._unable = self._waiting = ""
        self._since = self._announced = self._refused_until = 0
        self._flows_for: bool | None = None  # the value of `held` that the conntrack entries agree with

    def claim(self) -> Claim:
        """Return what the leader is told."""
        routing, granted = self.routing, self.lease.granted
        reason, output = routing.failure if routing.failure and (granted or routing.resting) else ("", "")
        serving = self.held and (routing.succeeded or not self.lease.wanted.command)
        runs = (
            "the command that routes the address is still running"
            if self.held and granted and not serving
            else ""
        )
        unable = self._unable or (reason if routing.resting else "")
        return Claim(self.held, serving, unable, self._waiting or reason or runs, output)

    def apply(self, present: Sequence[HostAddress], own: str, seconds: int, *, leaderless: bool) -> None:
        """Take, renew or release the address. `own` is the node's advertised address, and `seconds` what is
        left of the lease. Without a leader an address is only kept, never taken."""
        lease, wanted = self.lease, self.lease.wanted
        was_held, self._waiting = self.held, ""
        self.held = any(each.leased and str(each.address.ip) == wanted.address for each in present)
        try:
            if self.network:
                raise NetworkError(f"the address is in its container network {self.network}")
            beside = own if wanted.command else ""
            index = leased_addresses.link_for(wanted.address, present, wanted.interface, beside)
            if self._clock.monotonic() >= self._refused_until:
                self._unable = ""
        except NetworkError as error:
            self._unable = str(error)
        try:
            if self._unable or not (lease.granted or lease.lingers) or (leaderless and not self.held):
                self.release(present)
            elif seconds > 0:
                self._hold(index, seconds, present, probe=leaderless or not self.held)
        except NetworkError as error:
            self._unable, self._refused_until = str(error), self._clock.monotonic() + REST
            log.warning("this node can't hold floating address %s: %s", wanted.address, error)
        if self.held != was_held:
            log.info("floating address %s is %s", wanted.address, "held" if self.held else "given up")
        self._redirect_flows()

    def _hold(self, index: int, seconds: int, present: Sequence[HostAddress], *, probe: bool) -> None:
        address, on_lan = self.lease.wanted.address, not self.lease.wanted.command
        if on_lan and probe and (other := announcing.other_holder(address, index)):
            self._waiting = f"another machine ({other}) answers for the address"
            self.release(present)
            return
        leased_addresses.hold(address, index, seconds, present)
        now = self._clock.monotonic()
        if not self.held:
            self.held, self._since = True, now
            leased_addresses.forget_holder(address, index)
        if on_lan and (now - self._since < _BURST or now - self._announced >= _REPEAT):
            announcing.announce(address, index)
            self._announced = now

    def release(self, present: Sequence[HostAddress]) -> None:
        """Remove the address from the kernel. Raises NetworkError."""
        leased_addresses.release(self.lease.wanted.address, present)
        self.held = False
        self._redirect_flows()

    def _redirect_flows(self) -> None:
        """Have this node's UDP senders follow the address. Rules see only a flow's first datagram."""
        if self._flows_for == self.held:
            return
        self._flows_for, address = self.held, self.lease.wanted.address
        try:
            with closing(NetlinkSocket(NETFILTER)) as kernel:
                conntrack.forget_misled_udp(kernel, address, local=self.held)
        except (NetworkError, OSError) as error:
            log.warning("UDP senders on this node may not follow floating address %s: %s", address, error)
