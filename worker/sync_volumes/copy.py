"""A node observes its copy of a sync volume, and carries out the steps that `steps` decides on."""

import logging
from contextlib import suppress
from pathlib import Path

import msgspec
from msgspec.structs import replace

from cluster.errors import Conflict, NotFound, ShoalError
from cluster.protocol.codec import UNREADABLE
from cluster.seams import Clock
from cluster.volumes.sync import FORMER_COPY, Order
from worker.replicated_volumes.contents import new_set_aside
from worker.replicated_volumes.local import LocalVolumes
from worker.runtime.mounts.copy_up import MIRROR
from worker.sync_volumes import slots
from worker.sync_volumes.drbd import BadMetadata, Drbd
from worker.sync_volumes.health import Health, fault
from worker.sync_volumes.status import Observed
from worker.sync_volumes.steps import MAX_REFUSALS, Obeyed, Seen, Step
from worker.sync_volumes.threads import blocking
from worker.sync_volumes.tunnels import Tunnels

log = logging.getLogger("shoal.volumes")


def stored(home: Path) -> Obeyed:
    """Return what the node has obeyed for the volume in a folder. Raises OSError."""
    path = home / MIRROR
    try:
        return msgspec.json.decode(slots.read(path), type=Obeyed)
    except FileNotFoundError:
        pass
    except UNREADABLE as error:
        if path.read_bytes():  # it is empty until the first order
            log.warning("%s is damaged (%s): the volume waits for the managers' order", path, error)
    return Obeyed()


