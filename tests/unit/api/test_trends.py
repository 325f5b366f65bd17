"""GET /shoal/trends sums up what the caller sees."""

from cluster.objects import Node
from cluster.protocol.usage import NodeUsage, RequestUsage, TaskUsage
from cluster.rbac import CALLER, Caller, UserRole
from cluster.seams import SECOND
from cluster.values.stack_label import STACK
from manager.dispatcher.queries.observed import Observed
from manager.dispatcher.queries.usages import Usages
from manager.trends.day import Sample
from tests.unit.api.manager import Api
from tests.unit.api.running_tasks import running


async def test_a_team_sees_only_its_own_trends_and_marks(api: Api) -> None:
    node = next(iter(api.manager.store.view().all(Node))).id
    samples = {node: Sample(8, requests=9)}
    for stack, cpu in (("a", 1), ("b", 2)):
        template = {"ContainerSpec": {"Image": "web"}}
        spec = {"Name": f"{stack}_web", "Labels": {STACK: stack}, "TaskTemplate": template}
        samples[(await api.ok("POST", "/services/create", spec))["ID"]] = Sample(cpu)
    api.manager.day.add(api.manager.clock.now(), samples)
    team = {CALLER: Caller("ann", UserRole.VIEWER, ("a",)).header()}

    async def shown(query: str, **who: str) -> tuple[float, list[str]]:
        found = await api.ok("GET", f"/shoal/trends?{query}", **who)
        return max(each or 0 for each in found["CPU"]), [mark["Service"] for mark in found["Marks"]]

    assert await shown("") == (3, ["a_web", "b_web"])
    assert await shown("stack=b") == await shown("service=b_web") == (2, ["b_web"])
    assert await shown("", **team) == (1, ["a_web"])
    assert await shown("stack=b", **team) == (0, [])
    assert (await api("GET", "/shoal/trends?service=b_web", **team))[0] == 404
    assert 9 in (await api.ok("GET", f"/shoal/trends?node={node}"))["Requests"]
    assert (await api.ok("GET", f"/shoal/trends?node={node}", **team))["Requests"] == []
    assert (await api("GET", "/shoal/trends?stack=a&service=a_web"))[0] == 400


async def test_a_service_has_figures_before_the_recorders_first_sample(api: Api) -> None:
    await api.node("n1", "host1")
    web = await api.service("web")
    await running(api, "web", 1)
    usages = Usages(api.manager.clock)
    for seconds in (1, 3):
        tasks = {"web1": TaskUsage(cpu=seconds * SECOND // 2, memory=100)}
        requests = {web: RequestUsage(10 * seconds, seconds)}
        usages.answered("n1", NodeUsage(at=seconds * SECOND, tasks=tasks, requests=requests))
    api.manager.known = Observed(used=usages.look({}))
    for query in ("", "service=web"):
        trends = await api.ok("GET", f"/shoal/trends?{query}")
        assert [trends[key][-1] for key in ("CPU", "Memory", "Requests", "Errors")] == [0.5, 100, 10, 1]
    assert not any(api.manager.day.total(api.manager.clock.now()).cpu), "looking records nothing"
