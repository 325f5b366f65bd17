"""Live migration moves a task to another node with its memory and its changed files.

The node that has such a task holds it still, has CRIU write it down, and gives that to the other node. From
then on the task is frozen here until the managers know whether the other one runs: then it is killed
without a further step, or else it goes on. A file beside the container says that it waits for this, so that
a restarted daemon still knows.

What is written down lies in memory on both nodes: it may hold secrets.
"""

import asyncio
import logging
import os
from collections.abc import Coroutine, Iterator
from contextlib import AbstractAsyncContextManager, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any, Protocol, TypeVar

import msgspec

from cluster.cancellation import cancel_and_wait
from cluster.errors import Conflict, ShoalError, Unavailable
from cluster.extensions.live_migration import Pair, Standing, moves_live
from cluster.objects import Task
from cluster.protocol.messages import TaskWanted
from cluster.seams import SECOND, Clock
from cluster.system.state_files import json_of, read_or_report
from cluster.values.container_ids import container_id
from cluster.volumes import calls
from worker import syscalls
from worker.model.container import ContainerConfig, ContainerStatus, MountKind
from worker.node import memory
from worker.replicated_volumes.connections import Connections, Network
from worker.replicated_volumes.copying.pipes import CopyFailed, Stream
from worker.replicated_volumes.copying.rsync import give, take
from worker.runtime import restore
from worker.runtime.checkpoint import metadata_of
from worker.runtime.oci import OCIRuntime
from worker.runtime.resources.cgroups import thaw
from worker.runtime.rootfs import private_directory
from worker.runtime.spawn import find_program
from worker.runtime.stopping import KILL

log = logging.getLogger("shoal.moves")

T = TypeVar("T")
_POLL = SECOND // 4
_TIMEOUT = 20 * SECOND
"""How long a transfer that broke off is begun anew."""
_HERE = b"\n"
"""What the giving node says first; anything else is why it does not give."""
_IMAGES = "images"
_CLOSED = "connections-closed"
"""A file beside CRIU's: why the connections are not among them."""


class Managers(Protocol):
    """The managers know the state of a live migration, and relay its memory."""

    async def ask(self, path: str, request: msgspec.Struct, kind: type[T], *, patient: bool = True) -> T:
        """Call the managers. Raises ShoalError; if `patient`, only after waiting for a new leader."""

    def memory(self, task: str) -> AbstractAsyncContextManager[Stream]:
        """Connect to the node that has the checkpoint for a task. Raises ShoalError."""

    def give(self, transfer: str) -> AbstractAsyncContextManager[Stream]:
        """Connect to the node that waits for this transfer. Raises ShoalError."""


