"""The managers take a repository's new passphrase, after shoald has added its key."""

from aiohttp import web
from msgspec.structs import replace

from cluster.api.backup import PassphraseSwitch
from cluster.api.request import body
from cluster.errors import Conflict, NotFound
from cluster.objects.backup import NOT_SET_UP, Backups
from cluster.rbac import UserRole
from cluster.validation.backup import check_store
from manager.api.access import cluster_of
from manager.api.caller import caller, writes
from manager.store import Transaction


async def switch_passphrase(request: web.Request) -> web.Response:
    """Replace the passphrase, unless a backup or a restore still needs the old one."""
    caller(request).require(UserRole.ADMIN)
    wanted = await body(request, PassphraseSwitch)

    def write(tx: Transaction) -> None:
        cluster = cluster_of(tx)
        if cluster.restore is not None:
            raise Conflict("a restore is not finished: see `shoal restore status`")
        if (backups := _switched(cluster.backups, wanted)) != cluster.backups:
            tx.update(replace(cluster, backups=backups))

    await writes(request).update_retrying(write)
    return web.Response(status=204)


def _switched(backups: Backups | None, wanted: PassphraseSwitch) -> Backups:
    if backups is None:
        raise NotFound(NOT_SET_UP)
    settings = backups.settings
    if (settings.repository_id, settings.store.passphrase) != (wanted.repository_id, wanted.old):
        raise Conflict("another command has changed the settings of backups meanwhile. Repeat this command")
    if backups.paused:
        raise Conflict(
            "backups are paused because the cluster was restored, and a new passphrase would lock out the "
            "original cluster. If that cluster is gone, first resume backups with `shoal backup setup`"
        )
    if backups.running:
        raise Conflict(
            f"a {backups.running.kind} is running with the old passphrase. Wait until it ends, or stop it "
            "with `shoal backup cancel`. Then repeat this command"
        )
    check_store(store := replace(settings.store, passphrase=wanted.new))
    return replace(backups, settings=replace(settings, store=store))
