"""The leader gives stored services the driver of their replicated volumes (`mounts`).

A spec lacks the driver after a conversion or an automatic rollback.
"""

from dataclasses import dataclass

from msgspec.structs import replace

from cluster.objects import Deployment, Node, ReplicatedVolume, Service, Task
from cluster.seams import Clock
from cluster.states import Availability
from manager.audit.records import record_own
from manager.controller.base import Controller
from manager.controller.plan import Change, Plan
from manager.data.writers import stack_in
from manager.replicated_volumes.mounts import adopted
from manager.replicated_volumes.users import services_naming
from manager.store import Event, Store, Transaction, View


def adopt(tx: Transaction, service: Service, *, any_mode: bool = False) -> None:
    """Write a service with mounts that agree with its volumes. Its previous spec stays."""
    if (spec := adopted(tx, service.spec, any_mode=any_mode)) != service.spec:
        tx.update(new := replace(service, spec=spec))
        record_own(tx, service, new)


def is_due(view: View, service: Service) -> bool:
    """Return whether a service is to adopt a volume now. No task is stopped just for that.

    A deployment writes such mounts itself, and would take this change for somebody else's.
    """
    if adopted(view, service.spec) == service.spec:
        return False
    if any(each.stack == stack_in(service.spec.labels) for each in view.active_deployments()):
        return False
    nodes = (view.get(Node, task.node_id) for task in view.tasks_of_service(service.id) if task.running)
    return all(node is None or node.spec.availability is Availability.DRAIN for node in nodes)


@dataclass(frozen=True)
class _Adopt(Change):
    """This change has a service adopt its volumes."""

    service_id: str

    def apply(self, tx: Transaction) -> None:
        """Write the service, if that is still due."""
        if (service := tx.get(Service, self.service_id)) is not None and is_due(tx, service):
            adopt(tx, service)


class AdoptionController(Controller):
    """The controller's subjects are the services that mount a volume."""

    name = "volume drivers"
    watches = (ReplicatedVolume, Service, Task, Node, Deployment)
    works_on = (ReplicatedVolume,)

    def __init__(self, store: Store, clock: Clock) -> None:
        super().__init__(store, clock)
        self._waiting: set[str] = set()
        """These services have a volume to adopt once their tasks or their deployment have ended."""

    def subjects(self, view: View) -> set[str]:
        """Return the services that have mounts."""
        return {service.id for service in view.all(Service) if service.spec.task_template.mounts}

    def touched(self, view: View, event: Event) -> set[str]:
        """Return the service, the users of a volume that has begun, or the services that wait."""
        match event.object:
            case Service() as service:
                return {service.id} if service.spec.task_template.mounts else set()
            case ReplicatedVolume() as volume:
                existed = isinstance(event.old, ReplicatedVolume) and event.old.node_id
                return set() if existed else {each.id for each in services_naming(view, volume.id)}
            case Task() as task:
                return self._waiting & {task.service_id}
        return set(self._waiting)

    def decide(self, view: View, subject: str) -> Plan:
        """Have one service adopt its volumes."""
        plan, service = Plan(), view.get(Service, subject)
        self._waiting.discard(subject)
        if service is not None and adopted(view, service.spec) != service.spec:
            self._waiting.add(subject)
            if is_due(view, service):
                plan.do(_Adopt(subject))
        return plan
