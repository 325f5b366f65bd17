"""/shoal/quotas says how much each stack may take. Admins set it, and a stack's users see their own."""

import msgspec
from aiohttp import web
from msgspec.structs import asdict, replace

from cluster.api.documented import documented
from cluster.api.request import body
from cluster.engine_json import Json
from cluster.errors import InvalidArgument, NotFound
from cluster.objects import Quota, quota_of
from cluster.quotas.measures import MEASURES, bounds
from cluster.rbac import UserRole
from cluster.spec import Limits
from cluster.validation.quota import MAX_QUOTAS, check_quota_values
from manager.api.access import cluster_of
from manager.api.answer import answer
from manager.api.caller import caller, writes
from manager.api.reads import read
from manager.rbac.quotas import quotas
from manager.rbac.stack_use import stack_use
from manager.store import Transaction, View


class _Limits(Limits, frozen=True, forbid_unknown_fields=True):
    """A mistyped limit is refused, unlike in Docker's own requests."""


class Wanted(msgspec.Struct, frozen=True, rename="pascal", forbid_unknown_fields=True):
    """A request gives a whole quota: a measure that `bounds` leaves out has no bound."""

    bounds: dict[str, int] = {}
    priority: int = 0
    default_limits: _Limits = _Limits()


@documented(returns=list[Json])
async def list_quotas(request: web.Request) -> web.Response:
    """List the quotas that the caller may see, each with its stack's usage."""
    view, stacks = (await read(request)).view, caller(request).stacks
    return answer([_shown(view, quota) for quota in quotas(view) if not stacks or quota.stack in stacks])


@documented(body=Wanted, returns=Json)
async def set_quota(request: web.Request) -> web.Response:
    """Set a stack's quota, in place of the one that it has."""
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
        if quota_of(cluster.quotas, stack) is None:
            raise NotFound(f"stack {stack} has no quota: `shoal quota ls` lists those that have one")
        tx.update(replace(cluster, quotas=tuple(each for each in cluster.quotas if each.stack != stack)))

    await writes(request).update_retrying(write)
    return web.Response(status=204)


def _quota(stack: str, wanted: Wanted) -> Quota:
    fields = {measure.key: measure.field for measure in MEASURES}
    if unknown := wanted.bounds.keys() - fields.keys():
        raise InvalidArgument(f"a quota has no bound {min(unknown)[:80]!r}: there are {', '.join(fields)}")
    quota = Quota(
        stack=stack, priority=wanted.priority, default_limits=Limits(**asdict(wanted.default_limits))
    )
    quota = replace(quota, **{fields[key]: bound for key, bound in wanted.bounds.items()})
    check_quota_values(quota)
    return quota


def _shown(view: View, quota: Quota) -> Json:
    use, limits = stack_use(view, quota), quota.default_limits
    return {
        "Stack": quota.stack,
        "Bounds": {measure.key: bound for measure, bound in bounds(quota)},
        "Used": {measure.key: use[measure] for measure in MEASURES},
        "Priority": quota.priority,
        "DefaultLimits": {
            "NanoCPUs": limits.nano_cpus,
            "MemoryBytes": limits.memory_bytes,
            "Pids": limits.pids,
        },
    }
