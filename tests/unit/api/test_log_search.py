"""GET /shoal/logs asks the nodes only for what the caller may see."""

import json

from cluster.objects import Task
from cluster.protocol.messages import LogChunk
from tests.unit.api.manager import Api
from tests.unit.api.users import ANN


async def test_a_team_searches_only_its_stacks(api: Api) -> None:
    id = await api.service("web")
    await api.node("w1", "host1")
    await api.put(Task(id="t1", slot=1, service_id=id, service_name="web", node_id="w1"))
    api.manager.chunks = [LogChunk(request=0, task_id="t1", timestamp=1, stream=1, data=b"Boom\n")]
    for who, names, task_ids, stacks in (({}, ["web.1.t1"], ("t1",), ()), (ANN, [], (), ("shop",))):
        content = await api.ok("GET", "/shoal/logs?service=web&text=boom", **who)
        assert [line["Task"] for line in map(json.loads, content.splitlines()) if "Task" in line] == names
        asked = api.manager.log_requests[-1]
        assert (asked.task_ids, asked.search.stacks) == (task_ids, stacks)


async def test_a_tail_is_left_to_the_nodes_only_where_it_hides_no_match(api: Api) -> None:
    await api.service("web")
    for query, tail in (("", -1), ("&tail=3", 3), ("&tail=3&text=a", -1), ("&tail=3&until=9", -1)):
        await api.ok("GET", f"/shoal/logs?service=web{query}")
        assert api.manager.log_requests[-1].tail == tail
