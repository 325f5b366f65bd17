"""A cluster and a repository for runs of scheduled backups, and what the managers make of a result."""

from types import SimpleNamespace

from msgspec.structs import replace

from cluster.api.backup import RunResult
from cluster.errors import Unavailable
from cluster.objects.backup import BackupRun, BackupStore
from cluster.seams import SECOND
from manager.backup.manifest import Stored, VolumePart
from manager.backup.schedule import ended
from manager.problems.backups import backup_problems
from shoal.backup.restic_process import Locked
from shoal.backup.storing import Inventory, Source

MINUTE, HOUR, DAY = 60 * SECOND, 3600 * SECOND, 86400 * SECOND
STORE = BackupStore(repository="/backups", passphrase="a long passphrase")


class Contents:
    """A cluster with one volume. The stream named by `breaks` ends with an error."""

    def __init__(self, breaks="", kind="local", node="n"):
        self.breaks, self.kind, self.node = breaks, kind, node

    async def stream(self, name):
        yield name.encode()
        if name == self.breaks:
            raise Unavailable("broken")

    def state(self, passphrase):
        return self.stream("state")

    async def inventory(self):
        part = VolumePart(name="db", kind=self.kind, node=self.node, time=0, stored=Stored("", 0, ""))
        return Inventory([Source(part, "db", "db.tar", lambda: self.stream("db"))], [], [])


async def confirm():
    pass


class Sink:
    """This repository takes every stream, and is locked for all else."""

    async def store(self, name, chunks, tags):
        return Stored("s", sum([len(chunk) async for chunk in chunks]), "", name)

    async def snapshots(self, tags):
        return []

    async def every_snapshot(self):
        raise Locked("it is locked")


def after(backups, kind, **result):
    return ended(replace(backups, running=BackupRun(kind=kind)), RunResult(**result), 0)


def problems(backups):
    view = SimpleNamespace(cluster=lambda: SimpleNamespace(restore=None, backups=backups), all=lambda _: ())
    return {each.key: each for each in backup_problems(view, 0)}
