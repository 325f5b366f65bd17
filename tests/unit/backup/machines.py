"""Machines share a cluster's id and a repository. Their managers are real, and the repository is a dict."""

import hashlib
import itertools
import random
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace

import msgspec
from msgspec.structs import replace

from cluster.api.restore import StackRequest
from cluster.objects import Cluster, Node
from cluster.objects.backup import BackupRun, Backups, BackupSettings, Retention
from cluster.seams import SECOND
from manager.api.access import cluster_of
from manager.backup.ancestry import in_next_generation
from manager.backup.manifest import Stored
from manager.problems import backup_data, backups
from shoal.backup.ancestry import Comparer, Lines, lines_by_cluster, note_listing
from shoal.backup.manifest import is_manifest, tag_of
from shoal.backup.restic import Snapshot
from shoal.backup.restoring.cautions import cautions
from shoal.backup.restoring.plan import volume_plan
from shoal.backup.restoring.settling import settle
from shoal.backup.restoring.source import Source
from shoal.backup.run import Run
from shoal.backup.storing import Inventory
from tests.unit.api.manager import Api, start
from tests.unit.api.proxy import Proxy
from tests.unit.backup.runs import DAY, HOUR, STORE, Contents, confirm

SETTINGS = BackupSettings(
    store=STORE,
    repository_id="r",
    schedule="0 0 29 2 *",
    keep=Retention(last=2, daily=0, weekly=0, monthly=0),
)


