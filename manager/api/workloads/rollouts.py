"""POST /shoal/services/{id}/promote and /abort end the wait of a service's canary."""

import msgspec
from aiohttp import web

from cluster.api.documented import documented
from cluster.api.request import body
from cluster.engine_json import Json
from cluster.extensions.canary import ALL, DEADLINE, release
from cluster.extensions.parsers import share
from cluster.objects import Node, Service
from cluster.states import UpdateState
from manager.admission.lookup import find_service
from manager.admission.revisions import promoted
from manager.admission.services import Origin
from manager.api.access import ACCESS
from manager.api.answer import answer
from manager.api.caller import writes
from manager.api.workloads.services import admitted
from manager.orchestrator.rollout import slot_count
from manager.store import Transaction


class _Promotion(msgspec.Struct, frozen=True, rename="pascal", forbid_unknown_fields=True):
    """The body has the share that the version on trial gets, as "50%" or "3"."""

    to: str = ALL


@documented(body=_Promotion, returns=Json)
async def promote(request: web.Request) -> web.Response:
    """Promote a service's canary.

    During a canary deployment the service has a `Rollout` (`LastGood`, `OnTrial`, `Share`, `Promoted`).
    Without one nothing changes, and `Warnings` says so: its time may just have run out.
    """
    wanted = await body(request, _Promotion)
    clock = request.app[ACCESS].clock

    def write(tx: Transaction) -> list[str]:
        old = find_service(tx, request.match_info["id"])
        to, warnings = _share(wanted.to, slot_count(old.spec, tx.by_id(Node)))
        new = promoted(tx, old, to, clock.now())
        tx.update(new or old)  # the caller's rights are checked by what is written
        return (warnings if new else []) + _promotion_warnings(old, new)

    return answer({"Warnings": await writes(request).update_retrying(write) or None})


def _share(to: str, slots: int) -> tuple[str, list[str]]:
    """Return the share to promote to, with a warning if `to` covers all slots without being 100%."""
    wanted = share(to)
    if wanted == share(ALL) or not 0 < slots == wanted.of(slots):
        return to, []
    if wanted.percent and slots > 1:
        return str(slots - 1), [
            f"{to} rounds up to all {slots} replicas, so one keeps the last good revision and {slots - 1} "
            f"get the new one: promote to {ALL} to end the trial"
        ]
    return ALL, [f"{to} covers every replica, so this promotion ends the trial"]


def _promotion_warnings(old: Service, new: Service | None) -> list[str]:
    """Warn of a promotion that does nothing, overrules a failure, or leaves the deadline running."""
    name, labels = old.spec.name, old.spec.labels or {}
    if new is None or new.rollout is None:
        return [f"service {name} has no revision on trial: there is nothing to promote"]
    warnings = []
    if (status := old.update_status) is not None and status.state is UpdateState.PAUSED:
        warnings.append(
            f"service {name} is promoted although its trial has failed ({status.message}): "
            f"`shoal canary abort {name}` returns to the last good revision"
        )
    if new.rollout.share != ALL and release(labels).deadline:
        warnings.append(
            f"the deadline of service {name} begins anew: unless all tasks have the new revision within "
            f"{labels[DEADLINE]}, the update counts as failed"
        )
    return warnings


@documented(returns=Json)
async def abort(request: web.Request) -> web.Response:
    """Abort a service's update.

    The service returns to its last good revision; without a `Rollout`, to its previous specification.
    """

    def write(tx: Transaction) -> list[str]:
        old = find_service(tx, request.match_info["id"])
        new, warnings, _ = admitted(request, tx, old.spec, old, Origin.ROLLBACK)
        tx.update(new)
        return warnings

    return answer({"Warnings": await writes(request).update_retrying(write) or None})
