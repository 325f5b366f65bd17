"""Drives one DRBD 8.4 device with `drbdsetup` and `drbdmeta`, without a configuration file.

It decides nothing. Operations may be repeated, and raise ShoalError or OSError.
"""

import asyncio
import hashlib
import os
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import ExitStack, suppress
from pathlib import Path

from msgspec.structs import replace

from cluster.cancellation import whole
from cluster.errors import ShoalError
from cluster.objects.replicated_volume import SetAside
from cluster.volumes.sync import nearly_full
from worker import syscalls
from worker.replicated_volumes import disk
from worker.runtime.mounts.mountinfo import is_mount_point
from worker.sync_volumes import devices, ext4, needs, status
from worker.sync_volumes.monitor import MONITOR
from worker.sync_volumes.programs import DrbdFailed, run, setup
from worker.sync_volumes.status import Endpoint, Observed
from worker.sync_volumes.threads import blocking, in_own_thread

_DISK_OPTIONS = (
    "--fencing=resource-and-stonith",  # a primary that loses its peer holds all I/O
    "--on-io-error=pass_on",  # a copy that missed a write is Inconsistent, also after a reboot
    "--disk-flushes=yes",
    "--md-flushes=yes",
    "--resync-rate=20M",
    "--c-fill-target=4M",
    "--c-min-rate=10M",  # a resync gives way to the application down to this rate
    "--c-max-rate=1G",
)
# DRBD ends the fencing of a primary whose own disk is bad. This holds that one's I/O instead.
_RESOURCE_OPTIONS = ("--on-no-data-accessible=suspend-io",)
_NET_OPTIONS = (
    "--protocol=C",
    "--ping-int=1",  # seconds
    "--ping-timeout=20",  # tenths of a second
    "--connect-int=2",  # seconds
    "--timeout=30",  # tenths of a second
    "--ko-count=10",  # a peer whose disk hangs is dropped after so many timeouts
    "--max-buffers=8000",
    "--after-sb-0pri=disconnect",
    "--after-sb-1pri=disconnect",
    "--after-sb-2pri=disconnect",
    "--cram-hmac-alg=sha256",
    "--verify-alg=sha256",
    "--csums-alg=sha256",  # a resync sends no block that the peer has, such as the zeros of new files
)
_MOUNT_OPTIONS = "noinit_itable,errors=remount-ro"
_PEER_OUTDATED = ":::::::::1"  # the tenth field of `drbdmeta show-gi`; empty ones stay as they are
_LOOK_SECONDS = 0.25
_GROW_LOOKS = 40
_CORRECTED, _UNCORRECTED = (1, 2, 3), 4  # exit codes in e2fsck(8)


class BadMetadata(DrbdFailed):
    """A copy's metadata is missing or unreadable, so nothing tells how new its data is."""


class Suspended(DrbdFailed):
    """An operation waits in the kernel until I/O is resumed. It goes on then, and may be called again."""


