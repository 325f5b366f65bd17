"""/shoal/quotas says how much each stack may take. Admins set it, and a stack's users see their own."""

import msgspec
from aiohttp import web
from msgspec.structs import asdict, replace

from cluster.api.documented import Query, documented
from cluster.api.request import body, strict_flag
from cluster.engine_json import Json
from cluster.errors import InvalidArgument, NotFound
from cluster.objects import Quota, quota_of
from cluster.quotas.measures import (
    ALL_MEASURES,
    MEASURES,
    RELEASE_SIZE,
    RELEASES,
    STACKS,
    STORED_MEASURES,
    bounds,
)
from cluster.quotas.stored import stored_bound
from cluster.rbac import UserRole
from cluster.spec import Limits
from cluster.validation.quota import MAX_QUOTAS, check_quota_values
from cluster.validation.stack_pattern import is_pattern
from manager.api.access import cluster_of
from manager.api.answer import answer
from manager.api.caller import caller, writes
from manager.api.pacing import list_answer
from manager.api.reads import read
from manager.rbac.quotas import concerns, default_quotas, quotas
from manager.rbac.stack_use import release_size, stack_use, stacks_with_releases, stored_under
from manager.store import Transaction, View


class _Limits(Limits, frozen=True, forbid_unknown_fields=True):
    """A mistyped limit is refused, unlike in Docker's own requests."""


class Wanted(msgspec.Struct, frozen=True, rename="pascal", forbid_unknown_fields=True):
    """A request gives a whole quota: a measure that `bounds` leaves out has no bound."""

    bounds: dict[str, int] = {}
    priority: int = 0
    default_limits: _Limits = _Limits()


@documented(
    Query("teams", "Also list the teams' stacks that have only the defaults", bool), returns=list[Json]
)
async def list_quotas(request: web.Request) -> web.Response:
    """List the quotas that the caller may see, each with its stack's usage."""
    view, stacks = (await read(request)).view, caller(request).stacks
    defaults = default_quotas(view) if strict_flag(request, "teams") else ()
    listed = {each.stack: each for each in defaults if quota_of(quotas(view), each.stack) is None}
    listed |= {each.stack: each for each in quotas(view)}
    shown = (_shown(view, listed[each]) for each in sorted(listed) if concerns(view, listed[each], stacks))
    return await list_answer(request, shown)


@documented(body=Wanted, returns=Json)
async def set_quota(request: web.Request) -> web.Response:
    """Set the quota of a stack, or of all stacks of a pattern together, in place of the one that it has."""
    caller(request).require(UserRole.ADMIN)
    quota = _quota(request.match_info["stack"], await body(request, Wanted))

    def write(tx: Transaction) -> None:
        cluster = cluster_of(tx)
        others = [each for each in cluster.quotas if each.stack != quota.stack]
        if len(others) >= MAX_QUOTAS:
            raise InvalidArgument(f"a cluster has {MAX_QUOTAS} quotas at most: remove one first")
        tx.update(replace(cluster, quotas=tuple(sorted((*others, quota), key=lambda each: each.stack))))

    await writes(request).update_retrying(write)
    return answer(_shown((await read(request)).view, quota))


@documented(status=204)
async def delete_quota(request: web.Request) -> web.Response:
    """Remove a stack's quota."""
    caller(request).require(UserRole.ADMIN)
    stack = request.match_info["stack"]

    def write(tx: Transaction) -> None:
        cluster = cluster_of(tx)
        if all(each.stack != stack for each in cluster.quotas):
            raise NotFound(f"stack {stack} has no quota: `shoal quota ls` lists those that have one")
        tx.update(replace(cluster, quotas=tuple(each for each in cluster.quotas if each.stack != stack)))

    await writes(request).update_retrying(write)
    return web.Response(status=204)


def _quota(stack: str, wanted: Wanted) -> Quota:
    fields = {measure.key: measure.field for measure in ALL_MEASURES}
    if unknown := wanted.bounds.keys() - fields.keys():
        raise InvalidArgument(f"a quota has no bound {min(unknown)[:80]!r}: there are {', '.join(fields)}")
    quota = Quota(
        stack=stack, priority=wanted.priority, default_limits=Limits(**asdict(wanted.default_limits))
    )
    quota = replace(
        quota, pattern=is_pattern(stack), **{fields[key]: bound for key, bound in wanted.bounds.items()}
    )
    check_quota_values(quota)
    return quota


def _shown(view: View, quota: Quota) -> Json:
    use, limits = stack_use(view, quota), quota.default_limits
    histories = [view.deployments_of(each) for each in stacks_with_releases(view, quota)]
    stored = stored_under(view, quota)
    stored[RELEASES] = max(map(len, histories), default=0)
    stored[RELEASE_SIZE] = sum(release_size(view, each) for history in histories for each in history)
    measures = (*STORED_MEASURES, STACKS) if quota.pattern else STORED_MEASURES
    return {
        "Stack": quota.stack,
        **({"Pattern": True} if quota.pattern else {}),
        "Bounds": {measure.key: bound for measure, bound in bounds(quota, ALL_MEASURES)},
        "Used": {measure.key: use[measure] for measure in MEASURES},
        "Stored": {each.key: stored[each] for each in measures},
        "StoredBounds": {each.key: stored_bound(quota, each) for each in measures},
        "Priority": quota.priority,
        "DefaultLimits": {
            "NanoCPUs": limits.nano_cpus,
            "MemoryBytes": limits.memory_bytes,
            "Pids": limits.pids,
        },
    }
