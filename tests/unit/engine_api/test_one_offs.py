"""A node shows a one-off's arguments, variables and output only to its user and to admins."""

from contextvars import ContextVar

import pytest

from cluster.objects import OneOff, Task
from cluster.rbac import Caller, UserRole
from cluster.values.container_ids import container_id
from tests.unit.engine_api.conftest import Api
from worker.agent.execution.container import task_labels
from worker.api.container import one_offs
from worker.api.http import RULES
from worker.model.container import ContainerConfig

MARK = "s3cr3t"
REFUSED = {"GET /containers/{}/logs", "GET /containers/{}/top"}
SHOWING = {"GET /containers/json", "GET /containers/{}/json", "GET /system/df"}
SILENT = {"stats", "changes", "checkpoints"}
"""These routes of a container tell only of its resources and the names of its files."""


async def test_each_route_below_admin_hides_or_refuses(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    task = Task(id="t", service_name="web", one_off=OneOff(user="kim"))
    fields = {
        "args": ("sleep", "1000", MARK),
        "env": (f"KEY={MARK}",),
        "labels": task_labels(task),
        "stdin_once": True,
    }
    image = {"layers": (), "image_name": "app", "image_id": "sha256:" + "ab" * 32}
    await api.runtime.create(ContainerConfig(id=container_id("t"), name=task.name, **fields, **image))
    await api.runtime.start_container(container_id("t"))

    async def ask(route: str, caller: Caller) -> tuple[int, bool]:
        monkeypatch.setattr(one_offs, "ASKS", ContextVar("asks", default=caller))
        status, answer = await api(*route.replace("{}", task.name).split(), stdout="1")
        return status, MARK in str(answer)

    open_routes = {route for route, rule in api.client.app[RULES].items() if rule.role < UserRole.ADMIN}
    of_containers = {route for route in open_routes if route.startswith("GET /containers/")}
    assert {route.rpartition("/")[2] for route in of_containers - REFUSED - SHOWING} == SILENT
    olga = Caller("olga", UserRole.OPERATOR)
    for route in REFUSED:
        assert await ask(route, olga) == (403, False)
    for route in SHOWING:
        assert await ask(route, olga) == (200, False)
        assert await ask(route, Caller("kim", UserRole.VIEWER)) == await ask(route, Caller()) == (200, True)
