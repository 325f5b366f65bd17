"""The heartbeat period that the API shows is the one in force."""

from typing import Any

from cluster.seams import SECOND
from manager.dispatcher.liveness import heartbeat_period
from tests.unit.api.manager import Api


async def send_back(api: Api, **changes: Any) -> tuple[int, int]:
    """Update the settings as docker does. Return the period that is shown, and that of 200 nodes."""
    swarm = await api.ok("GET", "/swarm")
    await api.ok("POST", f"/swarm/update?version={swarm['Version']['Index']}", swarm["Spec"] | changes)
    shown = (await api.ok("GET", "/swarm"))["Spec"]["Dispatcher"]["HeartbeatPeriod"]
    return shown // SECOND, heartbeat_period(api.manager.store.view().cluster(), 200) // SECOND


async def test_five_seconds_mean_five_and_none_lets_the_managers_choose(api: Api) -> None:
    assert await send_back(api, Labels={"a": "b"}) == (1, 10)
    assert await send_back(api, Dispatcher={"HeartbeatPeriod": 5 * SECOND}) == (5, 5)
    assert await send_back(api, Labels={"a": "c"}) == (5, 5)
    assert await send_back(api, Dispatcher={}) == (1, 10)
