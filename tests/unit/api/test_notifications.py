"""A webhook hears once of a problem's beginning and once of its end, whoever leads."""

from types import SimpleNamespace

from aiohttp import web
from aiohttp.test_utils import TestServer
from msgspec.structs import replace

from cluster.objects import Node, NodeStatus
from cluster.objects.formats import NEWEST_FORMAT
from cluster.seams import SECOND
from cluster.states import NodeState
from manager.controller.board import Board
from manager.dispatcher.observed import Observed
from manager.notifications.notifier import Notifier

PATH = "/shoal/notifications"


async def test_a_flapping_node_is_told_of_twice_across_leaders_and_failed_deliveries(api):
    heard, statuses, time, store = [], [500], [SECOND], api.manager.store
    clock = SimpleNamespace(now=lambda: time[0], monotonic=lambda: time[0])

    async def hook(request):
        said = await request.json()
        if statuses:
            return web.Response(status=statuses.pop())
        heard.extend(kind for kind in ("began", "ended") for each in said[kind] if each["key"] == "node/n")
        return web.Response()

    async def new_leader_sees(state, seconds):
        status = NodeStatus(state=state)
        await store.update_retrying(lambda tx: tx.update(replace(tx.get(Node, "n"), status=status)))
        notifier = Notifier(store, clock, SimpleNamespace(observed=Observed, logs=None), Board())
        for _ in range(seconds // 5):
            await notifier.look()
            time[0] += 5 * SECOND

    app = web.Application()
    app.router.add_post("/hush", hook)
    await store.update_retrying(lambda tx: tx.update(replace(tx.cluster(), format=int(NEWEST_FORMAT))))
    await store.update_retrying(lambda tx: tx.create(Node(id="n")))
    assert (await api("POST", PATH, {"Name": "ops", "URL": "nowhere"}))[0] == 400
    async with TestServer(app) as server:
        await api.ok("POST", PATH, {"Name": "ops", "URL": str(server.make_url("/hush"))})
        for state in (NodeState.DOWN, *(NodeState.DOWN, NodeState.READY) * 4):
            await new_leader_sees(state, 60)
        assert heard == ["began", "ended", "began"]
        await new_leader_sees(NodeState.READY, 700)
        assert heard == ["began", "ended", "began", "ended"]
        for path in (PATH, "/shoal/audit", "/swarm"):
            assert "hush" not in str(await api.ok("GET", path))
        await api.ok("DELETE", f"{PATH}/ops")
    assert await api.ok("GET", PATH) == []
