"""A quota is checked here before it is stored."""

from cluster.errors import InvalidArgument
from cluster.extensions.priority import MAX_PRIORITY
from cluster.objects import Quota
from cluster.quotas.measures import ALL_MEASURES, bounds
from cluster.validation.specs import check_amount
from cluster.validation.stack_pattern import MAX_STACK

MAX_QUOTAS = 1000
_MAX_INT64 = (1 << 63) - 1


def check_quota_values(quota: Quota) -> None:
    """Raise InvalidArgument for a quota that can't be."""
    stack, limits = quota.stack, quota.default_limits
    if not 0 < len(stack) <= MAX_STACK or not stack.isprintable() or stack != stack.strip():
        raise InvalidArgument(f"invalid stack {stack[:80]!r}: write 1 to {MAX_STACK} printable characters")
    if quota.stacks is not None and not quota.pattern:
        raise InvalidArgument(f"only a pattern, such as '{stack}-*', has a number of stacks")
    for noun, value in (
        *((measure.noun, bound) for measure, bound in bounds(quota, ALL_MEASURES)),
        ("default CPUs", limits.nano_cpus),
        ("default memory", limits.memory_bytes),
        ("default pids", limits.pids),
    ):
        if not 0 <= value <= _MAX_INT64:
            raise InvalidArgument(f"invalid {noun} {value}: write a number from 0 to {_MAX_INT64}")
    if not 0 <= quota.priority <= MAX_PRIORITY:
        raise InvalidArgument(f"invalid priority {quota.priority}: write a number from 0 to {MAX_PRIORITY}")
    check_amount(limits)
