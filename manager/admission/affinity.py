"""An earlier release would spread an affinity group, and so start its tasks on empty volumes."""

from cluster.extensions.affinity import affinity
from cluster.objects.formats import AFFINITY_GROUPS
from cluster.spec import ServiceSpec
from manager.store import View
from manager.store.format import check_allows


def check_affinity(view: View, old: ServiceSpec | None, new: ServiceSpec) -> None:
    """Raise FailedPrecondition if a service joins a group while an earlier release may still lead."""
    if affinity(new.labels) not in ("", affinity(old.labels if old else None)):
        check_allows(view, AFFINITY_GROUPS)
