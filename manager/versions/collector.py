"""The version collector deletes old versions of secrets and configs that nothing refers to any more. Leader
only."""

from dataclasses import dataclass
from typing import cast

from cluster.objects import Config, DeploymentStep, Secret, Service, Task
from cluster.seams import SECOND, Clock
from cluster.values.stack_label import STACK
from manager.controller.base import Controller
from manager.controller.plan import Change, Plan
from manager.rbac import record_own
from manager.store import Event, Store, Transaction, View
from manager.versions.payloads import OF, referenced, superseded, used_by

STACK_GRACE = 30 * SECOND
"""How long an unused version of a stack is left: `docker stack rm` lists what there is, removes the services,
and fails if a secret that it has listed is gone when its turn comes."""


@dataclass(frozen=True)
class Drop(Change):
    """This change deletes an old version, if it still is one and still unused."""

    kind: type[Secret] | type[Config]
    id: str

    def apply(self, tx: Transaction) -> None:
        """Write the change."""
        version = _version(tx, self.id)
        if version is not None and not referenced(tx, version):
            tx.delete(self.kind, self.id)
            record_own(tx, version, None)

    def __str__(self) -> str:
        return f"delete {self.kind.kind} {self.id}: an old version that nothing uses"


class VersionCollector(Controller):
    """This controller checks an old version again when a service or task that refers to it changed or
    went."""

    name = "versions"
    watches = (Service, Task, Secret, Config, DeploymentStep)
    works_on = (Secret, Config)

    def __init__(self, store: Store, clock: Clock) -> None:
        super().__init__(store, clock)
        self._unused_since: dict[str, int] = {}

    def subjects(self, view: View) -> set[str]:
        """Return all old versions."""
        payloads: list[Secret | Config] = [*view.all(Secret), *view.all(Config)]
        return {payload.id for payload, _ in self.each(payloads, superseded)}

    def touched(self, view: View, event: Event) -> set[str]:
        """Return the old versions that the changed object referred to."""
        match event.object:
            case Service():
                services = [cast(Service, obj) for obj in (event.old, event.new) if obj is not None]
                specs = [spec for s in services for spec in (s.spec, s.previous_spec) if spec is not None]
                ids = {id for spec in specs for id in used_by(spec)}
            case Task() as task if event.new is None or task.status.state.terminal:
                container = task.spec.container_spec
                references = (
                    [] if container is None else [*(container.secrets or ()), *(container.configs or ())]
                )
                ids = {getattr(r, "secret_id", "") or getattr(r, "config_id", "") for r in references}
            case Secret() | Config() as payload:
                ids = {payload.id}
            case DeploymentStep() if isinstance(event.old, DeploymentStep):
                ids = set(event.old.holds)
            case _:
                return set()
        return {id for id in ids if _version(view, id) is not None}

    def decide(self, view: View, subject: str) -> Plan:
        """Delete an old version, unless something refers to it."""
        plan = Plan()
        version = _version(view, subject)
        if version is None or referenced(view, version):
            self._unused_since.pop(subject, None)
            return plan
        if STACK in (version.spec.labels or {}) and not _newest_used(view, version):
            now = self.now(subject)
            due = self._unused_since.setdefault(subject, now) + STACK_GRACE
            if due > now:
                plan.wake(due, STACK_GRACE)
                return plan
        plan.do(Drop(type(version), subject))
        return plan


def _newest_used(view: View, old: Secret | Config) -> bool:
    """Whether a service goes on with the newest version: the stack is not just being removed."""
    newest = view.by_name(type(old), (old.spec.labels or {})[OF])
    return newest is not None and bool(view.services_using(newest.id))


def _version(view: View, id: str) -> Secret | Config | None:
    """The old version with this id, if it is one."""
    payload: Secret | Config | None = view.get(Secret, id) or view.get(Config, id)
    return payload if payload is not None and superseded(payload) else None
