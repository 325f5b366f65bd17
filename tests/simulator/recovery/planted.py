"""Each of these bugs must break one promise about recoveries, which proves that its check can fail."""

from collections.abc import Callable

from cluster.volumes.marks import Verdict
from manager.admission import data_loss
from manager.api.storage import data as data_api
from manager.data import claims, newest, placement, remedies
from manager.local_volumes import catalog
from tests.simulator.parts import RECOVERY
from tests.simulator.planting import Patch, Plant, original, rewritten
from worker.api import volumes as volumes_api
from worker.volumes import claimed


def _plant(patch: Callable[[], Patch], events: str, seen_as: str) -> Plant:
    return Plant(lambda: [patch()], frozenset(events.split()), parts=frozenset([RECOVERY]), seen_as=seen_as)


def _overlooking(overlooked: Verdict) -> Patch:
    judge = original(claimed, "judge")

    def lenient(*arguments: object) -> Verdict:
        verdict = judge(*arguments)
        return Verdict.USABLE if verdict is overlooked else verdict

    return claimed, "judge", lenient


RECOVERY_PLANTS = {
    "a blank disk passes": _plant(lambda: _overlooking(Verdict.BLANK), "blank_disk", "on empty data"),
    "an unmounted disk passes": _plant(
        lambda: _overlooking(Verdict.UNMOUNTED), "unmounted_disk", "on empty data"
    ),
    "an old disk passes": _plant(lambda: _overlooking(Verdict.OLDER), "old_disk", "on older data"),
    "restored claims outrank reports": _plant(
        lambda: (newest, "_outranks", lambda *_: False), "drain restore_state", "has all its rows"
    ),
    "silent nodes are not waited for": _plant(
        lambda: (newest, "silent_nodes", lambda view: []), "lose_host restore_state", "on older data"
    ),
    "abandoning revives an older copy": _plant(
        lambda: (claims, "is_outdated", lambda *_: False), "lose_host reinstall", "on older data"
    ),
    "a rollback takes a stale volume": _plant(
        lambda: (data_loss, "is_older", lambda *_: False), "rename", "on older data"
    ),
    "a restored spec takes its former volume": _plant(
        lambda: (placement, "later_mounts", lambda *_: ()), "forget_rename", "on older data"
    ),
    "a prune retains nothing": _plant(
        lambda: (volumes_api, "is_retained", lambda *_: False), "prune", "was pruned"
    ),
    "claimed data is listed as unused": _plant(
        lambda: rewritten(catalog, "_row", "status = Standing.USED", "status = Standing.UNUSED"),
        "prune",
        "listed as unused",
    ),
    "abandoning ends no wait": _plant(
        lambda: (data_api, "abandon", lambda *_, **__: None), "reinstall", "still waits after"
    ),
    "advice has an unknown flag": _plant(
        lambda: (remedies, "ABANDON", "shoal volume abandon --now"), "reinstall", "can't be typed"
    ),
}
