"""Restores a stack's services, networks, secrets and configs.

All changes go through the API, so they get its usual checks and appear in the audit log.
"""

import asyncio
from collections.abc import Callable, Sequence

import msgspec
from msgspec.structs import replace

from cluster.api.deployments import Progress, Release, Releases, WantedExpiry, WantedService, WantedStack
from cluster.api.spec_json import spec_json
from cluster.engine_json import Json
from cluster.errors import Conflict, ShoalError
from cluster.objects.deployment import StepAction
from cluster.objects.restore import Restore
from cluster.values.timestamps import rfc3339
from manager.deployments import expiry
from manager.deployments.judging.commits import running_commit
from manager.deployments.releases import history
from manager.restores.planning.definitions import to_create, with_object_ids
from manager.restores.planning.proposal import Proposal, Saved
from manager.restores.planning.questions import StackDefinitions
from manager.stacks.records import read_stack
from manager.stacks.restoring import packed
from manager.store import View
from shoal.backup.node import Manager
from shoal.backup.restoring.planner import PLAN_SECONDS, ask

_POLL_SECONDS = 0.1
TOO_LARGE = 413
"""The managers answer with this HTTP status if a stack is too large for one release."""


async def restore_stack(
    proxy: Manager, state: View, stack: str, report: Callable[[str], None], backup: str = "without id"
) -> None:
    """Deploy a stack as the backup's `state` defines it. Raises ShoalError.

    Missing networks, secrets and configs are created; existing ones stay as they are. The function returns as
    soon as the services' specs are written, and does not wait for the services to become ready: the restore
    may be keeping them stopped until their data is back. The deployment continues on the leader.
    """
    plan = Proposal(Restore(subject=f"stack {stack}", backup=backup))
    plan = await ask(proxy, StackDefinitions(plan, stack=stack), Saved({}, {backup: state}))
    assert plan.definitions is not None
    for line in plan.lines:
        report(line)
    ids, wanted = dict[str, str](), plan.definitions.wanted
    for kind, id, spec in to_create(plan.definitions):
        created = await proxy.call("POST", f"/{kind}s/create", spec_json(spec))
        ids[id] = created.get("ID") or created["Id"]
        report(f"created {kind} {spec.name}")
    await _restore_variables(proxy, state, stack, report)
    wanted = replace(
        wanted, services=[replace(e, spec=with_object_ids(e.spec, ids)) for e in wanted.services]
    )
    path, saved = f"/shoal/stacks/{stack}/deployments", read_stack(state, stack)
    listed = msgspec.convert(await proxy.call("GET", path), Releases)
    wanted = _with_commit(replace(wanted, expires=_expiry(state, stack, listed)), state, stack)
    if wanted.expires is not None:
        report(expiry.plan_line(state, stack, wanted.expires))
    wanted = replace(wanted, remembered=packed(saved))
    try:
        posted = await proxy.call("POST", path, spec_json(wanted), timeout=PLAN_SECONDS)
    except ShoalError as error:
        if error.status != TOO_LARGE:
            raise
        await _write_services(proxy, wanted.services, report)
        return
    release = await await_writes(proxy, path, posted, report)
    if _lost_releases(state, stack, msgspec.convert(await proxy.call("GET", path), Releases)):
        report(
            f"warning: the release history of stack {stack} is not restored, so `shoal rollback` can't "
            f"return to releases from before the backup. This restore is release {release.number}"
        )


async def await_writes(proxy: Manager, path: str, posted: Json, report: Callable[[str], None]) -> Release:
    """Wait until a release (a deployment of a stack) has created or updated all its services, and return it.

    `posted` is the API's answer to the POST to `path` that started the release. Raises ShoalError.
    """
    release = msgspec.convert(posted, Release)
    while release.active and any(step.progress is Progress.PENDING for step in release.steps):
        await asyncio.sleep(_POLL_SECONDS)
        release = msgspec.convert(await proxy.call("GET", f"{path}/{release.number}"), Release)
    for step in (each for each in release.steps if each.action != StepAction.KEEP):
        if step.progress in (Progress.PENDING, Progress.FAILED):
            raise Conflict(
                step.error
                or f"release {release.number} ended before all services were restored: {release.message}"
            )
        if step.action != StepAction.PULL:
            report(f"{step.action}d {step.kind} {step.name}")
    return release


def _expiry(state: View, stack: str, present: Releases) -> WantedExpiry | None:
    """Return the setting for when a restored stack is removed automatically, or None if it never is.

    An existing stack keeps its current setting. A stack that no longer exists gets the one from the backup.
    """
    if not present.exists:
        saved = expiry.as_wanted(state, stack)
        return replace(saved, confirmed=True) if saved else None
    own = present.expiry
    return WantedExpiry(after=own.after, volumes=own.volumes, variables=own.variables) if own else None


def _with_commit(wanted: WantedStack, state: View, stack: str) -> WantedStack:
    """Return `wanted` with the Git commit that the stack ran at the time of the backup, if it had one.

    The plan of the next deployment can then show which commit is running.
    """
    if (commit := running_commit(state, stack)) is None:
        return wanted
    return replace(wanted, commit=commit.name, commit_time=commit.time)


def _lost_releases(state: View, stack: str, present: Releases) -> bool:
    """Return whether the backup has releases of a stack, and the cluster has none of those releases any more.

    Creation times are compared too, because release numbers restart after a stack is removed with its
    volumes.
    """
    had = {(each.number, rfc3339(each.created_at)) for each in history(state, stack)}
    return bool(had) and had.isdisjoint((each.number, each.created_at) for each in present.releases)


async def _restore_variables(proxy: Manager, state: View, stack: str, report: Callable[[str], None]) -> None:
    """Set the stack's variables that the backup has and the cluster no longer has.

    Variables that still exist keep their current values.
    """
    if old := read_stack(state, stack).variables:
        path = f"/shoal/stacks/{stack}/variables"
        present = (await proxy.call("GET", path))["Names"]
        if missing := {name: value for name, value in old.items() if name not in present}:
            await proxy.call("POST", path, {"Set": missing})
            report(f"set the variables {', '.join(missing)}")


async def _write_services(
    proxy: Manager, services: Sequence[WantedService], report: Callable[[str], None]
) -> None:
    """Create the missing services, and update those whose specs differ, with one API request each.

    A backup can hold a stack that is too large for one release, and its data must come back all the same.
    """
    present = {each["Spec"]["Name"]: each for each in await proxy.call("GET", "/services")}
    for service in services:
        spec, old = spec_json(service.spec), present.get(service.spec.name)
        if old is not None and old["Spec"] == spec:
            continue
        path = (
            f"/services/{old['ID']}/update?version={old['Version']['Index']}" if old else "/services/create"
        )
        headers = {"X-Registry-Auth": service.registry_auth} if service.registry_auth else {}
        await proxy.ask("POST", path, spec, headers=headers)
        report(f"{'updated' if old else 'created'} service {service.spec.name}")
