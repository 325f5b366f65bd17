"""What a worker shows of its cluster: its own tasks, what is wrong with them, and where the managers are."""

from collections.abc import AsyncIterator

import pytest
from aiohttp import web
from aiohttp.test_utils import TestClient, TestServer
from msgspec.structs import replace

from cluster.errors import Forbidden
from cluster.objects import ContainerStatus, Node, NodeDescription, Task, TaskStatus
from cluster.protocol.membership import Membership
from cluster.protocol.messages import LogChunk, LogRequest, ManagerAddress
from cluster.rbac import Caller, UserRole
from cluster.states import Role, TaskState
from manager.dispatcher.queries.observed import Observed
from manager.overview import Overviews
from shoal.daemon.api import overview
from shoal.daemon.api.overview import OwnOverview, own_view, with_managers
from shoal.daemon.manager.proxy import ManagerProxy
from worker.api.caller import ASKS

NODE = Node(id="n2", description=NodeDescription(hostname="host2"))
WORKER = Membership(
    node_id="n2",
    cluster_id="c",
    role=Role.WORKER,
    listen_address="0.0.0.0:2377",
    advertise_address="192.0.2.12:2377",
    data_path_address="192.0.2.12",
    managers=(ManagerAddress("n1", "192.0.2.11:2377"), ManagerAddress("n3", "[2001:db8::3]:2377")),
)


def assigned(name: str, status: TaskStatus, wanted: TaskState = TaskState.RUNNING) -> tuple[Task, TaskStatus]:
    """A task as its node's agent has it: what the managers sent, and what became of it."""
    task = Task(
        id=f"{name}id", service_id=f"{name}s", service_name=name, slot=1, node_id="n2", desired_state=wanted
    )
    return task, status


async def no_logs(_: LogRequest) -> AsyncIterator[LogChunk]:
    for chunk in ():
        yield chunk


async def test_tasks_that_should_run_here_and_do_not_are_told_with_their_reason() -> None:
    failed = TaskStatus(state=TaskState.FAILED, container=ContainerStatus(exit_code=3))
    tasks = [
        assigned("web", TaskStatus(state=TaskState.RUNNING)),
        assigned("crash", failed),
        assigned("old", TaskStatus(state=TaskState.SHUTDOWN), TaskState.SHUTDOWN),
    ]
    view = own_view(NODE, tasks)
    found = await Overviews().make(view, view, Observed(), "", 1, no_logs)
    standing = {row.name: (row.running, row.desired, bool(row.why)) for row in found.services}
    assert standing == {"web": (1, 1, False), "crash": (0, 1, True), "old": (0, 0, False)}
    (problem,) = found.problems
    assert "it failed (exit code 3)" in problem


async def test_a_job_has_the_state_of_its_last_run_here() -> None:
    task, done = assigned("dump", TaskStatus(state=TaskState.COMPLETE), TaskState.COMPLETE)
    task = replace(task, service_labels={"shoal.schedule": "* * * * *"}, job_iteration=2, created_at=1)
    earlier = replace(task, id="earlier", job_iteration=1), TaskStatus(state=TaskState.FAILED)
    view = own_view(NODE, [(task, done), earlier])
    shown = await Overviews().make(view, view, Observed(), "", 10**18, no_logs)
    assert ([row.job for row in shown.services], shown.problems) == (["done"], ())


def test_a_service_that_was_made_anew_while_its_last_task_ends() -> None:
    ends, status = assigned("web", TaskStatus(state=TaskState.RUNNING), TaskState.REMOVE)
    new = replace(ends, id="web2", service_id="new", desired_state=TaskState.RUNNING)
    view = own_view(NODE, [(ends, status), (new, status)])
    assert [task.id for task in view.all(Task)] == ["web2"]


async def test_the_way_to_the_rest_of_the_cluster() -> None:
    view = own_view(NODE, [])
    found = await Overviews().make(view, view, Observed(), "", 1, no_logs)
    told = with_managers(found, WORKER, "")
    assert told.note.endswith("Its managers show the whole cluster: 192.0.2.11, 2001:db8::3.")
    assert told.problems == found.problems
    lost = with_managers(found, WORKER, "no answer")
    assert lost.problems[0] == "This node has no connection to the managers: no answer."


async def test_only_who_may_see_the_whole_node_sees_it(monkeypatch: pytest.MonkeyPatch) -> None:
    class Own(OwnOverview):
        def __init__(self) -> None: ...

        async def make(self, membership: Membership, service: str) -> bytes:
            return f'"{membership.node_id} {service}"'.encode()

    caller = Caller("ann", UserRole.VIEWER)

    @web.middleware
    async def asked_by(request: web.Request, handler: web.RequestHandler) -> web.StreamResponse:
        ASKS.set(caller)
        try:
            return await handler(request)  # type: ignore[operator, no-any-return]
        except Forbidden as error:
            return web.Response(status=403, text=str(error))

    app = web.Application(middlewares=[asked_by])
    overview.routes(app, ManagerProxy(), lambda: WORKER, Own())
    async with TestClient(TestServer(app)) as client:
        answer = await client.get("/shoal/overview?service=web")
        assert await answer.json() == "n2 web"
        caller = Caller("bob", UserRole.OPERATOR, stacks=("shop",))
        assert (await client.get("/shoal/overview")).status == 403
