"""The first format stored labels such as `shoal.container.privileged`, and gave them no meaning.

Anybody who could write a service could set them, so they must not come alive. They are removed from the
tasks too, which thus still match their service. The audit log and the leader's log name each.
"""

import logging
from collections.abc import Mapping

from msgspec.structs import replace

from cluster.extensions.container import privilege_labels
from cluster.objects import Service, Task
from cluster.spec import ServiceSpec
from manager.audit.records import record_own
from manager.migrations.step import Step, each
from manager.store import Transaction

log = logging.getLogger("shoal.migrations")


def _without_privileges(labels: Mapping[str, str]) -> dict[str, str]:
    inert = privilege_labels(labels)
    return {key: text for key, text in labels.items() if key not in inert}


def _harmless(spec: ServiceSpec) -> ServiceSpec:
    return replace(spec, labels=_without_privileges(spec.labels)) if spec.labels else spec


def _rewrite_service(tx: Transaction, id: str) -> None:
    if (old := tx.get(Service, id)) is None:
        return
    if rollout := old.rollout:  # a later version has led the cluster without finalizing its upgrade
        good = rollout.good and replace(rollout.good, spec=_harmless(rollout.good.spec))
        rollout = replace(rollout, trial=_harmless(rollout.trial), good=good)
    previous = old.previous_spec and _harmless(old.previous_spec)
    new = replace(old, spec=_harmless(old.spec), previous_spec=previous, rollout=rollout)
    if new == old:
        return
    tx.update(new)
    if removed := ", ".join(privilege_labels(old.spec.labels)):
        because = f"the version that stored {removed} ignored it; set it again if tasks need the privilege"
        record_own(tx, old, new, because=because)
        log.warning("inert labels were removed", extra={"service": old.spec.name, "reason": because})


STEPS = (
    each(Task, lambda _, task: replace(task, service_labels=_without_privileges(task.service_labels))),
    Step(lambda view: view.by_id(Service), _rewrite_service),
)
