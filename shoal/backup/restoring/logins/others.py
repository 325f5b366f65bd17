"""Any other credential may be stored in the restored data, so a change gets a warning. Pure."""

from collections.abc import Sequence

from cluster.objects import Service
from cluster.objects.restore import Restore, StepKind
from manager.backup.rehearsal import settings_of
from manager.store import View
from manager.store.tables import stack_of
from shoal.backup.restoring.logins.plan import Login, restored_uses


def settings_to_compare(restore: Restore, saved: View, logins: Sequence[Login]) -> dict[str, dict[str, str]]:
    """Return the backup's settings of the data's services and their stacks, by the services' present names.

    The passwords that the `logins` replace are left out, but for other programs that may have stored them.
    """
    services = {each.spec.name: each for each in saved.all(Service)}
    data = [step for step in restore.steps if step.kind in (StepKind.VOLUME, StepKind.EMPTY)]
    users = {name: services[name] for step in data for name in step.services if name in services}
    for step, use in restored_uses(data, saved, services.values()):
        for name in step.services:  # a renamed service is compared with the one that wrote its volume
            users.setdefault(name, use.service)
    stacks = {stack_of(each) for each in users.values()} - {""}
    clients = {name: each for name, each in services.items() if stack_of(each) in stacks}
    replaced = [each.old[name] for each in logins for name in each.differing if each.old.get(name)]
    other_programs = users.keys() - {each.service.spec.name for each in logins}
    return {
        name: settings_of(saved, service, () if name in other_programs else replaced)
        for name, service in (clients | users).items()
    }
