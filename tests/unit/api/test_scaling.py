"""Services whose load decides how many tasks they have, as clients of the API see them."""

from typing import Any

import pytest

from cluster.objects import Service
from manager.autoscaler.autoscaler import scale
from manager.autoscaler.decide import Decision
from tests.unit.api.manager import Api

LABELS = {"shoal.scale.max": "9", "shoal.scale.min": "2", "shoal.scale.cpu": "70%"}


def mode(tasks: int | None) -> dict[str, Any]:
    return {"Replicated": {} if tasks is None else {"Replicas": tasks}}


async def read(api: Api) -> tuple[dict[str, Any], int]:
    """The service, and how many tasks it has."""
    found = await api.ok("GET", "/services/web")
    return found, found["Spec"]["Mode"]["Replicated"]["Replicas"]


async def write(api: Api, **changes: Any) -> list[str]:
    """Update it as clients do, who read it first; the warnings."""
    found, _ = await read(api)
    path = f"/services/web/update?version={found['Version']['Index']}"
    return (await api.ok("POST", path, found["Spec"] | changes))["Warnings"] or []


async def scaled(api: Api, tasks: int) -> None:
    """As the autoscaler writes it: nothing else changes."""
    service = api.manager.store.view().by_name(Service, "web")
    assert service is not None
    decision = Decision(tasks, "much to do", ())
    await api.manager.store.update(lambda tx: scale(tx, service, decision))


async def test_a_new_version_of_the_file_does_not_undo_what_the_load_did(api: Api) -> None:
    await api.service(Labels=LABELS)
    assert (await read(api))[1] == 2, "its least"
    await scaled(api, 7)
    assert await write(api, Mode=mode(None)) == []
    assert (await read(api))[1] == 7
    (warning,) = await write(api, Mode=mode(3))
    assert warning.startswith("service web keeps 7 replicas, not 3, because it is autoscaled.")
    assert (await read(api))[1] == 7
    assert await write(api, Mode=mode(3), Labels=LABELS | {"shoal.scale.max": "5"})
    assert (await read(api))[1] == 5
    assert await write(api, Mode=mode(0)) == []
    assert (await read(api))[1] == 0
    assert await write(api, Mode=mode(4)) == []
    assert (await read(api))[1] == 4
    assert await write(api, Mode=mode(1), Labels={}) == []
    assert (await read(api))[1] == 1


async def test_a_roll_back_returns_to_the_last_version_not_to_its_number_of_tasks(api: Api) -> None:
    await api.service(Labels=LABELS)
    template = {"ContainerSpec": {"Image": "nginx:2"}}
    await write(api, TaskTemplate=template)
    await scaled(api, 7)
    found, _ = await read(api)
    await api.ok("POST", f"/services/web/update?version={found['Version']['Index']}&rollback=previous", {})
    found, tasks = await read(api)
    assert (found["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"], tasks) == ("nginx:1.27", 7)


async def test_a_plan_and_an_explanation_know_whose_decision_it_is(api: Api) -> None:
    id = await api.service(Labels=LABELS)
    await scaled(api, 7)
    found, _ = await read(api)
    plan = await api.ok("POST", "/shoal/plan", {"Services": [found["Spec"] | {"Mode": mode(3)}]})
    assert plan["Services"][0]["Action"] == "keep"
    api.manager.board.reasons["autoscaler"][id] = "its tasks use 90% of their CPUs, and 70% are aimed at"
    told = await api.ok("GET", "/shoal/services/web/explain")
    assert told["Next"] == [
        "It is scaled between 2 and 9 tasks, depending on its load: "
        "its tasks use 90% of their CPUs, and 70% are aimed at."
    ]
    overview = await api.ok("GET", "/shoal/overview")
    assert overview["Services"][0]["Load"].startswith("Its tasks use 90%")


@pytest.mark.parametrize("labels", [{"shoal.scale.max": "9"}, {"shoal.scale.cpu": "70%"}])
async def test_labels_that_mean_nothing_are_refused(api: Api, labels: dict[str, str]) -> None:
    body = {"Name": "web", "TaskTemplate": {"ContainerSpec": {"Image": "nginx"}}, "Labels": labels}
    status, answer = await api("POST", "/services/create", body)
    assert status == 400
    assert "label shoal.scale." in answer["message"]