class LiveMigrations:
    """This class runs live migrations, on both the source and the destination node."""

    def __init__(self, runtime: OCIRuntime, network: Network, managers: Managers, clock: Clock) -> None:
        self._runtime = runtime
        self._connections = Connections(runtime, network, managers, clock)
        self._managers = managers
        self._clock = clock
        self._giving: set[asyncio.Task[None]] = set()
        self._locks: dict[str, asyncio.Lock] = {}
        self._going_on: dict[str, str] = {}
        """Containers that go on, or went on, with another's memory; why without its connections, or ""."""

    # --- the new task's node ------------------------------------------------------------------------------

    async def take_over(self, task: Task) -> None:
        """Get the memory of the task whose place this one takes, if that runs. Raises ShoalError."""
        id = container_id(task.id)
        if not task.moves or not moves_live(task.service_labels) or self._runtime.get(id)[1].running:
            return
        until = self._clock.monotonic() + _TIMEOUT
        while (await self._standing(Pair(task.moves, task.id))).open:
            try:
                await self._take(task, id)
            except Conflict:
                raise
            except (ShoalError, OSError):  # it may have been the leader, through whom it goes
                if self._clock.monotonic() >= until:
                    raise
                await self._clock.sleep(_POLL)
            else:
                return

    async def _take(self, task: Task, id: str) -> None:
        """Raises Conflict when the other node can't give it."""
        _check_programs(self._runtime)
        place = await asyncio.to_thread(self._emptied, id)
        try:
            async with self._managers.memory(task.id) as stream:
                said = await anext(aiter(stream), b"")
                if not said:
                    raise CopyFailed("the node that has the task's memory broke off: its log says why")
                if said != _HERE:
                    raise Conflict(f"the task can't move with its memory: {said.decode(errors='replace')}")
                await take(stream, place / _IMAGES, (), changing=False)
            await self._connections.expect(id, task, metadata_of(place / _IMAGES))
            closed = place / _IMAGES / _CLOSED
            self._going_on[id] = closed.read_text() if closed.exists() else ""
        except BaseException:
            await asyncio.shield(asyncio.to_thread(self._discard, id))
            raise

    def goes_on(self, id: str) -> bool:
        """Return whether a container is, or was, restored from another's checkpoint."""
        return id in self._going_on

    def how_it_began(self, id: str) -> str:
        """Return the status message that says how a task's container started."""
        closed = self._going_on.get(id)
        return f"started with its memory, without its connections: {closed}" if closed else "started"

    def lost_connections(self, id: str) -> bool:
        """Return whether a task's container started with its memory, but without its connections."""
        return bool(self._going_on.get(id))

    @contextmanager
    def taken(self, id: str) -> Iterator[Path | None]:
        """Yield the checkpoint from which a container is to be restored, or None; discard it afterwards."""
        if not self.goes_on(id):
            yield None
            return
        try:
            yield self._runtime.memory(id) / _IMAGES
        except BaseException:
            self._going_on.pop(id, None)
            raise
        finally:
            self._discard(id)

    async def arrived(self, id: str) -> None:
        """Let a restored container take over the connections of its source. Raises Conflict if the source
        continues instead: then this container must stop."""
        await self._connections.arrived(id)

    # --- the old task's node ------------------------------------------------------------------------------

    def wanted(self, message: TaskWanted) -> None:
        """Start sending a task's checkpoint to the node that requests it."""
        self._spawn(self._give(message, Pair(message.task_id, message.successor)), message.task_id)

    async def _give(self, wanted: TaskWanted, pair: Pair) -> None:
        id = container_id(pair.old)
        async with self._locks.setdefault(id, asyncio.Lock()):
            try:
                async with self._managers.give(wanted.transfer) as stream:
                    try:
                        images = await self._written(id, pair)
                    except (ShoalError, OSError) as error:
                        log.warning("task %s can't move with its memory: %s", pair.old, error)
                        await stream.send(str(error).encode())
                        return
                    await stream.send(_HERE)
                    await give(images, stream)
            except (ShoalError, OSError) as error:
                log.warning("the memory of task %s did not reach its new node: %s", pair.old, error)
            finally:
                await asyncio.shield(asyncio.to_thread(self._discard, id))
        await self._settle(id, pair)

    async def _written(self, id: str, pair: Pair) -> Path:
        """Hold a container still and write it down. If that fails, it goes on. Raises ShoalError, OSError."""
        config, state = self._runtime.get(id)
        mark = self._mark(id)
        if state.status is ContainerStatus.PAUSED and not mark.exists():
            raise Conflict("it is paused")
        _check_programs(self._runtime)
        _check_mounts(config)
        place = await asyncio.to_thread(self._emptied, id)
        mark.write_bytes(msgspec.json.encode(pair))
        addresses = self._connections.addresses(id)
        try:
            # First the silence: then the program still takes the connections that are being made.
            if addresses:
                await self._connections.hold(id)
            if state.status is not ContainerStatus.PAUSED:
                await self._runtime.pause(id)
            await self._write(id, place / _IMAGES, addresses)
        except BaseException:
            await asyncio.shield(self._resume(id))
            raise
        return place / _IMAGES

    async def _write(self, id: str, images: Path, addresses: dict[str, str]) -> None:
        """With its connections, if they can be written."""
        write = partial(
            self._runtime.checkpoint, id, images, leave_running=True, with_files=True, within=True
        )
        closed = ""
        if addresses:
            try:
                await write(addresses, connections=True)
                return
            except (ShoalError, OSError) as error:
                closed = str(error)
                log.warning("a container's connections can't be migrated: %s", error, extra={"id": id})
                await self._connections.let_go(id)
        await write({})
        if closed:
            (images / _CLOSED).write_text(closed)

    async def _settle(self, id: str, pair: Pair) -> None:
        """Wait until the managers know which of the two tasks goes on. If the other does, they have this one
        stopped."""
        while self._mark(id).exists():
            if not self._runtime.get(id)[1].running:
                self._mark(id).unlink(missing_ok=True)
                return
            with suppress(ShoalError):
                if (await self._standing(pair)).stays:
                    await self._resume(id)
                    return
            await self._clock.sleep(_POLL)

    async def ends(self, task_id: str) -> bool:
        """Kill a stopping task, without thawing it first, if it has migrated; return whether it had."""
        id = container_id(task_id)
        pair = self._waiting(id)
        if pair is None:
            return False
        with suppress(ShoalError):
            if (await self._standing(pair)).stays:
                await self._resume(id)
                return False
        groups, path = self._runtime.cgroup(id)
        for process in groups.processes(path):
            with suppress(ProcessLookupError):
                os.kill(process, KILL)
        with suppress(ShoalError):  # it has ended
            await self._runtime.signal(id, KILL)
        thaw(groups.freezer(path))
        self._mark(id).unlink(missing_ok=True)
        return True

    async def _resume(self, id: str) -> None:
        await self._connections.let_go(id)
        with suppress(ShoalError):  # it has ended, or did not stand still yet
            await self._runtime.resume(id)
        groups, path = self._runtime.cgroup(id)
        thaw(groups.freezer(path))
        self._mark(id).unlink(missing_ok=True)

    async def run(self) -> None:
        """Settle the migrations that a killed daemon left frozen. Runs until cancelled."""
        for config, _ in self._runtime.list():
            if (pair := self._waiting(config.id)) is not None:
                self._spawn(self._settle(config.id, pair), pair.old)
        try:
            await asyncio.Event().wait()
        finally:
            await cancel_and_wait(*self._giving)

    # --- parts --------------------------------------------------------------------------------------------

    def _spawn(self, work: Coroutine[Any, Any, None], task_id: str) -> None:
        giving = asyncio.create_task(work, name=f"move task {task_id}")
        self._giving.add(giving)
        giving.add_done_callback(self._giving.discard)

    async def _standing(self, pair: Pair) -> Standing:
        return await calls.MOVING(self._managers, pair)

    def _mark(self, id: str) -> Path:
        return self._runtime.upper(id).with_name("moving.json")

    def _waiting(self, id: str) -> Pair | None:
        return read_or_report(self._mark(id), json_of(Pair), "the task's live migration is given up")

    def _emptied(self, id: str) -> Path:
        """A place in memory, for half of what is free at most."""
        self._discard(id)
        place = self._runtime.memory(id)
        private_directory(place.parent)
        private_directory(place)
        flags = syscalls.MS_NOSUID | syscalls.MS_NODEV | syscalls.MS_NOEXEC
        syscalls.mount("tmpfs", str(place), "tmpfs", flags, f"mode=700,size={memory()[1] // 2}")
        return place

    def _discard(self, id: str) -> None:
        place = self._runtime.memory(id)
        while syscalls.unmount(str(place)):
            pass
        with suppress(FileNotFoundError):
            place.rmdir()


def _check_programs(runtime: OCIRuntime) -> None:
    """Raise Conflict when one is missing that this takes."""
    try:
        find_program("criu")
        find_program("rsync")
        restore.program(runtime.defaults)
    except Unavailable as error:
        raise Conflict(str(error)) from error


def _check_mounts(config: ContainerConfig) -> None:
    """An image may ask for volumes that the service does not name."""
    for mount in config.mounts:
        if mount.kind is not MountKind.TMPFS:
            raise Conflict(f"its {mount.kind} at {mount.target} can't be migrated")
