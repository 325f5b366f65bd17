"""The shoald of a manager begins a restore here, and asks the leader for each of its steps."""

from collections.abc import Callable, Iterator
from functools import partial
from itertools import islice

import msgspec
from aiohttp import web
from msgspec.structs import replace

from cluster.api.backup import Claim
from cluster.api.documented import documented
from cluster.api.request import body
from cluster.engine_json import Json
from cluster.errors import Conflict, NotFound
from cluster.ids import new_id
from cluster.objects import Task
from cluster.objects.deployment import DeploymentStatus, final_check_name
from cluster.objects.restore import Outcome, Restore, RestoreStep, undo_command
from cluster.rbac import UserRole
from cluster.values.timestamps import rfc3339
from manager.api.access import ACCESS, cluster_of
from manager.api.answer import answer
from manager.api.caller import caller, writes
from manager.api.pacing import computed
from manager.backup import holds
from manager.backup.schedule import before_restore
from manager.deployments import submission
from manager.deployments.releases import newest
from manager.deployments.restored import migrations
from manager.deployments.restored.undoable import obstacles
from manager.restores import final_check, origins, progress, upgrades, way_back
from manager.restores.finished import last_ended, remembered
from manager.store import Transaction, View

_AT_ONCE = 50
_TAKEN_OVER = "another command or manager has taken over or ended this restore"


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
    await _store(request, _present(await access.confirmed(), asked.expected or None), asked.restore)
    return answer(holds.still_running(access.store.view(), asked.restore) if asked.restore else [])


async def advance(request: web.Request) -> web.Response:
    """Store the runner's last attempt, and answer with its next order."""
    caller(request).require(UserRole.ADMIN)
    asked, access = await body(request, progress.Request), request.app[ACCESS]
    view = await access.confirmed()
    restore = _own(view, asked.run)
    if asked.attempt is not None and not progress.is_new(restore, asked.attempt):
        asked = replace(asked, attempt=None)  # the answer to this request was lost, and the runner repeats it
    order = progress.advance(view, restore, asked, access.node_id)
    await _store(request, restore, order.restore)
    return answer(order)


async def note_heartbeat(request: web.Request) -> web.Response:
    """Note that the data of a long step is still moving."""
    caller(request).require(UserRole.ADMIN)

    def touch(tx: Transaction) -> None:
        if (cluster := cluster_of(tx)).restore is not None:
            tx.update(cluster)  # a restore's silence counts from the cluster's `updated_at`

    await writes(request).update_retrying(touch)
    return answer(None)


async def claim(request: web.Request) -> web.Response:
    """Give a manager's idle shoald the restore that is due to continue there, or null."""
    caller(request).require(UserRole.ADMIN)
    node_id, access = (await body(request, Claim)).node_id, request.app[ACCESS]
    view = await access.confirmed()
    before = cluster_of(view).restore
    if before is None or not progress.is_due(view, node_id, leads=node_id == access.node_id):
        return answer(None)
    after = progress.taken_over(view, before, node_id, new_id(access.rng))
    await _store(request, before, after)
    return answer(after)


async def end(request: web.Request) -> web.Response:
    """Replace the record by the final check, and answer whether there is one. The request may be repeated."""
    caller(request).require(UserRole.ADMIN)
    asked, access = await body(request, final_check.Ending), request.app[ACCESS]
    view, now = await access.confirmed(), access.clock.now()
    stored = view.deployments_of(final_check_name(asked.run))
    if any(stored) and (cluster_of(view).restore or Restore(subject="", backup="")).run != asked.run:
        return answer(True)
    restore = _own(view, asked.run)
    if not all(step.done for step in restore.steps):
        raise Conflict("the restore has steps left")
    if restore.upgrade:  # an upgrade is judged by its own release
        await _store(request, restore, None)
        return answer(False)
    plan = partial(final_check.Planner, view, restore, asked, caller(request).header(), access.rng, now)
    check = await computed(request, view, plan)
    unfinished = [
        partial(Transaction.update, obj=replace(each, status=DeploymentStatus.SUPERSEDED, ended_at=now))
        for each in stored
    ]
    await access.store.batch(
        [*unfinished, *(partial(Transaction.create, obj=each) for each in (check.deployment, *check.steps))]
    )
    await _store(request, restore, None, partial(submission.start, check.deployment))
    return answer(True)


async def note_upgrade(request: web.Request) -> web.Response:
    """Store what the scripts of an upgrade have told its runner."""
    caller(request).require(UserRole.ADMIN)
    report = await body(request, upgrades.Report)
    await writes(request).update_retrying(partial(upgrades.note, report=report))
    return answer(None)


