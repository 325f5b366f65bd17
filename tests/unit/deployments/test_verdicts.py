"""A client's wait for a service goes by the managers' verdict."""

import asyncio

from msgspec.structs import replace

from cluster.objects import Task
from shoal.client.convergence import Convergence
from shoal.client.engine.requests import Engine
from shoal.client.observing import observe_all
from tests.unit.deployments.live import Live, migration, service
from tests.unit.deployments.shop import ONCE, running


async def look(live: Live, name: str = "web") -> Convergence:
    engine = Engine(f"tcp://127.0.0.1:{live.api.client.port}")
    return await asyncio.to_thread(observe_all, engine, {name: live.service(name).id}, proven=True)


async def test_a_service_is_ready_when_it_runs_and_proven_later(live: Live) -> None:
    await live.post(service("web", "slow", replicas=2, Spec={"Labels": {"shoal.ready.ports": "80"}}))
    seen = []
    for seconds in (5, 23, 5):
        await live.run(seconds)
        state = await look(live)
        seen.append((state.ready, state.done, state.unproven, state.running, state.wanted))
    assert seen == [(False, False, False, 0, 2), (True, True, True, 2, 2), (True, True, False, 2, 2)]


async def test_a_busy_task_counts_and_an_unhealthy_one_does_not(live: Live) -> None:
    await live.deploy(service("web"))
    live.silent = {"host1", "host2"}
    for field, done in (("ready", True), ("healthy", False)):
        task = live.view.get(Task, running(live, "v1")[0].id)
        changed = replace(task, status=replace(task.status, **{field: False}))
        await live.store.update(lambda tx, changed=changed: tx.update(changed))
        assert (await look(live)).done is done


async def test_a_wait_ends_for_what_needs_a_person(live: Live) -> None:
    canary = {"Labels": {"shoal.release.canary": "1"}}
    await live.deploy(service("web", replicas=3, Spec=canary), migration(), Defaults="plain")
    await live.deploy(service("web", "v2", replicas=3, Spec=canary), service("once", "crash", Template=ONCE))
    assert "waits for `shoal canary promote shop_web`" in (await look(live)).stuck
    assert (await look(live, "once")).stuck.endswith("its restart policy allows no further attempt")
    assert (await look(live, "migrate")).done
