"""These routes keep the record of the managers' line of backups. Their shoald reads the repository."""

from aiohttp import web
from msgspec.structs import replace

from cluster.api.backup import Comparison
from cluster.api.documented import documented
from cluster.api.request import body
from cluster.engine_json import Json
from cluster.ids import new_id
from cluster.objects import Cluster
from cluster.objects.ancestry import Ancestry
from cluster.objects.backup import ID_LENGTH, BackupRun
from cluster.rbac import UserRole
from manager.api.access import ACCESS, cluster_of
from manager.api.answer import answer
from manager.api.caller import caller, writes
from manager.backup.ancestry import compared, in_next_generation, with_run
from manager.backup.schedule import asked_run, asking
from manager.store import Transaction


async def show(request: web.Request) -> web.Response:
    """Answer with the record."""
    caller(request).require(UserRole.ADMIN)
    view = await request.app[ACCESS].confirmed()
    return answer(cluster_of(view).ancestry)


async def note_comparison(request: web.Request) -> web.Response:
    """Record what a manager has found in the repository, and answer with the record."""
    caller(request).require(UserRole.ADMIN)
    access, found = request.app[ACCESS], await body(request, Comparison)
    new_line, run = new_id(access.rng)[:ID_LENGTH], BackupRun(id=new_id(access.rng)[:ID_LENGTH])

    def write(tx: Transaction) -> Ancestry:
        cluster = cluster_of(tx)
        ancestry = with_run(compared(cluster.ancestry, found, new_line, access.clock.now()), found.run)
        if ancestry != cluster.ancestry:
            tx.update(_with_record(cluster, ancestry, run))
        return ancestry

    return answer(await writes(request).update_retrying(write))


@documented(returns=Json)
async def accept(request: web.Request) -> web.Response:
    """Declare this cluster's data the right one, although other managers have stored backups of the cluster.

    `Rival` is the id of their newest backup. If it is empty, nothing was in question, and nothing changes.
    `ID` names the backup that is asked for to record the decision in the repository, unless backups are off.
    """
    caller(request).require(UserRole.ADMIN)
    access = request.app[ACCESS]
    run = BackupRun(id=new_id(access.rng)[:ID_LENGTH])

    def write(tx: Transaction) -> Json:
        cluster = cluster_of(tx)
        if (rival := cluster.ancestry.rival) is None:
            return {"Rival": "", "ID": ""}
        cluster = _with_record(cluster, in_next_generation(cluster.ancestry, access.clock.now()), run)
        tx.update(cluster)
        id = asked_run(cluster.backups, run.kind) if cluster.backups and not cluster.backups.paused else ""
        return {"Rival": rival.backup, "ID": id}

    return answer(await writes(request).update_retrying(write))


def _with_record(cluster: Cluster, ancestry: Ancestry, run: BackupRun) -> Cluster:
    """A new generation asks for the backup `run`, as only a backup tells the repository of the decision."""
    backups = cluster.backups
    if ancestry.generation != cluster.ancestry.generation and backups and not backups.paused:
        backups = asking(backups, run)
    return replace(cluster, ancestry=ancestry, backups=backups)
