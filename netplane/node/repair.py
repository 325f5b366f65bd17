"""Detects and repairs what others changed in the node's devices and rules."""

import contextlib
from collections.abc import Mapping

from netplane.errors import NetworkNotFound
from netplane.kernel.netlink.nft_events import RulesWatch, own_ports
from netplane.kernel.netlink.route_events import Changes, RouteWatch
from netplane.kernel.reconciler import Reconciler
from netplane.kernel.watching import HOST, RulesMonitor
from netplane.networks.devices import SYSCTLS, TUNNELS, Devices
from netplane.node.attaching import Attacher
from netplane.node.cluster_networks import ClusterNetworks
from netplane.node.encrypted_networks import EncryptedNetworks
from netplane.node.shared import Shared


class Repairer:
    """This class repairs devices and rules in response to the kernel's events."""

    def __init__(
        self,
        shared: Shared,
        devices: Devices,
        watching: RulesMonitor,
        *,
        cluster: ClusterNetworks,
        encrypted: EncryptedNetworks,
        attaching: Attacher,
    ) -> None:
        self._shared = shared
        self._work = shared.work
        self._sandboxes = shared.sandboxes
        self._devices = devices
        self._watching = watching
        self._cluster = cluster
        self._encrypted = encrypted
        self._attaching = attaching
        self._reconciler = Reconciler(self._flaws, self._repair, self._title)

    async def start(self, routes: RouteWatch) -> None:
        """Start watching. Args: routes: reports device events, and was opened before any device was made."""
        self._rules = await self._work.run(lambda: RulesWatch(own_ports()))
        self._watching.add(HOST, self._rules)
        self._reconciler.start(routes)

    async def close(self) -> None:
        """Stop watching and repairing."""
        await self._watching.close()
        await self._reconciler.close()

    async def flaws(self) -> dict[str, str]:
        """Describe what differs from Shoal's desired state or keeps being changed, by part: the id of a
        network or sandbox, or a constant of `netplane.networks.devices`."""
        contested = {part: f"{how}, again and again" for part, how in self._reconciler.contested().items()}
        return contested | dict(await self._flaws(Changes(unknown=True)))

    async def restore_rules(self, sandbox_id: str) -> None:
        """Rewrite the rules of a sandbox or HOST."""
        async with self._work.lock:
            # The library that writes the host's rules may have opened another socket meanwhile.
            await self._work.run(lambda: self._rules.leave_out(own_ports()))
            await self._work.run(self._shared.balancers.restore, sandbox_id)
            # Who flushes one table mostly flushes all.
            if not sandbox_id and any(each.encrypted for each in self._shared.records.networks.values()):
                await self._encrypted.look()

    async def _flaws(self, changes: Changes) -> Mapping[str, str]:
        async with self._work.lock:  # or it would see what is half done
            flaws = await self._work.run(self._devices.flaws, changes)
            if self._shared.routes is not None and (changes.unknown or changes.stripped):
                stripped = None if changes.unknown else changes.stripped
                flaws = await self._work.run(self._shared.routes.flaws, stripped) | flaws
            if changes.switches and SYSCTLS not in flaws:  # the host may have become a router
                await self._work.run(self._shared.balancers.host.forward)
            if how := await self._encrypted.flaw(changes, self._devices.read):
                flaws[TUNNELS] = how
            return flaws

    async def _repair(self, part: str) -> None:
        if part in self._sandboxes.records:
            with contextlib.suppress(NetworkNotFound):  # it is removed meanwhile
                await self._attaching.plug_again(part, self._devices.is_gone)
        async with self._work.lock:
            if part == TUNNELS:
                await self._encrypted.restore()
                return
            await self._work.run(self._devices.mend, part, self._cluster.tunnel, self._shared.records)
            await self._shared.apply_host()

    def _title(self, part: str) -> str:
        if part == SYSCTLS:
            return "the host's network sysctls"
        if part == TUNNELS:
            return "the tunnels of encrypted networks"
        if part in self._sandboxes.records:
            return f"the links of container {part[:12]}"
        return f"the devices of network {self._shared.networks.name(part)}"
