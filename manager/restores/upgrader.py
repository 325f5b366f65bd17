"""The controller that starts and aborts database upgrades. Each runs as a restore within a release."""

from cluster.objects import Cluster, Deployment, DeploymentStep, Task
from manager.controller.base import Controller
from manager.controller.plan import Plan
from manager.restores import upgrades
from manager.store import Event, View


class Upgrader(Controller):
    """The controller that drives database upgrades. It decides for one release at a time."""

    name = "upgrader"
    watches = (Deployment, DeploymentStep, Task, Cluster)
    works_on = (Deployment,)

    def subjects(self, view: View) -> set[str]:
        """Return the ids of the active releases that upgrade a database.

        An ended release is included as long as its upgrade's restore record exists.
        """
        restore = cluster.restore if (cluster := view.cluster()) else None
        step = view.get(DeploymentStep, restore.upgrade) if restore else None
        active = {each.id for each in view.active_deployments() if each.upgrades}
        return active | {step.deployment_id} if step else active

    def touched(self, view: View, event: Event) -> set[str]:
        """Return the ids of the releases that must be reconsidered after a store event.

        These are all releases that `subjects` returns, whatever the event: upgrades are too rare to be worth
        filtering. If the event's object is a release that upgrades a database, that release is included too.
        """
        obj = event.object
        return self.subjects(view) | ({obj.id} if isinstance(obj, Deployment) and obj.upgrades else set())

    def decide(self, view: View, subject: str) -> Plan:
        """Return the next change for the database upgrades of the release with the id `subject`."""
        release = view.get(Deployment, subject)
        return upgrades.decide(view, release, self.now(subject)) if release else Plan()
