"""These decisions choose the task that a tunnel leads to, and whether the caller may enter it."""

from msgspec.structs import replace

from cluster.databases.dumps import dump_command, load_command
from cluster.errors import BadRequest, FailedPrecondition, Forbidden, NotFound, Unavailable
from cluster.objects import Node, Service, Task
from cluster.protocol.tunnels import RIGHT_FOR, TunnelRequest
from cluster.rbac import Caller
from cluster.states import NodeState, TaskState
from manager.rbac.task_secrets import Way, listed, obstacles, require, team_of
from manager.rbac.visible import may_see
from manager.store import View
from manager.task_versions import task_spec


def tasks_meant(view: View, caller: Caller, target: str) -> list[Task]:
    """Return the tasks of a service or a slot (`web.2`, `agent.NODE`), or the task with this id or name.

    Other stacks' do not exist for a team. Raises NotFound, BadRequest.
    """

    def seen(obj: Service | Task) -> bool:
        return not caller.stacks or may_see(obj, caller.stacks)

    def service_named(name: str) -> Service | None:
        service = view.get(Service, name) or view.by_name(Service, name)
        return service if service is not None and seen(service) else None

    if (service := service_named(target)) is not None:
        return list(filter(seen, view.tasks_of_service(service.id)))
    name, _, place = target.rpartition(".")
    if (service := service_named(name)) is not None:
        tasks = [task for task in view.tasks_of_service(service.id) if place in _places(view, task)]
        if tasks := list(filter(seen, tasks)):
            return tasks
        raise NotFound(f"service {name} has no task {target}: `shoal service ps {name}` shows its tasks")
    tasks = [task for task in (view.by_prefix(Task, place) if place else ()) if seen(task)]
    tasks = [task for task in tasks if not name or task.name == target]
    if len(tasks) > 1:
        raise BadRequest(f"task {target} is ambiguous ({len(tasks)} matches found)")
    if not tasks:
        raise NotFound(f"no service or task {target}: `shoal service ls` shows the services")
    return tasks


def _places(view: View, task: Task) -> tuple[str, ...]:
    if task.shown_slot is not None:
        return (str(task.shown_slot),)
    node = view.get(Node, task.node_id)
    return task.node_id, node.description.hostname if node else task.node_id


def choose(view: View, tasks: list[Task], request: TunnelRequest) -> tuple[Task, Node]:
    """Return the best task to enter, and its node: it stays, is fit, is the newest, has the first slot.

    Raises FailedPrecondition if none runs, or Unavailable if the request waits for one.
    """
    attach = request.purpose == "attach"  # it begins before the task does, so that no output is lost
    running = [task for task in tasks if attach or task.status.state is TaskState.RUNNING]
    if not running and request.purpose == "exec":  # to find out why it does not get ready
        running = [task for task in tasks if task.status.state is TaskState.STARTING and task.status.blocked]
    if not running and RIGHT_FOR[request.purpose] == "cp":  # to reach the volumes of a stopped service
        running = [task for task in tasks if _awaits_client(task)]
    if request.purpose == "forward":
        running = [task for task in running if not task.desired_state.stops]
    placed = [(task, node) for task in running if (node := view.get(Node, task.node_id)) is not None]
    reached = [(task, node) for task, node in placed if node.status.state is not NodeState.DOWN]
    if not reached:
        why = f"its node {placed[0][1].description.hostname} is down" if placed else "it has no running task"
        error = Unavailable if request.wait else FailedPrecondition
        names = {task.service_id: task.service_name for task in tasks} | {
            task.id: task.name for task in tasks
        }
        name = names.get(request.target) or request.target
        raise error(f"can't enter {name}: {why}; `shoal service explain` says more")
    return min(reached, key=lambda pair: _rank(pair[0]))


def _awaits_client(task: Task) -> bool:
    """Return whether a task is a one-off whose container is made, but has not started."""
    return task.one_off is not None and task.status.state is TaskState.READY and not task.desired_state.stops


def _rank(task: Task) -> tuple[bool, bool, int, int, str]:
    return task.desired_state.stops, not task.status.fit, -task.spec_version, task.slot, task.id


def check_entry(view: View, caller: Caller, task: Task, request: TunnelRequest) -> None:
    """Raise Forbidden if a task would give the caller secrets or power beyond its stack."""
    if request.purpose == "attach" and (task.one_off is None or task.one_off.user != caller.name):
        raise Forbidden(f"task {task.name} is no one-off of yours: `shoal run` starts one")
    if request.dump:
        _check_dump(view, task, request)
    require(view, caller, task, Way.ENTER)


def _check_dump(view: View, task: Task, request: TunnelRequest) -> None:
    """A deployer may replace a service's secrets or privileges by a dump command, which must not reach its
    old tasks."""
    service = view.get(Service, task.service_id)
    commands = (dump_command(service.spec), load_command(service.spec)) if service else ()
    if service is None or request.command not in filter(None, commands):
        raise Forbidden("the service or its command has changed meanwhile")
    author = team_of(view, task)
    updated = replace(task, spec=task_spec(service), service_labels=service.spec.labels or {})
    allowed = obstacles(view, author, updated, Way.ENTER)
    if lost := [need for need in obstacles(view, author, task, Way.ENTER) if need not in allowed]:
        raise Forbidden(f"its task still has {listed(lost)}, unlike the service: finish the update")
