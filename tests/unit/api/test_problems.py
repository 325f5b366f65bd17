"""GET /shoal/problems is the one list, and the other routes only filter it."""

import asyncio

import pytest
from aiohttp import web

from cluster.errors import Unavailable
from cluster.objects import NodeStatus, Service, Task, TaskStatus
from cluster.rbac import CALLER, Caller, UserRole
from cluster.states import NodeState, TaskState
from cluster.values.stack_label import STACK
from manager.api.answer import answer
from manager.health import ClusterHealth, ManagerHealth, judge
from tests.unit.api.manager import Api

HEALTH = "/shoal/cluster/health"
FIELDS = {"Key", "Kind", "Subject", "Stack", "Severity", "Since", "Text", "Advice", "PartOf", "Affects"}


async def test_the_list_and_the_overview_have_the_same_rows(api: Api) -> None:
    await api.node("n2", "host2", status=NodeStatus(state=NodeState.DOWN, down_at=5))
    rows = await api.ok("GET", "/shoal/problems")
    (down,) = (each for each in rows if each["Key"] == "node/n2")
    assert down.keys() == FIELDS
    assert (down["Kind"], down["Subject"], down["Severity"], down["Since"]) == (
        "node-down",
        "host2",
        "critical",
        5,
    )
    overview = await api.ok("GET", "/shoal/overview")
    assert overview["ProblemDetails"] == rows
    assert f"{down['Text']} {down['Advice']}" in overview["Problems"]


async def unplaced(api: Api, name: str, stack: str) -> str:
    """Create a service whose task no node takes."""
    template = {"ContainerSpec": {"Image": "web"}, "Placement": {"Constraints": ["node.labels.a==b"]}}
    id = await api.service(name, Labels={STACK: stack}, TaskTemplate=template)
    service = api.manager.store.view().get(Service, id)
    assert service is not None
    await api.put(
        Task(
            id=f"{name}task",
            service_id=id,
            service_name=name,
            service_labels={STACK: stack},
            spec=service.spec.task_template,
            slot=1,
            desired_state=TaskState.RUNNING,
            status=TaskStatus(state=TaskState.PENDING, error="no suitable node"),
        )
    )
    return id


def team(stack: str) -> dict[str, str]:
    return {CALLER: Caller("ann", UserRole.VIEWER, (stack,)).header()}


async def subjects(api: Api, query: str = "", **headers: str) -> list[str]:
    return [each["Subject"] for each in await api.ok("GET", f"/shoal/problems?{query}", **headers)]


async def test_filters(api: Api) -> None:
    await api.node("n2", "host2", status=NodeStatus(state=NodeState.DOWN))
    await unplaced(api, "a_web", "a")
    await unplaced(api, "b_web", "b")
    assert await subjects(api, "kind=service-unplaced") == ["a_web", "b_web"]
    assert await subjects(api, "kind=node-down&severity=critical") == ["host2"]
    assert await subjects(api, "stack=b") == await subjects(api, "service=b_web") == ["b_web"]
    assert await subjects(api, "stack=a&stack=b") == ["a_web", "b_web"]
    for query, status in {"kind=x": 400, "severity=bad": 400, "knid=x": 400, "stack=c": 404}.items():
        assert (await api("GET", f"/shoal/problems?{query}"))[0] == status
    for query in ("stack=b", "service=b_web"):
        assert (await api("GET", f"/shoal/problems?{query}", **team("a")))[0] == 404


async def test_teams_that_ask_at_once_get_only_their_own(api: Api) -> None:
    await unplaced(api, "a_web", "a")
    await unplaced(api, "b_web", "b")
    before = await api.ok("GET", "/shoal/problems")
    lists = await asyncio.gather(*(subjects(api, "kind=service-unplaced", **team(e)) for e in "abab"))
    assert lists == [["a_web"], ["b_web"]] * 2
    after = await api.ok("GET", "/shoal/problems")
    assert [each["Since"] for each in after] == [each["Since"] for each in before]


async def test_explanations_have_their_service_s_problems(api: Api) -> None:
    id = await unplaced(api, "a_web", "a")
    await unplaced(api, "b_web", "b")
    for path in ("/shoal/services/a_web/explain", "/shoal/tasks/a_web.1/explain"):
        assert [each["Key"] for each in (await api.ok("GET", path))["ProblemDetails"]] == [f"service/{id}"]


@pytest.fixture
def managers_are_well(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    async def health() -> ClusterHealth:
        return judge("founder", {"founder": ""}, [ManagerHealth(id="founder", role="leader")], 0)

    monkeypatch.setattr(api.manager, "cluster_health", health, raising=False)


@pytest.mark.usefixtures("managers_are_well")
async def test_any_problem_but_planned_work_degrades_the_cluster_and_not_its_managers(api: Api) -> None:
    assert {each["Severity"] for each in await api.ok("GET", "/shoal/problems")} == {"info"}
    assert (await api.ok("GET", HEALTH))["Status"] == "healthy"
    await unplaced(api, "a_web", "a")
    health = await api.ok("GET", HEALTH)
    assert (health["Status"], len(health["Problems"])) == ("degraded", 1)
    assert health["ProblemDetails"] == await api.ok("GET", "/shoal/problems?stack=a")
    assert (await api.ok("GET", HEALTH, **team("b")))["Status"] == "healthy"
    assert (await api.ok("GET", f"{HEALTH}?managers=1"))["Status"] == "healthy"


@pytest.mark.usefixtures("managers_are_well")
@pytest.mark.parametrize("leader", ["answers", "refuses", "is lost", "hangs"])
async def test_a_follower_gives_the_leader_s_health_or_else_its_own(
    api: Api, monkeypatch: pytest.MonkeyPatch, leader: str
) -> None:
    async def forward(_: web.Request) -> web.Response:
        if leader == "is lost":
            raise Unavailable("no leader")
        if leader == "hangs":
            await asyncio.Event().wait()
        return answer({"Status": "the leader's"}) if leader == "answers" else web.Response(status=503)

    await unplaced(api, "a_web", "a")
    monkeypatch.setattr(api.manager, "leading", lambda: False)
    monkeypatch.setattr(api.manager, "forward", forward)
    if leader == "hangs":
        monkeypatch.setattr("manager.api.monitoring.health.LEADER_TIMEOUT_SECONDS", 0)
    health = await api.ok("GET", HEALTH)
    if leader == "answers":
        assert health["Status"] == "the leader's"
    else:
        assert [each["Subject"] for each in health["ProblemDetails"]] == ["a_web"]
        assert health["Status"] == "degraded"
        assert "can't know" in health["Advice"][-1]
