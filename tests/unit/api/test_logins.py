"""A stored login goes only to the registry that it was given for."""

import base64
import json
import random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.objects import Service, Task
from cluster.values.logins import bound, login_for, registry_of
from cluster.values.reference import Reference
from manager.orchestrator.snapshot import TaskFactory
from worker.agent.execution.task_images import credential


def login(**fields):
    return base64.urlsafe_b64encode(json.dumps({"username": "admin", **fields}).encode()).decode()


def spec(image):
    return {"Name": "web", "TaskTemplate": {"ContainerSpec": {"Image": image}}}


def stored(api):
    (service,) = api.manager.store.view().all(Service)
    return service


async def update(api, image, auth="", query=""):
    path = f"/services/web/update?version={stored(api).version}{query}"
    return (await api.ok("POST", path, spec(image), **{"X-Registry-Auth": auth}))["Warnings"] or []


def is_sent(api):
    """Whether the registry of the service's image hears the login. Manager and node each see to it alone."""
    service = stored(api)
    by_manager = TaskFactory(random.Random(1)).new_task(service, 0).registry_auth
    unchecked = Task(id="t", spec=service.spec.task_template, registry_auth=service.registry_auth)
    by_node = credential(unchecked, Reference.parse(unchecked.spec.image))
    assert bool(by_manager) == bool(by_node)
    return bool(by_node)


@pytest.mark.parametrize(
    "auth", [login(), login(serveraddress=""), login(ServerAddress="https://a.example/v2/")]
)
async def test_a_login_does_not_follow_the_image_to_another_registry(api, auth):
    await api.ok("POST", "/services/create", spec("a.example/app:1"), **{"X-Registry-Auth": auth})
    assert is_sent(api)
    (warning,) = await update(api, "b.example/app:1")
    assert "is for a.example" in warning
    assert not is_sent(api)
    assert await update(api, "a.example:443/app:2") == []
    assert is_sent(api)


async def test_a_rollback_does_not_take_the_new_registry_s_login_along(api):
    await api.ok("POST", "/services/create", spec("a.example/app:1"))
    await update(api, "b.example/app:1", login())
    assert is_sent(api)
    await update(api, "b.example/app:1", query="&rollback=previous")
    assert not is_sent(api)


@pytest.mark.parametrize(
    ("server", "image", "sent"),
    [
        ("https://index.docker.io/v1/", "nginx", True),
        ("registry-1.docker.io", "docker.io/team/app", True),
        ("docker.io", "index.docker.io/team/app", True),
        ("https://index.docker.io/v1/", "a.example/nginx", False),
        ("A.example", "a.example/app", True),
        ("a.example:5000", "a.example:5001/app", False),
        ("a.example", "a.example.org/app", False),
        ("[::1]:5000", "[::1]:5000/app", True),
    ],
)
def test_a_registry_is_known_in_each_spelling(server, image, sent):
    assert bool(login_for(login(serveraddress=server), image)) is sent


@given(st.dictionaries(st.text(), st.text() | st.integers() | st.none()))
def test_a_bound_login_stays_bound(fields):
    first = bound(login(**fields), "a.example/app")
    assert registry_of(first)
    assert bound(first, "b.example/app") == first


async def test_a_rollback_brings_back_the_earlier_registry_s_login(api):
    await api.ok(
        "POST", "/services/create", spec("a.example/app:1"), **{"X-Registry-Auth": login(username="a")}
    )
    api.manager.registry.push("b.example/app:1")
    await update(api, "b.example/app:1", login(username="expired"))
    await update(api, "b.example/app:1", login(username="b"))
    for name in "aba":
        assert await update(api, "b.example/app:1", query="&rollback=previous") == []
        task = TaskFactory(random.Random(1)).new_task(stored(api), 0)
        assert credential(task, Reference.parse(f"{name}.example/app:1")).username == name
    assert len(stored(api).former_logins) == 1
