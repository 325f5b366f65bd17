"""Nobody can tell of an outage of all managers while it lasts, so the leader that ends it does.

While the cluster has channels, each manager keeps in a file when it last knew a leader. Within one boot, the
monotonic clock gives the outage's duration. Across boots only the wall clock can, which may be wrong.
"""

import asyncio
import logging
import os
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Protocol

import msgspec
from msgspec.structs import replace

from cluster.errors import ShoalError
from cluster.files import closing_fd
from cluster.objects import Cluster
from cluster.objects.notifications import Channel
from cluster.seams import SECOND, Clock
from cluster.system.state_files import json_of, read_or_report
from cluster.values.quantities import span
from manager.explain.formatting import host
from manager.health import ClusterHealth
from manager.store import Store

log = logging.getLogger("shoal.manager.notifications")

MIN_OUTAGE, MIN_PLANNED_OUTAGE = 30 * SECOND, 60 * SECOND
"""Shorter times without a leader are not told. The second holds if the manager was asked to stop."""
SYNC_TIMEOUT = 60 * SECOND
"""After a boot, the message waits this long for NTP."""
_INTERVAL, _LEADERLESS_INTERVAL = 5 * SECOND, SECOND // 4
_MAX_UNSENT = 5
_FILE_SIZE = 4096


class Sighting(msgspec.Struct, frozen=True):
    """The manager knew a leader at this moment. `synchronized`: NTP had set the `wall` clock."""

    boot: str
    monotonic: int
    wall: int
    synchronized: bool
    term: int
    stopped: bool = False
    """The manager was then asked to stop."""


class Outage(msgspec.Struct):
    """The `channels` of these names have yet to hear of an outage. `since` is Unix time in ns, or 0."""

    key: str
    text: str
    since: int
    channels: list[str]


class _Saved(msgspec.Struct):
    last: Sighting | None = None
    unsent: list[Outage] = []


class Witness(Protocol):
    """The log needs this of its manager."""

    node_id: str
    store: Store
    clock: Clock

    def known_leader(self) -> str:
        """Return the leader's node id, or ""."""

    async def barrier(self) -> object:
        """Have a quorum confirm the leader. Raises ShoalError."""

    async def cluster_health(self) -> ClusterHealth:
        """Ask every manager."""


def listening(cluster: Cluster | None) -> list[Channel]:
    """Return the channels that get messages."""
    return [e for e in (cluster.channels if cluster else ()) if e.type != "heartbeat" and not e.paused]


def duration(last: Sighting, back: Sighting) -> int:
    """Return the time between two sightings by the best clock that there is."""
    return back.monotonic - last.monotonic if last.boot == back.boot else back.wall - last.wall


def is_outage(last: Sighting, back: Sighting) -> bool:
    """Return whether the time between two sightings is worth a message."""
    if last.stopped:  # in a term between them, a release may have led that keeps no such file
        return back.term <= last.term + 1 and duration(last, back) >= MIN_PLANNED_OUTAGE
    return last.boot != back.boot or duration(last, back) >= MIN_OUTAGE


def describe(last: Sighting, back: Sighting, name: str) -> tuple[str, int]:
    """Return an outage's text, and when it began if that is certain. `name` is the manager's."""
    lasted, rebooted = duration(last, back), last.boot != back.boot
    cause = f" Manager {name} was stopped." if last.stopped else ""
    if rebooted:
        how = "was shut down" if last.stopped else "lost power or was reset"
        cause = f" The machine of manager {name} {how}, so its tasks were down, too."
    lead = "The cluster is back after an outage: no manager was leading"
    if not rebooted or (last.synchronized and back.synchronized and lasted > 0):
        return f"{lead} for about {span(lasted)}.{cause}", back.wall - lasted
    if lasted <= 0:
        return f"{lead}.{cause} The duration is unknown, as its clock went back.", 0
    return f"{lead}.{cause} Its clock moved by {span(lasted)}, but may be wrong: NTP has not confirmed it.", 0


class OutageLog:
    """The log finds the outages that this manager ends, and keeps them until they are sent."""

    def __init__(self, manager: Witness, path: Path, sight: Callable[[], Sighting]) -> None:
        """`sight` returns the present moment."""
        self._manager, self._path, self._sight = manager, path, sight
        saved = read_or_report(path, json_of(_Saved), "the last outage is not notified") or _Saved()
        self._last, self.unsent = saved.last, saved.unsent
        self.reported = 0
        """This is `ManagerHealth.reported_outage`."""
        self._has_file = path.exists()
        self._writing = asyncio.Lock()

    async def run(self) -> None:
        """Watch until cancelled."""
        while True:
            interval = _LEADERLESS_INTERVAL
            if self._manager.known_leader():
                with suppress(ShoalError):  # it is not the leader after all
                    await self._look()
                    interval = _INTERVAL
            await self._manager.clock.sleep(interval)

    async def stopping(self) -> None:
        """Note that the manager was asked to stop. That makes no earlier outage a planned one."""
        if self._last is not None and not is_outage(self._last, now := self._sight()):
            self._last = replace(now, stopped=True)
            await self.save()

    async def _look(self) -> None:
        manager, last = self._manager, self._last
        # A manager that finds another leader may only have been away itself.
        if last is not None and manager.known_leader() == manager.node_id:
            back = self._sight()
            if last.boot != back.boot or is_outage(last, back):
                await manager.barrier()
                if manager.known_leader() == manager.node_id and listening(manager.store.view().cluster()):
                    await self._record(last, back)
        self._last = self._sight()
        await self.save()

    async def _record(self, last: Sighting, back: Sighting) -> None:
        manager = self._manager
        reported = max(
            (each.reported_outage for each in (await manager.cluster_health()).managers), default=0
        )
        if last.boot != back.boot and last.synchronized:
            back = await self._synchronized(back)
        is_told = reported and duration(last, back) < reported + MIN_OUTAGE
        if is_outage(last, back) and not is_told:
            view = manager.store.view()
            text, since = describe(last, back, host(view, manager.node_id))
            log.warning("%s", text)
            names = [each.name for each in listening(view.cluster())]
            self.unsent = [*self.unsent, Outage(f"outage/{last.wall}", text, since, names)][-_MAX_UNSENT:]

    async def _synchronized(self, then: Sighting) -> Sighting:
        """Wait for NTP, and return a moment of this boot by the corrected clock."""
        while not (now := self._sight()).synchronized and duration(then, now) < SYNC_TIMEOUT:
            await self._manager.clock.sleep(_INTERVAL)
        return replace(then, wall=now.wall - duration(then, now), synchronized=now.synchronized)

    async def save(self) -> None:
        """Drop the outages that were sent, and write the file. A cluster without channels has none."""
        self.unsent = [each for each in self.unsent if each.channels]
        needs_file = bool(listening(self._manager.store.view().cluster()))
        async with self._writing:
            try:
                if needs_file:
                    await asyncio.to_thread(self._write, msgspec.json.encode(_Saved(self._last, self.unsent)))
                elif self._has_file:
                    self._path.unlink(missing_ok=True)
                self._has_file = needs_file
            except OSError as error:
                log.warning("an outage may not be notified: %s", error)

    def _write(self, content: bytes) -> None:
        """Overwrite one block without a sync: that costs an idle disk little, and works on a full one."""
        with closing_fd(os.open(self._path, os.O_WRONLY | os.O_CREAT, 0o600)) as descriptor:
            os.write(descriptor, content.ljust(max(_FILE_SIZE, os.fstat(descriptor).st_size)))
