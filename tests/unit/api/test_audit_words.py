"""The audit log tells each changed label by itself, in bounded room, and no command's arguments."""

from typing import Any

import pytest

from cluster.objects import Service
from cluster.spec import ContainerSpec, ServiceSpec, TaskSpec
from manager.audit.records import describe_change
from tests.unit.api.manager import Api, service_body


def service(labels: dict[str, str], **container: Any) -> Service:
    template = TaskSpec(container_spec=ContainerSpec(**container))
    return Service(id="s", spec=ServiceSpec(labels=labels, task_template=template))


def test_each_label_is_told_by_itself() -> None:
    same = {"about": "x" * 500}
    old, new = {**same, "gone": "1", "team": "a"}, {**same, "team": "b", "shoal.http.path": "/api"}
    assert list(describe_change(service(old), service(new))) == [
        "Labels.shoal.http.path: null → /api",
        "Labels.gone: 1 → null",
        "Labels.team: a → b",
    ]


def test_long_values_are_shown_where_they_differ() -> None:
    old, new = (service({"rule": "x" * 500 + end}) for end in "ab")
    assert list(describe_change(old, new)) == [f"Labels.rule: …{'x' * 20}a → …{'x' * 20}b"]


@pytest.mark.parametrize("key", ["shoal.container.post-start", "shoal.container.pre-stop", "shoal.ready.cmd"])
def test_commands_in_labels_are_not_shown(key: str) -> None:
    none, one, other = service({}), service({key: "login hunter2"}), service({key: "login hunter3"})
    for old, new in ((none, one), (one, other), (other, none)):
        assert list(describe_change(old, new)) == [f"Labels.{key} changed"]


async def test_a_record_is_small_and_many_labels_hide_nothing_that_acts(api: Api) -> None:
    await api.service("web")
    labels = {f"{number}{'🐟' * 200}": "🐟" * 200 for number in range(50)} | {"shoal.priority": "1"}
    container = {"Image": "other", "Env": [f"NAME_{number}=1" for number in range(5000)]}
    body = service_body("web", Labels=labels, TaskTemplate={"ContainerSpec": container})
    await api.ok("POST", f"/services/web/update?version={api.index}", body)
    found = (await api.ok("GET", "/shoal/audit"))[-1]["Differences"]
    assert found[0] == "TaskTemplate.ContainerSpec.Image: nginx:1.27 → other"
    assert found[2] == "Labels.shoal.priority: null → 1"
    assert found[-1] == f"and {53 - len(found[:-1])} more"
    assert len("".join(found[:-1]).encode()) <= 4096


def test_a_change_of_a_stacks_service_begins_with_its_image() -> None:
    stack = {"com.docker.stack.namespace": "shop", "about": "x" * 500}
    old, new = (service({**stack, "com.docker.stack.image": image}, image=image) for image in ("v1", "v2"))
    assert list(describe_change(old, new)) == [
        "TaskTemplate.ContainerSpec.Image: v1 → v2",
        "Labels.com.docker.stack.image: v1 → v2",
    ]
