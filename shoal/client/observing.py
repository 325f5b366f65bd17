"""Asks the engine how far services are on the way to their specs."""

from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace

from cluster.errors import NotFound, ShoalError
from shoal.client.answers import NodeJson, ReadinessJson, ServiceJson, TaskJson
from shoal.client.convergence import Convergence, combined, measure
from shoal.client.engine.requests import Engine, log_frames
from shoal.client.task_ends import is_job, is_retired, newest_tasks, slot_key

LAST_LINES = 20
_NO_ROUTE = (403, 404, 405, 501)


def get_service(engine: Engine, service_id: str) -> ServiceJson:
    """Return one service. Raises EngineError if there is none."""
    service: ServiceJson = engine.get(f"/services/{service_id}")
    return service


def list_services(engine: Engine, filters: Mapping[str, list[str]]) -> list[ServiceJson]:
    """Return the services that match."""
    services: list[ServiceJson] = engine.get("/services", filters=filters)
    return services


def list_tasks(engine: Engine, filters: Mapping[str, list[str]]) -> list[TaskJson]:
    """Return the tasks that match."""
    tasks: list[TaskJson] = engine.get("/tasks", filters=filters)
    return tasks


def nodes_by_id(engine: Engine) -> dict[str, NodeJson]:
    """Return all nodes."""
    nodes: list[NodeJson] = engine.get("/nodes")
    return {node["ID"]: node for node in nodes}


def service_and_tasks(engine: Engine, service_id: str) -> tuple[ServiceJson, list[TaskJson]]:
    """Return a service with its status, and the tasks of its present spec.

    A task from before a rollback has that spec, too; it is left out while its slot has a newer one of
    another.
    """
    matching: list[ServiceJson] = engine.get("/services", filters={"id": [service_id]}, status=True)
    service = matching[0] if matching else get_service(engine, service_id)
    tasks = list_tasks(engine, {"service": [service_id], "_up-to-date": ["true"]})
    if is_job(service) or not any(map(is_retired, newest_tasks(service, tasks).values())):
        return service, tasks
    ids = {task["ID"] for task in tasks}
    newest = newest_tasks(service, list_tasks(engine, {"service": [service_id]}))
    current = {key for key, task in newest.items() if task["ID"] in ids}
    return service, [task for task in tasks if not is_retired(task) or slot_key(service, task) in current]


@contextmanager
def naming_removal(name: str) -> Iterator[None]:
    """Turn the engine's "not found" for an awaited service into an error that says what happened."""
    try:
        yield
    except ShoalError as error:
        if error.status != NotFound.status:
            raise
        raise NotFound(f"service {name} was removed while this command waited for it") from error


def observe(
    engine: Engine,
    service_id: str,
    *,
    rollback: bool = False,
    proven: bool = False,
    past: Collection[str] = (),
) -> Convergence:
    """Return the service's current convergence, or that of its rollback if one was asked for.

    With `proven`, it also says whether the service has yet to show that it keeps running.

    Raises:
        EngineError: the service is gone, or the cluster can't answer.
    """
    verdict = _verdict(engine, service_id)  # first, so that an update that fails meanwhile is seen
    service, tasks = service_and_tasks(engine, service_id)
    state = measure(service, tasks, nodes_by_id(engine), rollback=rollback, past=past)
    if verdict is None:
        return state
    return replace(
        state,
        ready=verdict["Ready"],
        wanted=verdict["Wanted"],
        running=verdict["Reached"],
        stuck=verdict["Stuck"],
        holds=(hold,) if (hold := verdict.get("Hold")) else (),
        unproven=proven and verdict["Ready"] and not verdict["Proven"],
    )


def _verdict(engine: Engine, service_id: str) -> ReadinessJson | None:
    """Return the managers' verdict; None from dockerd, or if a proxy bars the route."""
    try:
        verdict: ReadinessJson = engine.get(f"/shoal/services/{service_id}/readiness")
    except ShoalError as error:
        if error.status not in _NO_ROUTE:
            raise
        return None
    return verdict


def observe_all(engine: Engine, services: Mapping[str, str], *, proven: bool = False) -> Convergence:
    """Return the convergence of several services together; `services` maps names to ids."""
    states = {}
    for name, service_id in services.items():
        with naming_removal(name):
            states[name] = observe(engine, service_id, proven=proven)
    return combined(states)


def had_container(task: TaskJson) -> bool:
    """Return whether a task has got so far that it may have a log."""
    return bool((task["Status"].get("ContainerStatus") or {}).get("ContainerID"))


def log_tail(engine: Engine, task: TaskJson) -> list[str]:
    """Return the last lines of a task's log. Raises ShoalError."""
    if not had_container(task):
        return []
    query = {"stdout": True, "stderr": True, "tail": LAST_LINES}
    with engine.stream("GET", f"/tasks/{task['ID']}/logs", query=query) as response:
        terminal = task["Spec"]["ContainerSpec"].get("TTY")
        data = response.read() if terminal else b"".join(part for _, part in log_frames(response))
    return data.decode(errors="replace").splitlines()[-LAST_LINES:]
