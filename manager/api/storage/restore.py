"""/shoal/backup/restore/record keeps the record of a restore, which the shoald of a manager carries out."""

from collections.abc import Callable, Iterator
from functools import partial
from itertools import islice

import msgspec
from aiohttp import web
from msgspec.structs import replace

from cluster.api.request import body
from cluster.errors import Conflict
from cluster.objects import Task
from cluster.objects.formats import BACKUPS, DATA_GUARD
from cluster.objects.restore import Restore, RestoreStep
from cluster.rbac import UserRole
from manager.api.access import ACCESS, cluster_of
from manager.api.answer import answer
from manager.api.caller import caller, writes
from manager.backup import holds
from manager.backup.schedule import before_restore
from manager.deployments.restored import migrations
from manager.store import Transaction, View
from manager.store.format import allows, check_allows

_AT_ONCE = 50


class Change(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A change replaces the record of the run `expected` ("": there is none); without `restore` it ends."""

    expected: str
    restore: Restore | None = None


class Steps(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """These steps of a restore are planned, or done."""

    steps: tuple[RestoreStep, ...] = ()


async def list_migrations(request: web.Request) -> web.Response:
    """Answer with the jobs whose work these steps undo."""
    caller(request).require(UserRole.ADMIN)
    asked, view = await body(request, Steps), await request.app[ACCESS].confirmed()
    return answer(list(migrations.reports(view, asked.steps)))


async def show(request: web.Request) -> web.Response:
    """Answer with the record, or null."""
    caller(request).require(UserRole.ADMIN)
    return answer(msgspec.to_builtins(cluster_of(await request.app[ACCESS].confirmed()).restore))


async def change(request: web.Request) -> web.Response:
    """Write the record, and answer with the held services that have yet to stop."""
    caller(request).require(UserRole.ADMIN)
    asked, access = await body(request, Change), request.app[ACCESS]
    before, after = _present(await access.confirmed(), asked.expected), asked.restore
    if after is not None and not allows(access.store.view(), DATA_GUARD):  # a backup of another cluster
        after = replace(after, steps=tuple(replace(step, claims=()) for step in after.steps))
    held = after.held if after is not None else frozenset()
    if before is not None:
        for name in sorted(before.held - held):
            await _write_tasks(request, partial(holds.directed, name=name, restore=after or before))
        if after is not None:
            await _repeat_migrations(request, before, after)

    def write(tx: Transaction) -> None:
        check_allows(tx, BACKUPS)
        if _present(tx, asked.expected) != after:
            holds.follow_host_names(tx, cluster_of(tx).restore, after)
            cluster = cluster_of(tx)
            holds.follow_claims(tx, cluster.restore, after)
            is_copy = (record := after or before) is not None and record.source
            backups = cluster.backups if is_copy else before_restore(cluster.backups, access.clock.now())
            tx.update(replace(cluster, restore=after, backups=backups))
        if before is not None and before.held - held:
            for deployment in tx.active_deployments():  # their timeouts begin anew
                tx.update(deployment)

    await writes(request).update_retrying(write)
    if after is None:
        return answer([])
    for name in sorted(held):
        await _write_tasks(request, partial(holds.stopped, name=name, restore=after))
    return answer(holds.still_running(access.store.view(), after))


async def _repeat_migrations(request: web.Request, before: Restore, after: Restore) -> None:
    """This comes before the record lets the services go, so that none starts ahead of its migrations."""
    access = request.app[ACCESS]
    if not (taken := migrations.newly_done(before, after)):
        return
    for stack in migrations.stacks_of(access.store.view(), after.steps):
        follow = partial(migrations.follow, stack=stack, taken=taken, restore=after, now=access.clock.now())
        await writes(request).update_retrying(follow)
    for name in sorted(before.held - after.held):
        await _write_tasks(request, partial(migrations.held_back, name=name))


def _present(view: View, run: str) -> Restore | None:
    restore = cluster_of(view).restore
    if restore is not None and not run:
        raise Conflict(
            f"the restore of {restore.subject} is not finished: run `shoal restore resume` "
            "or `shoal restore abort`"
        )
    if (restore.run if restore is not None else "") != run:
        raise Conflict("another command has taken over or ended this restore")
    return restore


async def _write_tasks(request: web.Request, changed: Callable[[View], Iterator[Task]]) -> None:
    def write(tx: Transaction) -> None:
        for task in list(islice(changed(tx), _AT_ONCE)):
            tx.update(task)

    while any(changed(request.app[ACCESS].store.view())):
        await writes(request).update_retrying(write)
