"""A packet's way, asked of the node that runs its sender."""

import pytest

from cluster.protocol.diagnosis import NodeReport, TraceQuery
from tests.unit.api.manager import Api
from tests.unit.api.running_tasks import running

WAY = {"Arrives": True, "Summary": "Nothing in the way."}


@pytest.fixture(autouse=True)
async def tasks(api: Api) -> None:
    """Two tasks of web, on two nodes."""
    await api.node("n1", "host1")
    await api.node("n2", "host2")
    await api.service("web")
    await running(api, "web", 1, node="n1")
    await running(api, "web", 2, node="n2")


@pytest.mark.parametrize(("source", "node"), [("web", "n1"), ("web.2", "n2"), ("web2", "n2")])
async def test_the_node_of_a_service_or_task_is_asked(api: Api, source: str, node: str) -> None:
    api.manager.report = NodeReport(trace=WAY)
    assert await api.ok("GET", f"/shoal/network/trace?from={source}&to=db:5432&protocol=udp&probe=1") == WAY
    query = TraceQuery(source=source, destination="db:5432", protocol="udp", probe=True)
    assert api.manager.traced == [(node, query)]


@pytest.mark.parametrize(
    ("report", "status", "words"),
    [
        (None, 503, "node host1, where web runs, can't be asked: it has no connection to the managers"),
        (NodeReport(), 503, "node host1, where web runs, can't be asked: its version of Shoal is older"),
        (NodeReport(refused="invalid destination"), 400, "invalid destination"),
    ],
)
async def test_what_a_node_can_not_tell(api: Api, report: NodeReport | None, status: int, words: str) -> None:
    api.manager.report = report
    found, answer = await api("GET", "/shoal/network/trace?from=web&to=db")
    assert found == status
    assert words in answer["message"]


async def test_who_runs_nowhere_is_not_found(api: Api) -> None:
    assert (await api("GET", "/shoal/network/trace?from=db&to=web"))[0] == 404
    assert api.manager.traced == []
