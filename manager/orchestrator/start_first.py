"""A start-first update needs room: each new task runs for a while beside the one it replaces.

A fixed port of the nodes, a limit of tasks for each node, or a volume for one task may leave none. Such an
update would wait for ever, so it is refused; one that may go on when a node comes back is not.
"""

from msgspec.structs import replace

from cluster.errors import ErrorCode, InvalidArgument
from cluster.extensions.http import is_routed
from cluster.objects import Node, Service, Task, Volume
from cluster.spec import ServiceSpec
from cluster.states import Availability
from manager.constraint.enforcer import unfit
from manager.orchestrator.global_ import is_global, refusal
from manager.orchestrator.jobs.job import is_job
from manager.orchestrator.replicated import replicas
from manager.scheduler.nodes import HostPort, host_ports
from manager.store import View
from manager.task_versions import dirty, task_spec


def check_room(view: View, old: Service, new: Service) -> None:
    """Raise InvalidArgument when the update could never come to an end. For the API, before it is written."""
    if _order(new.spec) != "start-first" or is_job(new) or not replaces_tasks(old, new):
        return
    wanted = replace(new, spec_version=0)  # it has none of its own yet
    running: dict[str, list[Task]] = {}
    for task in view.tasks_of_service(new.id):
        if task.running:
            running.setdefault(task.node_id, []).append(task)
    nodes = [node for node in view.all(Node) if _takes_tasks(new, node)]
    if running and (volume := _exclusive(view, new.spec)):
        raise NoRoom(f"volume {volume} is for one task at a time")
    full = {node.id: why for node in nodes if (why := _full(new.spec, running.get(node.id, [])))}
    stuck = [
        node for node in nodes if node.id in full and any(dirty(wanted, t, node) for t in running[node.id])
    ]
    scaled_down = not is_global(new) and sum(map(len, running.values())) > replicas(new)
    if not stuck or scaled_down or (len(full) < len(nodes) and not is_global(new)):
        return
    raise NoRoom(full[stuck[0].id])


class NoRoom(InvalidArgument):
    """No new task fits beside the old ones. `cause` says so without the advice, which is for a command."""

    error_code = ErrorCode.NO_ROOM_TO_START_FIRST

    def __init__(self, why: str) -> None:
        self.cause = f"this update can't start new tasks first: {why}, so none fits beside the old ones"
        super().__init__(
            f"{self.cause}. Update with stop-first (docker service update --update-order stop-first)"
        )


def _exclusive(view: View, spec: ServiceSpec) -> str:
    """A volume of the cluster that all tasks of the service need, and one can have; or ""."""
    for mount in spec.task_template.mounts:
        volume = view.by_name(Volume, mount.source) if mount.type == "cluster" else None
        if volume is None:
            continue
        sharing = volume.spec.access.sharing
        if sharing == "none" or (sharing == "onewriter" and not mount.read_only):
            return volume.spec.name
    return ""


def _order(spec: ServiceSpec) -> str:
    return spec.update_config.order if spec.update_config else ""


def replaces_tasks(old: Service, new: Service) -> bool:
    """Return whether an update may replace tasks: scaling and labels, say, go on while an earlier one
    waits."""
    joins = is_routed(old.spec.labels) != is_routed(new.spec.labels)
    return joins or task_spec(old) != task_spec(new) or old.spec.endpoint_spec != new.spec.endpoint_spec


def _takes_tasks(service: Service, node: Node) -> bool:
    """Whether the service may have a task there. A replicated one's waits for a node that is down."""
    if is_global(service):
        return not refusal(service, node)
    return node.spec.availability is not Availability.DRAIN and not unfit(task_spec(service), node)


def _full(spec: ServiceSpec, running: list[Task]) -> str:
    """Why the node has no room for one more task beside those of the service that run there, or ""."""
    taken = _fixed_ports(spec) & {port for task in running for port in host_ports(task)}
    if taken:
        protocol, number = min(taken)
        return f"its tasks publish port {number}/{protocol} of their nodes (mode=host)"
    placement = spec.task_template.placement
    limit = placement.max_replicas if placement else 0
    if running and 0 < limit <= len(running):
        return f"a node takes {limit} at most (--replicas-max-per-node)"
    return ""


def _fixed_ports(spec: ServiceSpec) -> set[HostPort]:
    return {
        (port.protocol or "tcp", port.published_port) for port in spec.ports if port.publish_mode == "host"
    }
