"""Runs the relay processes for published ports, each for as long as a port needs it.

One tells containers their clients' addresses by the PROXY protocol; the other accepts IPv6 for ports that are
published on IPv4.
"""

import contextlib
import logging
import time
from collections.abc import Callable, Collection, Coroutine, Mapping
from pathlib import Path

from cluster.cancellation import whole
from netplane.balancing.host_ports import has_ipv6
from netplane.errors import NetworkError
from netplane.kernel import links
from netplane.model import HostPort
from netplane.node.shared import Shared
from netplane.relays.datagrams import DATAGRAMS, REDIRECT_SUBNET
from netplane.relays.ipv6 import Ipv6Relay
from netplane.relays.supervisor import ExitWatch

log = logging.getLogger("shoal.netplane")


class Relays:
    """This class keeps the relays running, and the host's rules pointing at them."""

    def __init__(
        self, shared: Shared, run_dir: Path, look_around: Callable[[], Coroutine[None, None, None]]
    ) -> None:
        """Args: look_around: checks whether other firewalls block this host's own ports."""
        self._work = shared.work
        self._sandboxes = shared.sandboxes
        self._balancers = shared.balancers
        self._look_around = look_around
        self._proxy_end: ExitWatch | None = None
        self.ipv6 = Ipv6Relay(run_dir, self._needs_ipv6, self._tell_ipv6, shared.work.later)

    async def start(self) -> None:
        """Adopt the IPv6 relay of an earlier run."""
        await self._work.run(self._balancers.host.tell_relay, self.ipv6.running_ports())
        self._work.later(self.ipv6.follow())

    async def close(self) -> None:
        """Leave the IPv6 relay running for the next daemon if a rule points at it; otherwise stop it."""
        await self.end_former()
        await self.ipv6.close(leave=await self._work.run(self._balancers.host.relays))

    async def expect(self, ports: Collection[HostPort], undo: contextlib.AsyncExitStack) -> None:
        """Start the IPv6 relay if the ports that a sandbox is about to get need it."""
        if any(each.relayed or each.via for each in ports) and not self.ipv6.runs:
            undo.callback(lambda: self._work.later(self.ipv6.follow()))
            await self.ipv6.follow(soon=True)

    def follow(self) -> None:
        """Start or stop the IPv6 relay after the published ports changed."""
        if self._needs_ipv6() != self.ipv6.runs:
            self._work.later(self.ipv6.follow())

    def watch_proxy(self, *, stop: bool = False) -> None:
        """Watch the PROXY protocol relay, and restart it if it exits."""
        pid = 0 if stop else self._balancers.keeper.pid
        if self._proxy_end is not None and self._proxy_end.pid != pid:
            self._proxy_end.close()
            self._proxy_end = None
        if self._proxy_end is None and pid:
            self._proxy_end = ExitWatch(pid, lambda: self._work.later(self._revive_proxy()))
            self._work.later(self._look_around())  # a firewall may be before its ports

    async def proxy_outdated(self) -> tuple[str, ...]:
        """Return the replaced files that the PROXY protocol relay still runs."""
        return await self._work.run(self._balancers.keeper.outdated)

    async def renew_proxy(self) -> None:
        """Lead new clients to a new PROXY protocol relay. Raises NetworkError, and then the running one goes
        on."""
        async with self._work.lock:
            if self._balancers.keeper.pid:
                await whole(self._renew_proxy())

    async def _renew_proxy(self) -> None:
        host, keeper = self._balancers.host, self._balancers.keeper
        former = await self._work.run(keeper.running_ports)
        ports = await self._work.run(keeper.replace)
        try:
            host.coming_proxies = tuple(ports.values())
            await self._look_around()  # a firewall must let clients reach both
            await self._work.run(host.tell_proxies, ports)
        except NetworkError:
            await self._work.run(keeper.revert)
            await self._work.run(host.tell_proxies, former)
            raise
        finally:
            host.coming_proxies = ()
            self.watch_proxy()

    async def end_former(self) -> None:
        """Have the relays that were replaced exit. No client may be in the middle of connecting to one."""
        await self._work.run(self._balancers.keeper.end_former, time.monotonic())
        await self.ipv6.end_former()

    async def _revive_proxy(self) -> None:
        async with self._work.lock:
            log.warning("the PROXY protocol relay exited: restarting it")
            try:
                await self._work.run(self._balancers.ensure_proxy)
            except NetworkError as error:
                log.error("%s; it is tried again with the next change", error)
            self.watch_proxy()

    def _needs_ipv6(self) -> bool:
        ports = (port for record in self._sandboxes.records.values() for port in record.sandbox.ports)
        return (self._balancers.relayed or any(port.relayed or port.via for port in ports)) and has_ipv6()

    async def _tell_ipv6(self, ports: Mapping[str, int]) -> None:
        async with self._work.lock:
            await self._work.run(self._balancers.host.tell_relay, ports)
            await self._work.run(links.set_local_route, str(REDIRECT_SUBNET), DATAGRAMS in ports)