async def show_result(request: web.Request) -> web.Response:
    """Answer with the state of a run's final check."""
    caller(request).require(UserRole.ADMIN)
    access = request.app[ACCESS]
    view = await access.confirmed()
    if (check := newest(view, final_check_name(request.match_info["run"]))) is None:
        raise NotFound("the restore's final check no longer exists")
    return answer(
        await computed(request, view, partial(final_check.result_of, view, check, access.clock.now()))
    )


@documented(returns=Json)
async def show_last(request: web.Request) -> web.Response:
    """Show how the last restore has ended, or null.

    The restore with the `Title` was completed, aborted, left unfinished, undone or redone (`Outcome`), except
    for the `Skipped` parts. The command `Undo` takes that back. For a day, `Errors`, `Waiting` and `Warnings`
    say how the services have fared. While they are being checked, `Active` is true.
    """
    caller(request).require(UserRole.ADMIN)
    access = request.app[ACCESS]
    view = await access.confirmed()
    last, check = last_ended(view)
    shown: Json = {}
    if check is not None:
        judge = partial(final_check.result_of, view, check, access.clock.now())
        result = await computed(request, view, judge)
        waiting = [*(f"{text}. {advice}" for text, advice in result.blocked.items()), *result.waiting]
        shown = {"Subject": check.subject, "Title": f"the restore of {check.subject}", "Skipped": ()}
        shown |= {"Outcome": Outcome.COMPLETED, "Time": rfc3339(check.created_at), "Active": result.active}
        shown |= {"Errors": result.errors, "Waiting": waiting, "Warnings": result.warnings}
    if last is not None:
        shown |= {"Subject": last.subject, "Title": last.title, "Skipped": last.skipped}
        shown |= {"Outcome": last.outcome, "Time": rfc3339(last.ended_at)}
        if last.origin.has_changes and not any(obstacles(view, last.origin)):
            shown["Undo"] = undo_command(last.origin.stamp)
    return answer(shown or None)


async def _store(
    request: web.Request,
    before: Restore | None,
    after: Restore | None,
    also: Callable[[Transaction], None] = lambda _: None,
) -> None:
    """Write the record, with all that follows for tasks, claims, jobs and backups. Raises Conflict."""
    access = request.app[ACCESS]
    if after is not None:
        after = origins.with_origin(access.store.view(), before, after, access.clock.now())
    held = after.held if after is not None else frozenset()
    if before is not None:
        for name in sorted(before.held - held):
            directed = way_back.directed if (after or before).returns_to else holds.directed
            await _write_tasks(request, partial(directed, name=name, restore=after or before))
        if after is not None:
            await _repeat_migrations(request, before, after)

    def write(tx: Transaction) -> None:
        if _present(tx, before.run if before else None) != after:
            holds.follow_host_names(tx, cluster_of(tx).restore, after)
            way_back.follow(tx, cluster_of(tx).restore, after, access.clock.now())
            cluster = cluster_of(tx)
            if after is None and cluster.restore is not None:
                cluster = replace(cluster, finished_restores=remembered(tx, cluster, access.clock.now()))
            holds.follow_claims(tx, cluster.restore, after)
            is_copy = (record := after or before) is not None and record.source
            backups = cluster.backups if is_copy else before_restore(cluster.backups, access.clock.now())
            tx.update(replace(cluster, restore=after, backups=backups))
        if before is not None and before.held - held:
            for deployment in tx.active_deployments():  # their timeouts begin anew
                tx.update(final_check.with_routes(tx, deployment))
        also(tx)

    await writes(request).update_retrying(write)
    if after is not None:
        for name in sorted(held):
            await _write_tasks(request, partial(holds.stopped, name=name, restore=after))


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


def _own(view: View, run: str) -> Restore:
    """Return the record of this run. Raises Conflict."""
    if (restore := _present(view, run)) is None:
        raise Conflict(_TAKEN_OVER)
    return restore


def _present(view: View, run: str | None) -> Restore | None:
    """Return the record, which must be that of `run`, or absent for None. Raises Conflict."""
    restore = cluster_of(view).restore
    if restore is not None and restore.run and run is None:
        raise Conflict(f"{restore.title} is not finished: {restore.next_step}")
    if (restore.run if restore is not None else "") != (run or ""):
        raise Conflict(_TAKEN_OVER)
    return restore


async def _write_tasks(request: web.Request, changed: Callable[[View], Iterator[Task]]) -> None:
    def write(tx: Transaction) -> None:
        for task in list(islice(changed(tx), _AT_ONCE)):
            tx.update(task)

    while any(changed(request.app[ACCESS].store.view())):
        await writes(request).update_retrying(write)
