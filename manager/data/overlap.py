"""Decides whether a background worker's new task may start while the old one finishes its last job. Pure."""

from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from cluster.extensions.container import privilege_labels
from cluster.networks.drivers import HOST
from cluster.objects import Node, Service
from cluster.spec import ServiceSpec
from cluster.states import NodeState, TaskState
from cluster.values.stack_label import OVERLAPS, SHARES
from cluster.volumes.finishing import has_long_grace, owns_data
from cluster.volumes.task_data import data_of_spec
from manager.data.writers import exclusive_data
from manager.store import View
from manager.task_versions import same_version


def may_overlap(written: ServiceSpec, *, has_clients: bool) -> bool:
    """Return whether a service's new task may start while the old task finishes its work.

    `written` is the spec as the user wrote it, and `has_clients` says whether other services connect to this
    one. The spec must meet all of these conditions:

    - The stop grace period is above the default.
    - The service is not in a job mode, and neither its updates nor its rollbacks are `stop-first`.
    - The service has no mount or node resource that only one task may use.
    """
    template, mode = written.task_template, written.mode
    if not has_long_grace(template) or mode.replicated_job is not None or mode.global_job is not None:
        return False
    if any(each and each.order == "stop-first" for each in (written.update_config, written.rollback_config)):
        return False
    return not needs_node_alone(written) and _shares_all_mounts(written, has_clients)


def needs_node_alone(spec: ServiceSpec) -> bool:
    """Return whether two tasks of a service could conflict on one node.

    They could if the service has a cluster volume, a host port, the host's network, privileges, or a limit of
    replicas per node.
    """
    template = spec.task_template
    return bool(
        any(mount.type == "cluster" for mount in template.mounts)
        or any(port.publish_mode == "host" for port in spec.ports)
        or any(network.target == HOST for network in template.networks or ())
        or (template.placement is not None and template.placement.max_replicas)
        or privilege_labels(spec.labels)
    )


def _shares_all_mounts(spec: ServiceSpec, has_clients: bool) -> bool:
    """Return whether two tasks of a service may safely use all of its mounts at the same time.

    Each mount must be one of these:

    - Read-only, or a tmpfs.
    - Local data that is declared as shared, or that several replicas write already.
    - Local data that another service writes too, provided that `has_clients` is False. A service that others
      connect to may be a database.
    """
    partners = () if has_clients else (spec.labels or {}).get(SHARES, "").split("\t")
    with_partner = {each.partition(":")[2] for each in partners}
    exclusive = exclusive_data(spec.name, spec)
    shared = [
        data.mount
        for data in data_of_spec(spec.name, spec)
        if data.mount and data.is_local and (data not in exclusive or data.mount.source in with_partner)
    ]
    return all(each.read_only or each.type == "tmpfs" or each in shared for each in spec.task_template.mounts)


def with_overlap(view: View, spec: ServiceSpec, stored: ServiceSpec, old: Service | None) -> ServiceSpec:
    """Return `spec` with the label that lets a new task start while the old one finishes, if that is safe.

    `old` is the existing service, and `stored` is `spec` in the form in which it would be stored.

    - A new service gets the label.
    - If the update replaces no tasks, the label is added only if `old` has it. So adding the label never
      causes a new release by itself.
    - Any other update gets the label, unless a running task has data that only one task may write, such as a
      database.
    """
    if old is None:
        overlaps = True
    elif same_version(old.spec, stored):
        overlaps = OVERLAPS in (old.spec.labels or ())
    else:
        running = (task for task in view.tasks_of_service(old.id) if task.running)
        overlaps = not any(owns_data(task, spec.labels) for task in running)
    return replace(spec, labels={**(spec.labels or {}), OVERLAPS: "true"}) if overlaps else spec


def finishing_notes(view: View, services: Iterable[Service]) -> Iterator[str]:
    """Yield a message for each service whose replaced tasks are still running to finish their work."""
    for service in services:
        hosts = [
            node.display_name
            for task in view.tasks_of_service(service.id)
            if task.status.finishing and task.status.state is TaskState.RUNNING
            if (node := view.get(Node, task.node_id)) is not None and node.status.state is not NodeState.DOWN
        ]
        if hosts:
            name = service.spec.name
            subject = "an old task is" if len(hosts) == 1 else f"{len(hosts)} old tasks are"
            yield (
                f"service {name}: {subject} still finishing on {', '.join(sorted(set(hosts)))}, until "
                f"stop_grace_period expires at the latest. See `shoal service ps {name}`"
            )
