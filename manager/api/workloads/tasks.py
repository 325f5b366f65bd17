"""/tasks lists and inspects tasks."""

from collections.abc import Callable, Iterable
from collections.abc import Set as AbstractSet

from aiohttp import web

from cluster.api.filters import Filters
from cluster.api.request import parse_filters
from cluster.engine_json import task_json
from cluster.errors import InvalidArgument, NotFound
from cluster.objects import Network, Node, Service, Task
from cluster.states import TaskState
from cluster.values.stack_label import STACK
from manager.admission.lookup import find_node, find_service, find_task
from manager.api.answer import answer, encoded_answer
from manager.api.caller import caller
from manager.api.encoded import ENCODED, OF_TASKS
from manager.api.reads import read, seen
from manager.api.workloads.services import up_to_date
from manager.explain.ports import Notices
from manager.orchestrator.task_labels import SPARE
from manager.rbac.task_secrets import shown_to
from manager.store import View

_FILTERS = frozenset({"desired-state", "id", "label", "name", "node", "service", "_up-to-date", "runtime"})
_DESIRED = {state.word: state for state in TaskState}


async def list_tasks(request: web.Request) -> web.Response:
    """GET /tasks."""
    filters = parse_filters(request, _FILTERS)
    desired = {_DESIRED[word] for word in filters.words("desired-state", _DESIRED)}
    fresh = filters.boolean("_up-to-date")
    whole, who = (await read(request)).view, caller(request)
    view, encoded = seen(request, whole), request.app[ENCODED]

    def made() -> bytes:
        tasks = [task for task in _candidates(view, filters) if not (task.pulls_for or _past(view, task))]
        if filters:
            tasks = [task for task in tasks if _listed(view, task, filters, desired, fresh)]
        return encoded.tasks(view, [shown_to(whole, who, task) for task in tasks])

    reader = (who.name, who.role) if view.one_offs() else None  # a team's view has tables of its own
    key = ("tasks", request.query.get("filters", ""), reader)
    return encoded_answer(await encoded.answer(key, view, OF_TASKS, made))


def _past(view: View, task: Task) -> bool:
    """Whether a task has ended, and its service is gone: it is about to be removed.

    `docker stack rm --detach=false` counts the ended, and waits for ever if they vanish meanwhile.
    """
    ended = task.status.state > TaskState.RUNNING
    return ended and bool(task.service_id) and view.get(Service, task.service_id) is None


def _listed(
    view: View, task: Task, filters: Filters, desired: AbstractSet[TaskState], fresh: bool | None
) -> bool:
    return (
        filters.prefix("id", task.id)
        and filters.prefix("name", task.name, task.service_name)
        and (not filters.get("label") or filters.swarm_labels(_labels(view, task)))
        and filters.exact("runtime", task.spec.runtime or "container", task.spec.runtime)
        and (not desired or task.desired_state in desired)
        and (fresh is None or up_to_date(view, task) == fresh)
    )


def _labels(view: View, task: Task) -> dict[str, str]:
    """Return the labels that a task is found by: it carries only some of its service's."""
    service = view.get(Service, task.service_id)
    labels = (service.spec.labels if service is not None else None) or {}
    whole = sum(len(key) + len(value) for key, value in labels.items()) <= SPARE
    return task.service_labels if whole else {**labels, **task.service_labels}


async def inspect_task(request: web.Request) -> web.Response:
    """GET /tasks/{id}."""
    whole = (await read(request)).view
    view = seen(request, whole)
    task = shown_to(whole, caller(request), find_task(view, request.match_info["id"]))
    return answer(
        task_json(
            Notices(view).told(task), lambda id: view.get(Network, id), lambda id: view.get(Service, id)
        )
    )


def _candidates(view: View, filters: Filters) -> Iterable[Task]:
    """Tasks of the services, nodes or stack asked for, from the indexes; what doesn't exist has none."""
    nodes = _ids(view, find_node, filters["node"]) if filters.get("node") else None
    if filters.get("service"):
        services = _ids(view, find_service, filters["service"])
        tasks = [t for id in services for t in view.tasks_of_service(id)]
        return [task for task in tasks if nodes is None or task.node_id in nodes]
    if nodes is not None:
        return [task for id in nodes for task in view.tasks_on_node(id)]
    if stack := filters.label_value(STACK):
        # A task that has no label of a stack is found by its service's: see `_labels`.
        of_services = (t for each in view.of_stack(Service, stack) for t in view.tasks_of_service(each.id))
        return [*view.of_stack(Task, stack), *(t for t in of_services if STACK not in t.service_labels)]
    return view.all(Task)


def _ids(view: View, find: Callable[[View, str], Service | Node], values: Iterable[str]) -> list[str]:
    """Return the ids of the services or nodes meant. Unlike in dockerd, a removed one is no error: its tasks
    may still be there. Raises InvalidArgument for an ambiguous prefix."""
    ids: dict[str, None] = {}
    for value in values:
        if not value and find is find_node:
            raise InvalidArgument("invalid filter 'node=': give a node id or hostname")
        try:
            ids[find(view, value).id] = None
        except NotFound:
            ids[value] = None
    return list(ids)