class Copy:
    """A copy is one volume's files, device and tunnel on this node. Methods raise ShoalError, OSError."""

    def __init__(self, name: str, local: LocalVolumes, tunnels: Tunnels, clock: Clock) -> None:
        self.name, self._local, self._tunnels, self._clock = name, local, tunnels, clock
        self.obeyed = stored(home) if (home := self.home) else Obeyed()
        self.observed = Observed()
        self.holds = 0
        """So many containers are being started on the volume, or users' operations run on it."""
        self.killed: dict[str, int] = {}
        """This maps the ids of killed containers to when they had started."""
        self._drbd: tuple[int, Drbd] | None = None
        self._dialed = False
        self._refusals = 0
        self._health = Health()

    @property
    def home(self) -> Path | None:
        """Return the volume's folder; None if it has none as a sync volume."""
        return self._local.store.get(self.name).path.parent if self._local.is_sync(self.name) else None

    @property
    def drbd(self) -> Drbd | None:
        """Return the device; None before the first order."""
        if (home := self.home) is None or not self.obeyed.epoch:
            return None
        if self._drbd is None or self._drbd[0] != self.obeyed.minor:
            self._drbd = self.obeyed.minor, Drbd(home, self.obeyed.minor, home / "_data")
        return self._drbd[1]

    @property
    def fault(self) -> str:
        """Say what was wrong with the copy when it was last observed; "" if nothing was."""
        return fault(self.observed) or self._health.setback

    async def store(self, obeyed: Obeyed) -> None:
        """Store what the node has obeyed, durably if it has a folder."""
        paired = (obeyed.primary or obeyed.twin) and not obeyed.unwanted  # else a deleted folder is no loss
        if obeyed != self.obeyed and (home := self.home) and (paired or home.exists()):
            await blocking(slots.write, home / MIRROR, msgspec.json.encode(obeyed))
        self.obeyed = obeyed

    async def observe(self) -> Seen:
        """Return the present state, and note the end of a verification."""
        drbd = self.drbd
        now = self.observed = await drbd.observe() if drbd else Observed()
        if now.connected:
            self._refusals = 0
        elif self._dialed and now.connection == "standalone":
            self._dialed = False
            self._refusals += 1
        if self.obeyed.verifying and not now.verifying:
            await self._verified(now)
        running = self._running()
        return Seen(
            disk=self._health.disk(now),
            room=now.room,
            up=now.up,
            link=now.connection,
            peer_disk=now.peer_disk,
            promoted=now.promoted,
            peer_promoted=now.peer_promoted,
            suspended=now.suspended,
            mounted=now.mounted,
            used=bool(running or self.holds),
            writers=any(self.killed.get(id) != started for id, started in running.items()),
            refusals=self._refusals,
            to_copy=now.out_of_sync if now.resyncing else 0,
            stalled=self._health.stalled(now, self._clock.monotonic()),
            resting=self._health.resting(self._clock.monotonic()),
            damaged=now.damaged,
        )

    async def _verified(self, now: Observed) -> None:
        """Store a verification's result. One that broke off is begun again."""
        ended = replace(self.obeyed, verifying=0)
        if now.in_sync:
            ended = replace(ended, verified=self.obeyed.verifying, different=now.out_of_sync)
        await self.store(ended)
        if now.in_sync and now.out_of_sync:
            log.warning("the copies of volume %s differ in %d bytes", self.name, now.out_of_sync)

    def _running(self) -> dict[str, int]:
        return {id: self._local.runtime.get(id)[1].started_at for id in self._local.running(self.name)}

    async def take(self, step: Step, order: Order) -> None:
        """Carry out a step."""
        if (drbd := self.drbd) is None:
            return
        log.info("a sync volume takes a step", extra={"volume": self.name, "step": step})
        match step:
            case "create":
                await drbd.create(order.size)
            case "enlarge":
                await drbd.make_room(order.size)
            case "up":
                await self._up(drbd)
            case "connect" | "connect-discarding":
                await self._connect(drbd, order, discard=step == "connect-discarding")
            case "disconnect":
                self._dialed = False
                await self.store(replace(self.obeyed, verifying=0))
                await drbd.disconnect()
            case "promote" | "promote-alone":
                await drbd.promote(force=step == "promote-alone", unformatted=not self.obeyed.formatted)
            case "resume":
                await drbd.resume()
            case "format":
                await drbd.mkfs()
                await self.store(replace(self.obeyed, formatted=True))
            case "mount":
                await drbd.mount()
            case "grow":
                await drbd.grow(order.grow_to)
                await self.store(replace(self.obeyed, grown=order.grow_to))
            case "verify":
                await drbd.verify()
                await self.store(replace(self.obeyed, verifying=order.verify))
            case "kill":
                await self._kill()
            case "detach":
                await drbd.detach()
            case "unmount":
                await drbd.unmount()
            case "demote":
                await drbd.demote()
            case "down":
                self._dialed = False
                await drbd.down()
                await self._tunnels.drop(self.obeyed.minor)
            case "forget":
                await drbd.forget()
                self._refusals = self._health.failed_attaches = 0
                await self.store(replace(self.obeyed, linked=None))
            case "set-aside":
                reason = "repair" if order.repair else "failover" if order.set_aside else FORMER_COPY
                conversion = "" if order.set_aside else order.converted_from
                await drbd.set_aside(new_set_aside(reason, self._clock.now(), conversion))
                await self._begin_anew()
            case "delete":
                await self.delete()

    async def delete(self) -> None:
        """Remove the device, the tunnel and the files, but not what was set aside."""
        if drbd := self.drbd:
            await drbd.remove()
            await self._tunnels.drop(self.obeyed.minor)
        await self._begin_anew()

    async def _begin_anew(self) -> None:
        self._dialed, self._refusals = False, 0
        await self.store(replace(self.obeyed, formatted=False, linked=None, grown=0, verifying=0))

    async def _up(self, drbd: Drbd) -> None:
        try:
            await drbd.up()
        except (ShoalError, OSError) as error:
            self._health.failed_attaches += 1
            if isinstance(error, BadMetadata):
                self._refusals = MAX_REFUSALS
            raise
        self._health.failed_attaches = 0

    async def _connect(self, drbd: Drbd, order: Order, *, discard: bool) -> None:
        if order.twin is None:
            raise Conflict("it has no other node")
        await self.store(replace(self.obeyed, linked=order.twin))
        ends = await self._tunnels.open(self.name, order.minor, order.twin)
        # The tunnel authenticates the node; this keeps another volume, or a former pair's copy, away.
        secret = f"{self.name}/{order.minor}/{order.twin.paired_in}"
        await drbd.connect((ends.local, ends.port), (ends.remote, ends.port), secret, discard=discard)
        self._dialed = True
        if discard:
            self._health.tried(self._clock.monotonic())

    async def _kill(self) -> None:
        """Signal every process: one that waits for the device can't end, and so takes no other with it."""
        running = self._running()
        for id in sorted(self._local.store.users(self.name)):
            with suppress(NotFound):
                hierarchies, path = self._local.runtime.cgroup(id)
                signalled: set[int] = set()
                while new := hierarchies.processes(path) - signalled:  # some may have forked meanwhile
                    signalled |= new
                    await blocking(hierarchies.kill, path)
        self.killed = running
        log.warning("the containers of volume %s were killed: this node may not write to it", self.name)
