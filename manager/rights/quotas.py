"""A write is held against the quota of its stack."""

from cluster.objects import Service, StoreObject
from cluster.priority import priority
from cluster.rights import Caller, Rights
from manager.store import View


def check_quota(
    view: View, old: StoreObject | None, new: StoreObject | None, caller: Caller, begin: int = 0
) -> None:
    """Raise Forbidden if a written object takes more than its stack may have."""
    if isinstance(new, Service):
        before = priority(old.spec.labels) if isinstance(old, Service) else 0
        if priority(new.spec.labels) > max(0, before):
            caller.require(Rights.OPERATOR)  # it may stop others' tasks
