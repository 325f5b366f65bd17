"""Wires up a node's replicated volumes, and hands their data over to a new task."""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path
from typing import Protocol

from cluster.errors import Conflict, Forbidden, ShoalError, Unavailable
from cluster.objects import Task
from cluster.objects.data_claim import DatabaseRun
from cluster.seams import SECOND, Clock
from cluster.values.container_ids import container_id
from cluster.volumes import calls
from cluster.volumes.replicated import DRIVER, Answer, Named, Peer, Use, Wanted, volumes_of
from worker.replicated_volumes.assignments import RETRY, AssignedCopies
from worker.replicated_volumes.copying.link import HELLO, Done, Link, Order, linked
from worker.replicated_volumes.copying.pipes import CopyFailed, Stream
from worker.replicated_volumes.disk import spare
from worker.replicated_volumes.freezer import Freezer
from worker.replicated_volumes.leases import VolumeLeases
from worker.replicated_volumes.local import LocalVolumes, blocking
from worker.replicated_volumes.local_catalog import RemovedStacks
from worker.replicated_volumes.managers import Managers
from worker.replicated_volumes.mirrors import Mirrors
from worker.replicated_volumes.moving.local_moves import LocalMoves
from worker.replicated_volumes.orders import Orders
from worker.replicated_volumes.ownership import Ownership
from worker.replicated_volumes.point_in_time import PointInTimeViews
from worker.replicated_volumes.receiver import CopyReceiver, Source
from worker.replicated_volumes.sender import CopySender
from worker.replicated_volumes.state import State
from worker.replicated_volumes.storage import READ_ONLY
from worker.replicated_volumes.watchdog import Watchdog
from worker.runtime.oci import OCIRuntime
from worker.runtime.stopping import KILL
from worker.volumes.claimed import outdated_volumes
from worker.volumes.store import VolumeStore

log = logging.getLogger("shoal.volumes")

ASK_EVERY = 60 * SECOND
"""A node polls the managers for its assignments at this interval, unless it is notified sooner."""
_PENDING = SECOND
_ATTEMPTS = 6
"""Of the last copy, while nobody has the volume."""
LAST_COPY_SECONDS = 4.0
"""A shutdown waits this long for the last copies. With all else it may take 10 s beyond the grace period."""
_POLL = SECOND // 10


class UserOrders(Protocol):
    """These operations are carried out for users, in one way for each kind of replication."""

    async def export(self, link: Link, name: str, order: Order) -> Done:
        """Send a tar of the data."""

    async def import_(self, link: Link, name: str, order: Order) -> Done:
        """Put the files of a tar in the volume's place."""

    async def restore(self, link: Link, name: str, order: Order) -> Done:
        """Put data that was set aside in the volume's place."""

    async def put_back(self, link: Link, name: str, order: Order) -> Done:
        """Give the volume the data that it had before a write."""

    async def discard(self, link: Link, name: str, order: Order) -> Done:
        """Remove data that was set aside."""

    async def convert(self, link: Link, name: str, order: Order) -> Done:
        """Change how the volume is kept."""