class Drbd:
    """Drbd is this node's copy of a volume: files in `folder`, /dev/drbdMINOR, and ext4 on `target`."""

    def __init__(self, folder: Path, minor: int, target: Path) -> None:
        self.files = devices.Files(folder)
        self.target = target
        self.device = f"/dev/drbd{minor}"
        self._minor = minor
        # What another volume has left under this minor must not be taken for this one.
        self.resource = f"shoal-{minor}-{hashlib.sha256(os.fsencode(folder)).hexdigest()[:8]}"
        self._waiting: asyncio.Future[object] | None = None
        self._needs_a_person = False

    # --- observing ----------------------------------------------------------------------------------------

    async def observe(self) -> Observed:
        """Return the present state. This does no I/O on the device, so it works while that is suspended."""
        seen = await self._state()
        if seen.stalled:  # DRBD's lines are no snapshot: a resync may have ended between two of them
            seen = await self._state()
        if seen.promoted and is_mount_point(self.target):
            space = os.statvfs(self.target)
            used = (space.f_blocks - space.f_bfree) * space.f_frsize
            damaged = bool(space.f_flag & os.ST_RDONLY) or ext4.has_errors(self.device)
            few_inodes = nearly_full(space.f_files - space.f_ffree, space.f_files)
            seen = replace(seen, mounted=True, used=used, few_inodes=few_inodes, damaged=damaged)
        room, deleted = self.files.room(), seen.up and not self.files.whole()
        return replace(seen, room=room, deleted=deleted, disk=seen.disk if room or seen.up else "missing")

    def changes(self) -> AsyncGenerator[None, None]:
        """Yield at once, and whenever DRBD's state may have changed, also before `up`. Close it after use."""
        return MONITOR.changes(self.resource)

    # --- files --------------------------------------------------------------------------------------------

    async def create(self, size: int) -> None:
        """Make the files of a blank copy, which is `inconsistent`, unless there is a copy."""
        if self.files.room():
            return
        await blocking(self.files.begin, size)
        await self._meta(str(self.files.metadata), "create-md")
        await blocking(self.files.finish)

    async def make_room(self, size: int) -> None:
        """Extend the files. A copy that is smaller than its peer's device can't connect."""
        await blocking(self.files.extend, size)
        await self._reread_sizes()

    async def forget(self) -> None:
        """Make a copy whose device is down `inconsistent`. Its data stays until a peer overwrites it."""
        await blocking(self.files.blank_metadata)
        await self._meta(str(self.files.metadata), "create-md")

    async def keep_reserved(self, seen: Observed) -> None:
        """Keep the files free of holes. With each connection, DRBD offers discards again."""
        if seen.mounted and not seen.suspended:
            await self._unless_suspended(lambda: in_own_thread(devices.refuse_discards, self._minor))
        await blocking(self.files.fill_holes)

    async def set_aside(self, record: SetAside) -> None:
        """Take the device down and keep its data apart, so that the copy is `missing`."""
        await self.down()
        if self.files.room():
            await blocking(self.files.set_aside, record)

    async def remove(self) -> None:
        """Take the device down and delete the copy. What was set aside stays."""
        await self.down()
        await blocking(self.files.remove)

    # --- the device ---------------------------------------------------------------------------------------

    async def up(self) -> None:
        """Make the device, a standalone secondary, and attach the files. One that is `failed` starts anew."""
        if (seen := await self._state()).up:
            if seen.disk != "failed":
                return
            await self.down()
        await in_own_thread(needs.disable_helper)
        await setup("new-resource", self.resource, *_RESOURCE_OPTIONS)
        try:
            await setup("new-minor", self.resource, self._minor, 0)
            await whole(self._attach())
        except (ShoalError, OSError):
            await setup("down", self.resource)
            raise

    async def down(self) -> None:
        """Unmount and remove the device; the files stay. A connected primary on the other node suspends."""
        if not (seen := await self._state()).up:
            return
        if seen.promoted:
            await self.unmount()
            await self.demote()
        await self.disconnect()
        await setup("down", self.resource)

    async def connect(self, local: Endpoint, remote: Endpoint, secret: str, *, discard: bool = False) -> None:
        """Begin to connect a standalone device. Both nodes give the same `secret`.

        If both copies were written since they parted, the one with `discard` is overwritten.
        """
        digest = hashlib.sha256(secret.encode()).hexdigest()[:48]  # DRBD takes 63 characters
        options = (*_NET_OPTIONS, f"--shared-secret={digest}", *(("--discard-my-data",) if discard else ()))
        await setup("connect", self.resource, status.spell(local), status.spell(remote), *options)

    async def disconnect(self) -> None:
        """Cut the connection without a word. After a graceful end, the primary would write alone unasked."""
        if ends := status.parse_ends(await setup("show", self.resource)):
            try:
                await setup("disconnect", *map(status.spell, ends), "--force")
            except DrbdFailed:
                if status.parse_ends(await setup("show", self.resource)):  # else DRBD has dropped it first
                    raise

    async def promote(self, *, force: bool = False, unformatted: bool = False) -> None:
        """Make the device primary. Without an up-to-date peer it takes `force`, and then writes alone.

        Half a copy will do only for an `unformatted` volume, which nobody has written to.
        """
        disk = (await self._state()).disk if force else "unknown"
        if disk == "inconsistent" and not unformatted:
            raise DrbdFailed("this copy is inconsistent: a resync has not ended, or its disk has failed")
        if disk == "consistent":
            await self._outdate_peer()
        await setup("primary", self._minor, *(("--force",) if force else ()))

    async def demote(self) -> None:
        """Make the device secondary. It fails while any mount namespace has the file system."""
        await self._unless_suspended(lambda: setup("secondary", self._minor))

    async def resume(self) -> None:
        """Let a suspended primary write alone. Writes that were held succeed, even after `detach`."""
        await setup("resume-io", self._minor)

    async def detach(self) -> None:
        """Take the files from under a suspended device, so that all I/O fails once it is resumed."""
        if (seen := await self._state()).disk == "failed":
            return
        if seen.disk_busy:  # DRBD panics the kernel if a request that it gave up on succeeds later
            raise DrbdFailed("its disk has not answered all requests")
        await setup("detach", self._minor, "--force")

    async def verify(self) -> None:
        """Begin to compare connected copies. When `verifying` ends, `out_of_sync` has the difference."""
        await setup("verify", self._minor, "--start=0")

    # --- the file system ----------------------------------------------------------------------------------

    async def mkfs(self) -> None:
        """Make an empty file system on the primary, whatever it holds. Raises Suspended."""
        options = ext4.mkfs_options((await self._state()).size or self.files.room())
        await self._unless_suspended(lambda: run("mkfs.ext4", *options, self.device))

    async def mount(self) -> None:
        """Mount the primary's file system, which replays its journal. Raises Suspended.

        One that has met errors is checked first, as at a machine's start.
        """
        await self._unless_suspended(self._check)
        await self._unless_suspended(lambda: in_own_thread(self._mount))

    async def unmount(self) -> None:
        """Unmount the file system; a container's own mount of it stays. Raises Suspended."""
        await self._unless_suspended(lambda: in_own_thread(self._unmount))

    async def grow(self, size: int) -> None:
        """Grow the device and its mounted file system. Both nodes need room, and a connection."""
        await self._unless_suspended(lambda: self._grow(size))

    # --- parts --------------------------------------------------------------------------------------------

    async def _state(self) -> Observed:
        return await MONITOR.state(self.resource)

    async def _reread_sizes(self) -> None:
        for loop in status.parse_loops(await setup("show", self.resource)):
            await blocking(devices.reread_size, loop)

    async def _meta(self, metadata: str, *command: str) -> None:
        await run("drbdmeta", "--force", str(self._minor), "v08", metadata, "flex-external", *command)

    async def _outdate_peer(self) -> None:
        """Note in the metadata that the peer is outdated, which makes a `consistent` copy up to date.

        Forcing such a copy would drop the generation that it shares with the peer. The two would then meet as
        a split brain, or as unrelated data that is copied whole.
        """
        await self.down()
        await self._meta(str(self.files.metadata), "set-gi", _PEER_OUTDATED)
        await self.up()

    async def _attach(self) -> None:
        if not self.files.metadata.exists():
            raise BadMetadata(f"{self.files.metadata} is missing")
        with ExitStack() as held:
            data, metadata = [
                await in_own_thread(held.enter_context, devices.loop_device(path))
                for path in (self.files.data, self.files.metadata)
            ]
            try:
                await self._meta(metadata, "apply-al")  # marks what a crashed primary may have been writing
            except DrbdFailed as error:
                raise BadMetadata(str(error)) from error
            await setup("attach", self._minor, data, metadata, "flexible", *_DISK_OPTIONS)

    async def _check(self) -> None:
        if is_mount_point(self.target) or not await in_own_thread(ext4.needs_check, self.device):
            self._needs_a_person = False
            return
        if not self._needs_a_person:
            try:
                await run("e2fsck", "-f", "-p", self.device)
            except DrbdFailed as error:
                if error.exit_code not in _CORRECTED:
                    self._needs_a_person = bool(error.exit_code & _UNCORRECTED)
                    if not self._needs_a_person:
                        raise
        if self._needs_a_person:
            raise DrbdFailed(f"its file system has errors that need you: run `e2fsck -f {self.device}` there")

    def _mount(self) -> None:
        if is_mount_point(self.target):
            return
        self.target.mkdir(parents=True, exist_ok=True)
        devices.refuse_discards(self._minor)
        syscalls.mount(self.device, str(self.target), "ext4", 0, _MOUNT_OPTIONS)
        ext4.never_zero_out(self.device)
        with suppress(OSError):  # it is gone or has files. A new volume must be empty, as for initdb
            (self.target / "lost+found").rmdir()

    def _unmount(self) -> None:
        disk.unmount(self.target)
        disk.unmount_elsewhere(self.target)

    async def _grow(self, size: int) -> None:
        if (await self._state()).size < size:
            await setup("resize", self._minor, "--assume-clean")  # the new part is zeros on both nodes
        for _ in range(_GROW_LOOKS):
            if (await self._state()).size >= size:
                await run("resize2fs", self.device)
                return
            await asyncio.sleep(_LOOK_SECONDS)
        raise DrbdFailed("the device has not grown: the other node is not connected, or has no room")

    async def _unless_suspended(self, operation: Callable[[], Awaitable[object]]) -> None:
        """Run an operation that does I/O, after any that was left waiting.

        Nothing interrupts it while the device is suspended, and its caller is the one who can end that.
        """
        if self._waiting is not None:
            await self._outlast(self._waiting)
            self._waiting.exception()  # its caller was told Suspended, and tries again
        self._waiting = running = asyncio.ensure_future(operation())
        await self._outlast(running)
        self._waiting = None
        running.result()

    async def _outlast(self, running: "asyncio.Future[object]") -> None:
        while not (await asyncio.wait((running,), timeout=_LOOK_SECONDS))[0]:
            if (await self._state()).suspended:
                raise Suspended("the volume's I/O is suspended, because the other node does not answer")
