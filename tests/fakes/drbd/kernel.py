"""Kernels hold the modelled devices and tunnels, and a wire connects them in virtual time."""

import asyncio
from collections.abc import Callable
from contextvars import Context
from itertools import count
from random import Random
from typing import Protocol

from cluster.objects import SetAside
from cluster.volumes.sync import Twin
from netplane.encryption.volume_tunnels import Ends
from tests.fakes.drbd.device import Device
from tests.fakes.drbd.files import Files

TICK_SECONDS = 0.25


class Watcher(Protocol):
    """A watcher hears of what can break the promise."""

    def promoted(self, device: Device) -> None:
        """A device is about to become primary."""

    def erased(self, kernel: "Kernel", volume: str, blocks: set[int]) -> None:
        """A copy has lost these blocks."""


class Wire:
    """The wire carries the traffic of all devices. `is_cut` takes two kernels' addresses, from and to."""

    def __init__(
        self, rng: Random, is_cut: Callable[[str, str], bool], note: Callable[[str, str], None]
    ) -> None:
        self.rng, self._is_cut, self.note = rng, is_cut, note
        self.kernels: list[Kernel] = []
        self.watcher: Watcher
        self.new_id = count(100).__next__
        self._ticking = False

    def carries(self, source: Device, target: Device) -> bool:
        """Tell whether packets get from one device to the other."""
        here, there = source.kernel, target.kernel
        alive = here.devices.get(source.volume) is source and there.devices.get(target.volume) is target
        tunnel = here.knows(there, source.minor) and there.knows(here, target.minor)
        return alive and tunnel and not self._is_cut(here.address, there.address)

    def twin(self, device: Device) -> Device | None:
        """Return the device that waits for this one, if they can talk."""
        for kernel in self.kernels:
            other = kernel.devices.get(device.volume)
            if other is None or other.connection != "connecting":
                continue
            if (
                other.ends[::-1] == device.ends
                and self.carries(device, other)
                and self.carries(other, device)
            ):
                return other
        return None

    def start(self) -> None:
        """Tick from now on, outside of any process."""
        if not self._ticking:
            self._ticking = True
            asyncio.get_running_loop().call_soon(self._tick, context=Context())

    def _tick(self) -> None:
        for kernel in self.kernels:
            for device in list(kernel.devices.values()):
                device.tick()
        asyncio.get_running_loop().call_later(TICK_SECONDS, self._tick)


class Kernel:
    """A kernel has one node's copies, by the names of their volumes. It outlives shoald."""

    def __init__(self, wire: Wire, name: str, address: str, in_use: Callable[[str], bool]) -> None:
        """`in_use` tells whether a container has a volume's file system."""
        self.wire, self.name, self.address, self.in_use = wire, name, address, in_use
        self.files: dict[str, Files] = {}
        self.aside: dict[str, dict[SetAside, Files]] = {}
        self.devices: dict[str, Device] = {}
        self.listeners: dict[str, list[Callable[[], None]]] = {}
        self.key = ""
        self.routes: dict[int, str] = {}
        """This maps minors to their twins' node ids."""
        self.peers: dict[str, Twin] = {}
        wire.kernels.append(self)

    def knows(self, other: "Kernel", minor: int) -> bool:
        """Tell whether a volume's tunnel leads to that kernel, with its present key."""
        twin = self.peers.get(self.routes.get(minor, ""))
        return twin is not None and bool(other.key) and (twin.key, twin.address) == (other.key, other.address)

    def tell(self, device: Device) -> None:
        """Send an event."""
        self.wire.note(self.name, f"DRBD of {device.volume}: {device}")
        for listener in self.listeners.get(device.volume, ()):
            listener()

    def lose_power(self) -> None:
        """Forget all but the files."""
        self.devices, self.listeners = {}, {}
        self.close_tunnels()

    def close_tunnels(self) -> None:
        self.key, self.routes, self.peers = "", {}, {}


class Tunnels:
    """This class stands in for `netplane.encryption.volume_tunnels.VolumeTunnels`."""

    def __init__(self, kernel: Kernel, node_id: str, port: int) -> None:
        self._kernel, self._node_id, self._port = kernel, node_id, port

    def key(self) -> str:
        self._kernel.key = self._kernel.key or f"key-{self._kernel.wire.new_id()}"
        return self._kernel.key

    def open(self, minor: int, twin: Twin) -> Ends:
        self.key()
        self._kernel.routes[minor] = twin.node_id
        if twin.key:
            self._kernel.peers[twin.node_id] = twin
        return Ends(f"{self._node_id}/{minor}", f"{twin.node_id}/{minor}", self._port)

    def drop(self, minor: int) -> None:
        self._kernel.routes.pop(minor, None)
