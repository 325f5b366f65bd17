"""A renamed service must not write a volume while it still runs under its old name. Pure."""

from collections.abc import Iterable, Iterator, Sequence

from cluster.objects import Service
from cluster.spec import ServiceSpec
from manager.deployments.members import runs_once
from manager.store import View


def second_writers(
    view: View, new: Sequence[ServiceSpec], left_out: Iterable[Service]
) -> Iterator[tuple[str, str]]:
    """Yield the name of each new service that shares a volume with a running one, and a text for people."""
    for old in sorted(left_out, key=lambda each: each.spec.name):
        volumes, tasks = _written(old.spec), view.tasks_of_service(old.id)
        if all(task.status.state.terminal or task.desired_state.stops for task in tasks):
            continue
        for spec in new:
            if shared := volumes & _written(spec):
                text = (
                    f"it would write volume {min(shared)} beside {old.spec.name}, which is not in the files. "
                    "Deploy the whole stack with --prune, which stops that first, or keep both in the files"
                )
                yield spec.name, text


def _written(spec: ServiceSpec) -> set[str]:
    """Return the volumes that a service keeps writing, but for those that a template names after it."""
    mounts = () if runs_once(spec) else spec.task_template.mounts
    names = (each.source for each in mounts if each.type in ("volume", "cluster") and not each.read_only)
    return {name for name in names if name and ".Service." not in name}
