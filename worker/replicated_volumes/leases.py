"""This node holds leases on the replicated volumes that it owns. The watchdog kills a volume's containers
when its lease runs out; the managers renew it, or else all nodes with a copy together."""

import asyncio
import logging
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress

import msgspec
from msgspec.structs import replace

from cluster.errors import ShoalError, Unavailable
from cluster.protocol.codec import UNREADABLE
from cluster.seams import SECOND, Clock
from cluster.volumes import calls
from cluster.volumes.leases import Grant, Held, Holder, LeaseRequest, Promise, fences, lease_time
from cluster.volumes.replicated import DRIVER
from worker.replicated_volumes.local import LocalVolumes
from worker.replicated_volumes.managers import Managers
from worker.replicated_volumes.storage import READ_ONLY
from worker.replicated_volumes.watchdog import Watchdog

log = logging.getLogger("shoal.volumes")

MAX_INTERVAL = 5 * SECOND
"""Leases are renewed at this interval, or at a tenth of a shorter failover delay."""
PROMISE_TIMEOUT_SECONDS = 3.0
PROBE_EVERY = 60 * SECOND


class Lease(msgspec.Struct, frozen=True):
    """A lease is a grant, and when its last successful renewal was requested (monotonic, ns)."""

    grant: Grant
    asked: int
    revoked: bool = False

    @property
    def until(self) -> int | None:
        """Return when the containers are killed; None: never, since no other node would take over."""
        if self.revoked:
            return self.asked
        limited = fences(self.grant.delay) and self.grant.holders
        return self.asked + lease_time(self.grant.delay) if limited else None

    @property
    def interval(self) -> int:
        """Return the time between renewals, in ns."""
        return min(MAX_INTERVAL, self.grant.delay // 10 or MAX_INTERVAL)


class VolumeLeases:
    """This class renews the leases, and reports the volumes' status to the managers with each renewal."""

    def __init__(self, local: LocalVolumes, managers: Managers, watchdog: Watchdog, clock: Clock) -> None:
        self._local, self._managers, self._watchdog, self._clock = local, managers, watchdog, clock
        self._leases: dict[str, Lease] = {}
        self._renewing = asyncio.Lock()
        self._any = asyncio.Event()
        self._starting: list[str] = []
        self.on_read_only: Callable[[], None] = lambda: None
        """This callback runs at each renewal while a volume's file system is read-only."""
        self.sizes: dict[str, int] = {}
        """The managers are told these sizes of the volumes, in bytes."""
        self._probed: dict[str, int] = {}
        self._logged: dict[str, int] = {}
        self._unreached: dict[str, tuple[int, str]] = {}
        for note in watchdog.resume():
            with suppress(*UNREADABLE):
                lease = msgspec.json.decode(note, type=Lease)
                self._leases[lease.grant.volume] = lease

    def valid(self, name: str) -> bool:
        """Tell whether containers may write to a volume now."""
        return name in self._leases and not self.expired(name)

    def expired(self, name: str) -> bool:
        """Tell whether the watchdog kills a volume's containers."""
        until = self._leases[name].until if name in self._leases else None
        return until is not None and until <= self._clock.monotonic()

    def holders(self, name: str) -> set[str] | None:
        """Return the ids of the nodes that keep copies of a volume; None if that is not known."""
        lease = self._leases.get(name)
        return {each.node_id for each in lease.grant.holders} if lease is not None else None

    def counts_on(self, name: str, node_id: str) -> bool:
        """Tell whether a node may have a copy: a lease that can run out has to ask for its promise."""
        lease = self._leases.get(name)
        return lease is not None and (not fences(lease.grant.delay) or node_id in (self.holders(name) or ()))

    def cover(self, name: str) -> None:
        """Arm the watchdog with all current containers of a volume. Raises ShoalError, OSError."""
        lease = self._leases.get(name)
        if lease is None or lease.until is None:
            self._watchdog.disarm("kill", name)
        else:
            groups = self._local.groups(self._local.store.users(name))
            self._watchdog.arm("kill", name, lease.until, groups, msgspec.json.encode(lease))

    @contextmanager
    def starting(self, name: str) -> Iterator[None]:
        """Keep a volume's lease for the block, also if it is revoked: a container may yet begin to run."""
        self._starting.append(name)
        try:
            yield
        finally:
            self._starting.remove(name)

    def forget(self, name: str) -> None:
        """Drop the lease of a volume that no container may start on before the next one."""
        self._leases.pop(name, None)
        for known in (self.sizes, self._probed, self._logged, self._unreached):
            known.pop(name, None)
        self.cover(name)

    async def acquire(self, name: str) -> None:
        """Get the lease of a volume that the managers have just given this node. Raises ShoalError."""
        if name not in await self._renew(patient=True):
            raise Unavailable(f"volume {name}: the managers don't count this node as up, or as its owner")

    async def run(self) -> None:
        """Keep the leases until cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._ask_managers(), name="volume leases")
            group.create_task(self._ask_holders(), name="volume promises")

    async def _pause(self) -> None:
        while not self._leases:
            self._any.clear()
            await self._any.wait()
        await self._clock.sleep(min(lease.interval for lease in self._leases.values()))

    # --- from the managers --------------------------------------------------------------------------------

    async def _ask_managers(self) -> None:
        while True:
            for name, lease in list(self._leases.items()):
                over = lease.revoked and name not in self._starting and not self._local.running(name)
                if over or not self._managers.present or self._local.driver(name) != DRIVER:
                    self.forget(name)
            try:
                if self._leases:
                    await self._renew(patient=False)
            except (ShoalError, OSError) as error:
                log.debug("can't renew the volume leases with the managers", extra={"reason": str(error)})
            await self._pause()

    async def _renew(self, *, patient: bool) -> set[str]:
        """Return the names of the volumes whose leases were renewed."""
        async with self._renewing:
            for _ in range(2):  # the second time, the managers see that a shorter lease has arrived
                held = {name: self._held(lease) for name, lease in self._leases.items()}
                asked = self._clock.monotonic()
                request = LeaseRequest(tuple(held.values()))
                answer = await calls.LEASE(self._managers, request, patient=patient)
                for name in self._leases.keys() & answer.lost:
                    self._put(replace(self._leases[name], revoked=True))
                grants = [each for each in answer.grants if self._local.driver(each.volume) == DRIVER]
                taken = {grant.volume for grant in grants if self._accept(grant, asked)}
                known = all(each.volume in held and held[each.volume].delay == each.delay for each in grants)
                if known and len(taken) == len(grants):
                    break
            return taken

    def _accept(self, grant: Grant, asked: int) -> bool:
        """Take a grant, without undoing promises that came while it was awaited. False if those were for
        other terms: then it has to be asked for again."""
        lease = self._leases.get(grant.volume)
        if lease is not None and lease.asked > asked:
            if replace(lease.grant, version=grant.version, has_copies=grant.has_copies) != grant:
                return False
            asked = lease.asked
        self._put(Lease(grant, asked))
        self._local.contents(grant.volume).limit(grant.capacity)
        return True

    def _put(self, lease: Lease) -> None:
        self._leases[lease.grant.volume] = lease
        self._any.set()
        self.cover(lease.grant.volume)

    def _held(self, lease: Lease) -> Held:
        grant, name = lease.grant, lease.grant.volume
        held = Held(name, grant.generation, grant.delay, grant.version)
        try:
            contents = self._local.contents(name)
            failures, unreached = self._unreached.get(name, (0, ""))
            error = contents.error() or (unreached if failures > 1 else "")
        except (ShoalError, OSError) as failure:
            return replace(held, error=str(failure))
        if error == READ_ONLY:
            self.on_read_only()
        storage = contents.storage if contents.state.role == "present" else ""
        plain = set(self._local.standalone(name))
        in_use = bool(plain) and (name in self._starting or not plain.isdisjoint(self._local.running(name)))
        size = contents.last_size if contents.last_size >= 0 else self.sizes.get(name, -1)
        return replace(held, size=size, storage=storage, error=error, in_use=in_use)

    # --- from the nodes with copies -----------------------------------------------------------------------

    async def _ask_holders(self) -> None:
        while True:
            await asyncio.gather(*(self._extend(name, lease) for name, lease in list(self._leases.items())))
            await self._pause()

    async def _extend(self, name: str, lease: Lease) -> None:
        """Extend a lease that the managers have not renewed. Now and then, see whether that would work."""
        asked = self._clock.monotonic()
        needed = asked - lease.asked > 2 * lease.interval
        if self.expired(name) and not lease.revoked and self._logged.get(name) != lease.asked:
            self._logged[name] = lease.asked
            log.warning("the lease on volume %s has run out: no container may use it here", name)
        if lease.until is None or self.expired(name):
            self._unreached.pop(name, None)
            return
        if not needed and asked - self._probed.setdefault(name, asked) < PROBE_EVERY:
            return
        self._probed[name] = asked
        promise = Promise(name, lease.grant.delay)
        errors = await asyncio.gather(*(self._promised(each, promise) for each in lease.grant.holders))
        if error := next(filter(None, errors), ""):
            text = f"{error}; without the managers, its task would be stopped"
            self._unreached[name] = 0 if needed else self._unreached.get(name, (0, ""))[0] + 1, text
            return
        self._unreached.pop(name, None)
        if self._leases.get(name) is lease and not self.expired(name):
            with suppress(ShoalError, OSError):  # then the earlier deadline holds
                self._put(replace(lease, asked=asked))

    async def _promised(self, holder: Holder, promise: Promise) -> str:
        """Return why a holder gives no promise; "" if it does."""
        try:
            async with asyncio.timeout(PROMISE_TIMEOUT_SECONDS):
                await self._managers.promise(holder, promise)
        except (ShoalError, OSError) as error:
            where = f"at {holder.address}" if holder.address else "directly"
            return (
                f"{holder.hostname}, which keeps a copy, can't be reached {where} ({str(error) or 'timeout'})"
            )
        return ""