class ReplicatedVolumes:
    """This class manages the volumes of the driver `shoal` on this node."""

    def __init__(
        self,
        store: VolumeStore,
        runtime: OCIRuntime,
        managers: Managers,
        clock: Clock,
        watchdog: Watchdog,
        names: Path | None = None,
        mirrors: Callable[[LocalVolumes], Mirrors] | None = None,
    ) -> None:
        """`names` is the file that stores the names of the cluster's replicated volumes. `mirrors` loads
        the keeper of sync volumes."""
        self.managers, self._clock = managers, clock
        local = self._local = LocalVolumes(store, runtime)
        local.load_mirrors = mirrors
        self._leases = VolumeLeases(local, managers, watchdog, clock)
        self._leases.on_read_only = self.changed
        self.gate = Ownership(local, managers, self._leases, names)
        self._moments = PointInTimeViews(local, Freezer(watchdog, clock), clock)
        self._giving = CopySender(local, self.gate, self._leases, self._moments)
        self._taking = CopyReceiver(local, managers, clock, self.changed)
        self._orders = Orders(local, managers, self.gate, self._moments, clock)
        self.sync_orders: Callable[..., UserOrders] | None = None
        """This makes the orders of sync volumes when first needed, from `Orders`' arguments and `changed`."""
        self._sync_orders: UserOrders | None = None
        self._assigned = AssignedCopies(local, managers, self._taking, clock)
        self.moves = LocalMoves(local, managers, clock)
        self.removed_stacks = RemovedStacks(local, managers, clock)
        self.described = local.described
        self.database_runs: tuple[DatabaseRun, ...] = ()
        """The managers have told of these runs on the volumes that this node has or copies."""
        self.promise = self._assigned.promise
        self._changed, self._owns = asyncio.Event(), asyncio.Event()
        self._polling = asyncio.Lock()
        self._owned: dict[str, int] = {}
        self._undone: dict[str, str] = {}
        """The write with this stamp was put back, by volume. Its runner may send it before learning that."""
        self._remounted: dict[str, set[str]] = {}
        self._serving: set[asyncio.Task[None]] = set()
        self._lacking: set[tuple[str, str]] = set()
        """A shutdown waits for these last copies: (volume, node id)."""

    @property
    def any(self) -> bool:
        """Tell whether this node has a folder of any replicated volume."""
        return bool(self._local.all())

    # --- tasks --------------------------------------------------------------------------------------------

    async def prepare(self, task: Task) -> None:
        """Make a task's folders, and copy what is on another node while the old task may still run there.
        Raises ShoalError, OSError."""
        for name in outdated_volumes(self._local.store, task):
            self.moves.set_aside(name, "before")
        for name, wanted in volumes_of(task).items():
            answer = await self._ask(calls.FIND, Use(task.id, name, spare=spare(self._local.store.root)))
            if answer.sync:
                self._local.mirrors.folder(name, wanted.labels)
                continue
            self._local.check_async(name)
            async with self._local.lock(name):
                contents = await self._local.create(name, dict(wanted.labels))
                if answer.source:
                    await self._taking.copy(name, wanted, _source(answer), "prepare")
                if contents.is_empty() and not self._local.running(name):
                    if contents.state == State() or contents.state.role == "blank":
                        await blocking(contents.note, State("blank", for_image=True))
                    contents.limit(max(contents.capacity, wanted.capacity))
                    if not wanted.plain:
                        await self._local.try_image(name)

    async def take_over(self, task: Task) -> None:
        """Get the present data, once nobody else uses it. Raises ShoalError when it can't be had."""
        for name, wanted in volumes_of(task).items():
            async with self._local.lock(name):
                await self._take(task, name, wanted)
            self.changed(name if self._local.is_sync(name) else "")

    async def _take(self, task: Task, name: str, wanted: Wanted) -> None:
        copied = failures = 0
        while True:
            answer = await self._ask(calls.TAKE, Use(task.id, name, copied))
            if answer.sync:
                await self._local.mirrors.mounted(name)
                return
            self._local.check_async(name)
            if not answer.source:
                await self.gate.own(name, answer.generation, empty=answer.empty, has_copies=answer.has_copies)
                return
            try:
                await self._taking.copy(name, wanted, _source(answer), "last")
                copied = answer.generation
            except (ShoalError, OSError):
                failures += 1  # another leader, or the node is lost: the managers know what is left
                if failures == _ATTEMPTS:
                    raise
                await self._clock.sleep(RETRY)

    async def _ask(self, call: calls.Call[Use, Answer], use: Use) -> Answer:
        """Ask until the managers have an answer. Raises CopyFailed if the task can't have the volume."""
        answer = await call(self.managers, use)
        if answer.sync and (answer.pending or not answer.wait):
            self._local.mirrors.follow([use.volume])
        while answer.wait and answer.pending:
            await self._clock.sleep(_PENDING)
            with suppress(Unavailable):
                async with self._polling:  # many waiting tasks must not crowd out the reports that they await
                    answer = await call(self.managers, use)
        if answer.wait:
            raise CopyFailed(answer.wait)
        return answer

    def fenced(self, task: Task) -> str:
        """Say why a task was killed, if that was for one of its volumes; else ""."""
        for name in volumes_of(task):
            if self._local.is_sync(name) and (why := self._local.mirrors.fenced(name, container_id(task.id))):
                return why
            if container_id(task.id) in self._remounted.get(name, ()):
                del self._remounted[name]
                return f"killed, since volume {name} was read-only after a write error, as on a full disk"
        expired = [name for name in volumes_of(task) if self._leases.expired(name)]
        why = (
            "killed as its node was cut off or stalled for the failover delay: the lease on volume {} ran out"
        )
        return why.format(expired[0]) if expired else ""

    # --- life ---------------------------------------------------------------------------------------------

    async def run(self) -> None:
        """Keep this node's leases, and the copies that the managers want here. Runs until cancelled."""
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(self._leases.run(), name="volume leases")
                group.create_task(self._keep_mirrors(), name="sync volumes")
                group.create_task(self.moves.run(), name="moves of local volumes")
                group.create_task(self.removed_stacks.run(), name="removed stacks")
                self._follow_mirrors()
                for volume in self._local.all():
                    if self._local.is_sync(volume.name):
                        await self._tried(volume.name, self._moments.clear(volume.name))
                        continue
                    await self._tried(volume.name, self._local.recover(volume.name))
                group.create_task(self._mind_owned(), name="owned volumes")
                await self._follow_assignments()
        finally:
            for task in self._serving:
                task.cancel()
            await asyncio.gather(self._assigned.stop(), *self._serving, return_exceptions=True)

    def stop_with_daemon(self) -> None:
        """Have the devices of sync volumes stopped when `run` ends, because the machine stops."""
        self._local.machine_stops = True

    async def closed(self) -> list[str]:
        """Wait until nothing writes to the volumes of which other nodes keep copies; return their names."""
        names = [each.name for each in self._local.all() if self._leases.holders(each.name)]
        while any(map(self._local.writing, names)):
            await self._clock.sleep(_POLL)
        return names

    async def last_copies(self, names: list[str]) -> None:
        """Wait a short while for the nodes with copies of these volumes to fetch them once more."""
        self._lacking = {(name, peer) for name in names for peer in self._leases.holders(name) or ()}
        with suppress(TimeoutError):
            async with asyncio.timeout(LAST_COPY_SECONDS):
                while self._lacking:
                    await self._clock.sleep(_POLL)
        for name, peer in sorted(self._lacking):
            log.warning("volume %s: node %s has not copied the last changes", name, peer)

    async def _keep_mirrors(self) -> None:
        await self._local.has_mirrors.wait()
        await self._local.mirrors.run()

    def _follow_mirrors(self, only: str = "") -> None:
        here = (each.name for each in self._local.all() if self._local.is_sync(each.name))
        if names := [only] if only else list(here):
            self._local.mirrors.follow(names)

    def changed(self, sync: str = "") -> None:
        """Fetch this node's assignments again, and the orders of all sync volumes, or only that of `sync`."""
        self._follow_mirrors(sync)
        self._changed.set()

    def reconnected(self) -> None:
        """Fetch assignments again after a time without a session, if the cluster has replicated volumes."""
        if self.any or self.gate.names:
            self.changed()

    async def _follow_assignments(self) -> None:
        while True:
            self._changed.clear()
            try:
                pause = RETRY if await self._fetch() else ASK_EVERY
            except ShoalError as error:
                log.debug(
                    "can't fetch the volume assignments from the managers", extra={"reason": str(error)}
                )
                pause = RETRY if self.any else ASK_EVERY
            with suppress(TimeoutError):
                async with asyncio.timeout(pause / SECOND):
                    await self._changed.wait()

    async def _fetch(self) -> bool:
        """Report the folders and follow the answer; return whether the managers want another report soon."""
        answer = await self._assigned.fetch()
        self.gate.learn(answer.names)
        self.moves.follow(answer.moves)
        self.removed_stacks.follow(answer.removed_stacks)
        if answer.sync:
            self._local.mirrors.include(answer.sync)
        self._owned, self.database_runs = answer.owned, answer.database_runs
        self._owns.set()
        return answer.ask_again

    async def _mind_owned(self) -> None:
        """Take up the volumes that became this node's without a task, and look after their disks."""
        while True:
            await self._owns.wait()
            self._owns.clear()
            for name, generation in self._owned.items():
                await self._tried(name, self._mind(name, generation))

    async def _mind(self, name: str, generation: int) -> None:
        if self._local.driver(name) not in ("", DRIVER) or self._local.lock(name).locked():
            return
        if self._local.is_sync(name):
            return
        if not self._local.driver(name):
            await self.gate.confirm(name)  # the managers learn that the data is not here
            return
        contents = self._local.contents(name)
        if contents.error() == READ_ONLY:  # and the disk has room again
            for id in self._local.running(name):
                log.warning("a container is killed, to mount volume %s anew", name, extra={"container": id})
                self._remounted[name] = {*self._remounted.get(name, ()), id}
                await self._local.runtime.signal(id, KILL)
        if contents.state != State("present", generation) or not self._leases.valid(name):
            await self.gate.confirm(name)
        await self._local.open(name)
        self._leases.sizes[name] = await blocking(contents.size)
        if (holders := self._leases.holders(name)) is not None:
            await self._moments.prune(name, contents, holders)

    async def _tried(self, name: str, work: Awaitable[object]) -> None:
        try:
            await work
        except (ShoalError, OSError) as error:
            log.warning("volume %s: %s", name, error)

    # --- for other nodes ----------------------------------------------------------------------------------

    def wanted(self, transfer: str, name: str, peer: str) -> None:
        """Serve a node that waits at the leader."""
        task = asyncio.create_task(self._give(transfer, name, peer), name=f"give volume {name}")
        self._serving.add(task)
        task.add_done_callback(self._serving.discard)

    async def _give(self, transfer: str, name: str, peer: str) -> None:
        try:
            async with self.managers.give(transfer) as stream:
                await self.serve(stream, name, peer)
        except ConnectionError as error:  # the other node says why
            log.info("can't send a volume to another node", extra={"volume": name, "reason": str(error)})
        except (ShoalError, OSError) as error:
            log.warning("can't send volume %s to another node: %s", name, error)

    async def serve(self, stream: Stream, name: str, peer: str) -> None:
        """Carry out the order of another node, and tell it how that went. Raises OSError when it is gone."""
        last, copied = (name, peer) in self._lacking, False  # one that began earlier may miss writes
        await stream.send(HELLO)
        async with linked(stream, aiter(stream)) as link:
            try:
                copied = await self._obey(link, name, peer, await link.hear(Order))
            except (ShoalError, OSError) as error:
                log.info(
                    "another node's request for a volume failed", extra={"volume": name, "reason": str(error)}
                )
                await link.end(error)
            else:
                await link.end()
            with suppress(ShoalError):
                await link.ended()  # it hangs up when it has read all
        if last and copied:
            self._lacking.discard((name, peer))

    async def _obey(self, link: Link, name: str, peer: str, order: Order) -> bool:
        """Return whether the peer was given a whole copy."""
        allowed = await calls.ALLOW(self.managers, Peer(name, peer))
        if not {"copy": allowed.copy, "move": allowed.move}.get(order.action, allowed.manage):
            raise Forbidden(f"volume {name} has moved, or node {peer} has nothing to do with it")
        if order.action == "move":
            await self.moves.sender.send(link, name, order)
            return False
        if not order.sync:
            self._local.check_async(name)
        if order.action == "copy":
            return await self._giving.copy(link, name, peer, order)
        if order.action == "put-back":
            self._undone[name] = order.set_aside
        elif order.stamp and self._undone.get(name) == order.stamp:
            raise Conflict(f"the restore of volume {name} was aborted")
        from worker.replicated_volumes.captures import Captures
        from worker.replicated_volumes.local_backups import LocalBackups
        from worker.replicated_volumes.local_catalog import LocalCatalog
        from worker.replicated_volumes.local_writes import LocalWrites

        backups = LocalBackups(self._local, self._moments, self._clock)
        catalog, writes = LocalCatalog(self._local, self._clock), LocalWrites(self._local, self._clock)
        captures = Captures(self._local, self._moments, self._clock, self.gate)
        users = self._for_sync() if order.sync else self._orders
        orders: dict[str, Callable[[Link, str, Order], Awaitable[Done]]] = {
            "export": users.export,
            "import": users.import_,
            "restore": users.restore,
            "discard": users.discard,
            "convert": users.convert,
            "list-local": backups.list_ if order.measure_for is None else catalog.list_,
            "remove-local": catalog.remove,
            "read-local": backups.read,
            "write-local": backups.write,
            "put-back": users.put_back if order.ticket else writes.put_back,
            "room-local": backups.room,
            "group": captures.groups,
            "capture": captures.in_layers,
        }
        try:
            done = await orders[order.action](link, name, order)
        finally:
            self.changed()
        if order.action not in ("export", "list-local", "read-local", "room-local", "group", "capture"):
            with suppress(ShoalError):
                await self._fetch()  # the managers list what was set aside before the user looks
            await link.send_message(done)
        return False

    def _for_sync(self) -> UserOrders:
        if self._sync_orders is None:
            if self.sync_orders is None:
                raise Conflict("this node keeps no sync volumes")
            parts = self._local, self.managers, self.gate, self._moments, self._clock
            self._sync_orders = self.sync_orders(*parts, self.changed)
        return self._sync_orders

    # --- users --------------------------------------------------------------------------------------------

    async def remove(self, name: str, *, force: bool = False) -> bool:
        """Remove a volume for a user, with its copies; with `force`, also if it has data that was set aside.
        False when it is no replicated volume. Raises ShoalError."""
        driver = self._local.driver(name)
        if driver not in ("", DRIVER):
            return False
        if driver and (users := {*self._local.standalone(name), *self._local.running(name)}):
            raise Conflict(f"remove {name}: volume is in use - [{', '.join(sorted(users))}]")
        try:
            known = bool(await self._status(name))
            if known:
                await calls.REMOVE(self.managers, Named(name, force), patient=False)
        except Unavailable:
            if driver or name in self.gate.names:
                raise
            return False
        if driver:
            async with self._local.lock(name):
                if not known:
                    await self._local.remove(name)
                    return True
                if self._local.is_sync(name):
                    await self._remove_sync(name)
                    return True
                with suppress(Conflict):  # an ended task's container had it: the folder goes with that
                    await self._assigned.remove(name)
        return known

    async def _remove_sync(self, name: str) -> None:
        """Delete this node's part of a sync volume that is removed. Its loop finishes what is left."""
        try:
            await self._local.remove(name)
        except ShoalError as error:  # as when the other node stops its device first
            log.info("volume %s is deleted later: %s", name, error)
        except OSError as error:
            raise Conflict(
                f"volume {name} is removed, but its name stays taken until this node can delete its files: "
                f"{error}"
            ) from error

    async def status(self, name: str) -> dict[str, str]:
        """Return where a volume's data is; nothing if the managers don't know it or don't answer."""
        try:
            return await self._status(name)
        except ShoalError:
            return {}

    async def _status(self, name: str) -> dict[str, str]:
        """Raises ShoalError when the managers don't answer."""
        if not self.managers.present:
            return {}
        return (await calls.STATUS(self.managers, Named(name), patient=False)).status


def _source(answer: Answer) -> Source:
    return Source(answer.source, answer.address, answer.generation)
