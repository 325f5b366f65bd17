"""The volume controller keeps cluster volumes in step with the tasks that use them. Leader only."""

from dataclasses import dataclass

from cluster.objects import Node, Task, Volume
from cluster.states import Availability, TaskState
from manager.controller.base import Controller
from manager.controller.events import drivers_matter
from manager.controller.plan import Change, Plan
from manager.csi.decide import advanced, using
from manager.orchestrator.plan import Desire
from manager.store import Event, Transaction, View


@dataclass(frozen=True)
class Advance(Change):
    """This change publishes a volume where it is used, and nowhere else."""

    id: str

    def apply(self, tx: Transaction) -> None:
        """Write the change, as the state is by now."""
        volume = tx.get(Volume, self.id)
        if volume is not None and (new := advanced(tx, volume)) is not volume:
            tx.update(new)

    def __str__(self) -> str:
        return f"volume {self.id}: where it should be"


class VolumeController(Controller):
    """This controller reconciles a volume when its tasks or their nodes have changed."""

    name = "volumes"
    watches = (Volume, Task, Node)
    works_on = (Volume,)

    def subjects(self, view: View) -> set[str]:
        """Return all volumes."""
        return {volume.id for volume in view.all(Volume)}

    def touched(self, view: View, event: Event) -> set[str]:
        """Return the changed volume, a changed task's, or all when a node came, went or has other drivers."""
        match event.object:
            case Volume() as volume:
                return {volume.id}
            case Task() as task:
                return {each.volume_id for each in task.volumes}
        return self.subjects(view) if view.count(Volume) and drivers_matter(event) else set()

    def decide(self, view: View, subject: str) -> Plan:
        """Publish or unpublish the volume; stop the tasks of one that is drained."""
        plan = Plan()
        volume = view.get(Volume, subject)
        if volume is None:
            return plan
        if volume.spec.cluster.availability == Availability.DRAIN:
            for task in view.tasks_using(subject):
                if using(task) and not task.desired_state.stops:
                    reason = f"volume {volume.spec.name} is drained"
                    plan.do(Desire(task, TaskState.SHUTDOWN, reason))
        if advanced(view, volume) is not volume:
            plan.do(Advance(subject))
        return plan
