"""The model of DRBD stands behind the seam of `worker.sync_volumes`, so that the node's real loop runs."""

import asyncio
from collections.abc import AsyncGenerator, Callable
from types import SimpleNamespace
from typing import Any

from cluster.objects import SetAside
from tests.fakes.drbd.device import Device
from tests.fakes.drbd.files import FILE_SYSTEM, Files
from tests.fakes.drbd.kernel import TICK_SECONDS, Kernel, Tunnels
from worker.sync_volumes import copy, tunnels, volumes
from worker.sync_volumes.drbd import Suspended
from worker.sync_volumes.programs import DrbdFailed
from worker.sync_volumes.status import Endpoint, Observed

BLOCK = 4096


def stand_ins(here: Callable[[], Kernel]) -> list[tuple[Any, str, Any]]:
    """Return the attributes to replace. `here` returns the kernel of the process that calls it."""

    def files(home: Any) -> Any:
        return SimpleNamespace(asides=lambda: tuple(here().aside.get(home.name, ())))

    unsynced = SimpleNamespace(
        read=lambda path: path.read_bytes(), write=lambda path, new: path.write_bytes(new)
    )
    return [
        (copy, "Drbd", lambda home, minor, target: Drbd(here(), home.name, minor)),
        (tunnels, "VolumeTunnels", lambda node_id, port: Tunnels(here(), node_id, port)),
        (tunnels, "remove_all", lambda: here().close_tunnels()),
        (copy, "slots", unsynced),
        (volumes, "Files", files),
    ]


