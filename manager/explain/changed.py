"""The explanation of an unhealthy service names its last change."""

from cluster.objects import AuditRecord, Service
from manager.explain.formatting import span
from manager.store import View

_MAX_SHOWN = 3


def last_change(view: View, service: Service, now: int) -> list[str]:
    """Return who updated the service, when and how; nothing if it was never updated. `now` in ns."""
    records = [
        each
        for each in view.all(AuditRecord)
        if each.object_id == service.id and each.action == "update" and each.before
    ]
    if not records:
        return []
    last = records[-1]
    more = len(last.differences) - _MAX_SHOWN
    what = "; ".join(last.differences[:_MAX_SHOWN]) + (f"; and {more} more" if more > 0 else "")
    return [
        f"{last.user or 'somebody'} changed it {span(now - last.created_at)} ago: {what}. "
        f"`shoal rollback {service.spec.name} --to {last.created_version - 1}` takes that back"
    ]