class World:
    """All machines read this clock. It passes an hour with each backup."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.time, self.numbers = folder, 20_000 * DAY, itertools.count()
        self.repository = Repository(self)
        self.machines: list[Machine] = []

    def now(self) -> int:
        return self.time

    async def boot(self, hostname: str, state: Cluster | None = None) -> "Machine":
        """Start a machine with backups, or one whose disk has this `state`."""
        api = await start()
        api.manager.clock = SimpleNamespace(now=self.now, monotonic=self.now)
        api.manager.rng = random.Random(next(self.numbers))
        self.machines.append(machine := Machine(self, api, hostname))
        if state is None:
            await machine.set_up()
        else:
            await machine.change(backups=state.backups, ancestry=state.ancestry)
        return machine

    async def restore(self, hostname: str, state: Cluster, *, paused: bool = False) -> "Machine":
        """Start a machine as `restore cluster` does."""
        self.time += HOUR
        ancestry = in_next_generation(state.ancestry, self.time, hostname)
        return await self.boot(
            hostname, replace(state, ancestry=ancestry, backups=replace(state.backups, paused=paused))
        )


class Repository:
    def __init__(self, world: World) -> None:
        self.world, self.files = world, {}

    async def store(self, name, chunks, tags):
        content, id = b"".join([each async for each in chunks]), f"{next(self.world.numbers):08}"
        date = datetime.fromtimestamp(self.world.time // SECOND, UTC)
        self.files[id] = Snapshot(id, date, tags=tuple(tags)), content
        return Stored(id, len(content), hashlib.sha256(content).hexdigest(), name)

    async def read(self, id, name):
        yield self.files[id][1]

    def verified(self, stored):
        return self.read(stored.snapshot, stored.name)

    async def snapshots(self, tags=()):
        return [each for each, _ in self.files.values() if set(tags) <= set(each.tags)]

    every_snapshot = snapshots

    async def forget(self, ids):
        for id in ids:
            del self.files[id]

    async def prune(self):
        pass

    @property
    def backups(self) -> set[str]:
        return {tag_of(each, "backup") for each, _ in self.files.values() if is_manifest(each)}


class Volumes(Contents):
    """The cluster has these volumes, each in a stack of its name, and `flaws` in the first."""

    def __init__(self, names=("db",), breaks="", meanwhile=None, **flaws):
        super().__init__(breaks)
        self.names, self.meanwhile, self.flaws = names, meanwhile, flaws

    async def inventory(self):
        if self.meanwhile:
            await self.meanwhile()
        (source,) = (await super().inventory()).sources
        parts = [replace(source.part, name=name, stack=name, services=(name,)) for name in self.names]
        parts[0] = replace(parts[0], **self.flaws)
        return Inventory([source._replace(part=part) for part in parts], [], [])


class Machine:
    def __init__(self, world: World, api: Api, hostname: str) -> None:
        self.world, self.api, self.hostname, self.repository = world, api, hostname, world.repository
        self.proxy = Proxy(api)

    @property
    def state(self) -> Cluster:
        return cluster_of(self.api.manager.store.view())

    def membership(self):
        return SimpleNamespace(cluster_id=self.state.id)

    async def change(self, **fields) -> None:
        await self.api.manager.store.update(lambda tx: tx.update(replace(cluster_of(tx), **fields)))

    async def set_up(self, repository_id: str = "r") -> None:
        settings = replace(SETTINGS, repository_id=repository_id)
        await self.api.ok("POST", "/shoal/backup/settings", msgspec.to_builtins(settings))

    @property
    def backups(self) -> Backups:
        return self.state.backups

    async def back_up(
        self, id: str, contents=None, *, stack="", reports=True, compares=True, wait: int = HOUR
    ):
        """Make a backup. Unless the machine `reports`, the managers never hear the result.

        Unless it `compares`, the manifest names no ancestry, like those of 0.4.0.
        """
        self.world.time += wait
        running = BackupRun(id=id, stack=stack, node_id="founder", started_at=self.world.time)
        await self.change(backups=replace(self.backups, running=running, asked=()))
        opened = SimpleNamespace(repository=self.repository, catalog=self.world.folder / self.hostname)
        comparer = (
            Comparer(self.proxy.call, self.repository, self.state.id, self.hostname) if compares else None
        )
        run = Run(
            id, self.state.id, SETTINGS, opened, self.world.now, confirm, stack=stack, comparer=comparer
        )
        result = await run.back_up(contents or Volumes())
        if reports:
            await self.api.ok("POST", f"/shoal/backup/runs/{id}/result", msgspec.to_builtins(result))
        return result

    @property
    def problems(self) -> dict[str, str]:
        """Return the text and advice of each kind of problem."""
        at = SimpleNamespace(view=self.api.manager.store.view(), now=self.world.time)
        found = (*backup_data.DETECTOR.detect(at), *backups.DETECTOR.detect(at))
        return {each.kind.name: str(each) for each in found}

    async def lines(self) -> Lines:
        return (await lines_by_cluster(self, await self.repository.snapshots()))[self.state.id]

    async def list_backups(self, repository_id: str = "r") -> None:
        opened = SimpleNamespace(repository=self.repository, id=repository_id)
        await note_listing(self, opened, await self.repository.snapshots())

    async def plan(self, backup: str = "", volume: str = "db", *, outside: bool = False):
        """Return a volume's restore, its warnings and its source. A machine `outside` is in no cluster."""
        source = Source(
            SimpleNamespace(proxy=None, membership=lambda: None) if outside else self, lambda _: None
        )
        source.repository = self.repository
        source.present_names = {each.id: each.id for each in self.api.manager.store.view().all(Node)}
        chosen = await source.backups(StackRequest(backup=backup or None), lambda _: True, volume=volume)
        restore = volume_plan(chosen, volume, "", "", ())
        return restore, " ".join(await cautions(source, restore)), source

    async def newest(self, *, outside: bool = False) -> str:
        return (await self.plan(outside=outside))[0].backup

    async def restore(self, backup: str = "", volume: str = "db", target: str = "") -> list[str]:
        """Tell the managers that a volume was restored, and return the warnings."""
        restore, _, source = await self.plan(backup, volume)
        steps = tuple(replace(step, done=True, target=target) for step in restore.steps)
        self.world.time += HOUR
        return await settle(self, source, replace(restore, steps=steps), lambda _: None)