class Drbd:
    """This class stands in for `worker.sync_volumes.drbd.Drbd`. Each command takes time, a few take long."""

    def __init__(self, kernel: Kernel, volume: str, minor: int) -> None:
        self._kernel, self._volume, self._minor = kernel, volume, minor
        self._waiting: list[bool] | None = None

    async def _run(self) -> Device | None:
        rng = self._kernel.wire.rng
        await asyncio.sleep(rng.random() * (1.5 if rng.random() < 0.02 else 0.03))
        device = self._kernel.devices.get(self._volume)
        return device if device is not None and device.minor == self._minor else None

    async def _device(self) -> Device:
        if (device := await self._run()) is None:
            raise DrbdFailed("drbdsetup: there is no such device")
        return device

    async def observe(self) -> Observed:
        device, kept = await self._run(), self._kernel.files.get(self._volume)
        room = kept.room if kept else 0
        if device is None:
            return Observed(disk="unknown" if kept else "missing", room=room)
        peer: Any = device.peer
        seen = Observed(
            disk=device.disk,
            up=True,
            promoted=device.primary,
            suspended=device.suspended,
            connection=device.connection,
            peer_disk=device.peer_disk if peer else "unknown",
            peer_promoted=bool(peer and peer.primary),
            resyncing=bool(device.resync),
            verifying=bool(device.verifying),
            out_of_sync=BLOCK * len(device.files.bitmap),
            size=room,
            room=room,
            mounted=device.mounted,
            used=BLOCK if device.mounted else -1,
        )
        await self._run()  # what was seen gets old
        return seen

    async def changes(self) -> AsyncGenerator[None, None]:
        event, listeners = asyncio.Event(), self._kernel.listeners.setdefault(self._volume, [])
        listeners.append(event.set)
        try:
            while True:
                yield
                await event.wait()
                event.clear()
        finally:
            listeners.remove(event.set)

    # --- files --------------------------------------------------------------------------------------------

    async def create(self, size: int) -> None:
        await self._run()
        self._kernel.files.setdefault(self._volume, Files(size))

    async def make_room(self, size: int) -> None:
        await self._run()
        kept = self._kernel.files[self._volume]
        kept.room = max(kept.room, size)

    async def set_aside(self, record: SetAside) -> None:
        await self.down()
        if kept := self._kernel.files.pop(self._volume, None):
            self._kernel.wire.note(self._kernel.name, f"sets its copy of {self._volume} aside")
            self._kernel.aside.setdefault(self._volume, {})[record] = kept

    async def forget(self) -> None:
        await self._run()
        kept = self._kernel.files[self._volume]
        vars(kept).update(vars(Files(kept.room, kept.data)))

    async def keep_reserved(self, seen: Observed) -> None:
        """The modelled files have no holes."""

    async def remove(self) -> None:
        await self.down()
        if kept := self._kernel.files.pop(self._volume, None):
            self._kernel.wire.note(self._kernel.name, f"deletes its copy of {self._volume}")
            self._kernel.wire.watcher.erased(self._kernel, self._volume, kept.data)

    # --- the device ---------------------------------------------------------------------------------------

    async def up(self) -> None:
        if (device := await self._run()) is not None:
            if device.disk != "failed":
                return
            await self.down()
        kernel, volume = self._kernel, self._volume
        if volume not in kernel.files or volume in kernel.devices:
            raise DrbdFailed("drbdsetup attach: the files are missing, or in use")
        kernel.devices[volume] = Device(kernel, volume, self._minor, kernel.files[volume])
        kernel.wire.start()

    async def down(self) -> None:
        if (device := await self._run()) is None:
            return
        if device.primary:
            await self.unmount()
            await self.demote()
        await self.disconnect()
        del self._kernel.devices[self._volume]
        self._kernel.wire.note(self._kernel.name, f"DRBD of {self._volume}: down")

    async def connect(self, local: Endpoint, remote: Endpoint, secret: str, *, discard: bool = False) -> None:
        (await self._device()).connect((local, remote), secret, discard=discard)

    async def disconnect(self) -> None:
        if device := await self._run():
            device.disconnect()

    async def promote(self, *, force: bool = False, unformatted: bool = False) -> None:
        device = await self._device()
        if force and not unformatted and device.disk == "inconsistent":
            raise DrbdFailed("this copy is inconsistent")
        if force and device.disk == "consistent":
            await self.down()
            device.files.peer_behind = True
            await self.up()
        (await self._device()).promote(force=force)

    async def demote(self) -> None:
        (await self._device()).demote()

    async def resume(self) -> None:
        (await self._device()).resume()

    async def detach(self) -> None:
        (await self._device()).detach()

    async def verify(self) -> None:
        (await self._device()).verify()

    # --- the file system ----------------------------------------------------------------------------------

    async def mkfs(self) -> None:
        def erase(device: Device) -> None:
            if device.mounted:
                raise DrbdFailed("mkfs.ext4: the device is mounted")
            for each in filter(None, (device, device.peer)):
                old = each.files.data - {FILE_SYSTEM}
                each.files.data -= old
                each.files.bitmap |= old
                self._kernel.wire.watcher.erased(each.kernel, self._volume, old)

        erase(device := await self._device())
        if not await self._write(device, lambda: None):
            raise DrbdFailed("mkfs.ext4: input/output error")

    async def mount(self) -> None:
        if (device := await self._device()).mounted:
            return
        if FILE_SYSTEM not in device.files.data or device.disk == "failed":
            raise DrbdFailed("mount: there is no file system")
        await self._write(device, lambda: setattr(device, "mounted", True))

    async def unmount(self) -> None:
        if (device := await self._device()).mounted:
            await self._write(device, lambda: setattr(device, "mounted", False))

    async def grow(self, size: int) -> None:
        device = await self._device()
        if device.peer is None or min(device.files.room, device.peer.files.room) < size:
            raise DrbdFailed("the device has not grown")
        await self._write(device, lambda: None)

    async def _write(self, device: Device, then: Callable[[], None]) -> bool:
        """Write the superblock. If the device is suspended, the operation goes on when that ends."""
        if not device.primary:
            raise DrbdFailed("the device is read-only")
        if self._waiting is not None:
            await self._outlast(device, self._waiting)
        result = self._waiting = []
        device.write(FILE_SYSTEM, lambda succeeded: (then(), result.append(succeeded)))
        await self._outlast(device, result)
        self._waiting = None
        return result[0]

    async def _outlast(self, device: Device, result: list[bool]) -> None:
        while not result:
            await asyncio.sleep(TICK_SECONDS)
            if device.suspended and not result:
                raise Suspended("the volume's I/O is suspended")
