"""A plan warns of bind mounts whose source may be missing. Managers know of a node's files only what its
tasks have shown."""

from collections.abc import Collection, Iterator

from cluster import earlier_messages
from cluster.objects import Service, Task
from cluster.spec import TaskSpec
from cluster.states import TaskState
from manager.orchestrator.snapshot import age
from manager.replicated_volumes.problems import hostname
from manager.store import View

_EVERYWHERE = frozenset(("/", "/dev", "/etc", "/proc", "/run", "/sys", "/tmp", "/var", "/var/run"))  # noqa: S108
_SHOWN = 5


def doubtful_binds(before: View, after: View, ids: Collection[str]) -> Iterator[str]:
    """Yield a warning for each bind source of these services that is not known to exist where their new
    tasks would run."""
    for service in filter(None, (after.get(Service, id) for id in ids)):
        tasks = (task for task in after.tasks_of_service(service.id) if not task.desired_state.stops)
        nodes = {task.node_id for task in tasks if task.node_id and not _placed(before, task)}
        for source in sorted(_sources(service.spec.task_template) - _EVERYWHERE):
            exists = {node: _exists(before, node, source) for node in nodes}
            start = f"service {service.spec.name} binds {source}"
            if missing := _names(after, [node for node in nodes if exists[node] is False]):
                yield f"{start}, which was missing on {missing} when a task last tried: create it there first"
            if unknown := _names(after, [node for node in nodes if exists[node] is None]):
                yield (
                    f"{start}, and the managers can't see whether that exists on {unknown}: where it is "
                    "missing, tasks are rejected"
                )


def _placed(view: View, task: Task) -> bool:
    known = view.get(Task, task.id)
    return known is not None and known.status.state >= TaskState.ASSIGNED


def _sources(spec: TaskSpec) -> set[str]:
    """Return the paths of the node that must exist."""
    return {
        mount.source.rstrip("/") or "/"
        for mount in spec.mounts
        if mount.type in ("", "bind") and not (mount.bind_options and mount.bind_options.create_mountpoint)
    }


def _exists(view: View, node_id: str, source: str) -> bool | None:
    """Return whether the node's latest task that tried to bind a path found it; None if none has tried."""
    for task in sorted(view.tasks_on_node(node_id), key=age, reverse=True):
        missing = task.status.missing_path or earlier_messages.missing_bind_source(task.status.error)
        if missing.rstrip("/") == source:
            return False
        ran = task.running_at or task.status.state in (TaskState.RUNNING, TaskState.COMPLETE)
        if ran and source in _sources(task.spec):
            return True
    return None


def _names(view: View, node_ids: Collection[str]) -> str:
    names = sorted(hostname(view, id) for id in node_ids)
    return ", ".join(names[:_SHOWN]) + (f" and {len(names) - _SHOWN} more" if len(names) > _SHOWN else "")
