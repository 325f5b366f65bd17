"""In a safe stack, the members of a group that have data are updated in turns, across all their services.

`manager.data.members` has the rules. Each service applies them to its own slots, so they hold for a release,
for any rollback, and for `docker service update` alike.
"""

from dataclasses import dataclass

from cluster import defaults
from cluster.extensions.readiness import has_standbys
from cluster.objects import Service
from cluster.spec import UpdateConfig
from cluster.spec.effective import update_config
from manager.controller.plan import Change
from manager.data.members import group_services, wait_before_stop
from manager.orchestrator.snapshot import ServiceSnapshot
from manager.profile import profile
from manager.store import Transaction


def takes_turns(snapshot: ServiceSnapshot, config: UpdateConfig) -> bool:
    """Return whether a service's update keeps to its group's turns. `config` has the settings in force.

    The user opts out with a parallelism other than 1. A primary and its standbys have their own order.
    """
    service, view = snapshot.service, snapshot.factory.view
    if view is None or service.updates_at_once or config.order == "start-first":
        return False
    stored = update_config(
        service.spec.rollback_config if snapshot.rolls_back else service.spec.update_config
    )
    # A service without mounts gets these defaults before a node has reported its image's volumes.
    is_default = (stored.order, stored.parallelism) == ("start-first", defaults.SAFE_START_FIRST_PARALLELISM)
    if (config.parallelism != 1 and not is_default) or not (group := group_services(view, service)):
        return False
    return bool(profile(view, service).written) and not (
        len(group) == 1 and has_standbys(service.spec.labels)
    )


@dataclass(frozen=True)
class TakeTurn(Change):
    """This change writes nothing. It voids its step if another member has taken the turn meanwhile."""

    service: Service
    member: str
    now: int

    def overtaken(self, tx: Transaction) -> bool:
        """Return whether the member has to wait after all."""
        return wait_before_stop(tx, self.service, {self.member}, self.now) is not None

    def apply(self, tx: Transaction) -> None:
        """Write nothing."""

    def __str__(self) -> str:
        return f"member {self.member} takes its turn"
