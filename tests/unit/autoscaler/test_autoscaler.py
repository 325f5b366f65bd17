"""The autoscaler at work: whom it asks, what it writes, and what it leaves alone."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import suppress

import pytest
from msgspec.structs import replace

from cluster.extensions.autoscaling import Scaling
from cluster.objects import (
    AuditRecord,
    EngineDescription,
    Node,
    NodeDescription,
    Service,
    UpdateStatus,
)
from cluster.protocol.usage import NodeUsage, TaskUsage
from cluster.spec import Limits, ResourceRequirements, ServiceSpec, TaskSpec
from cluster.states import Role, UpdateState
from manager.autoscaler import Activator
from manager.autoscaler.loads import Meter
from tests.fakes.clock import settle
from tests.unit.autoscaler.cluster import Cluster


@pytest.fixture
async def cluster() -> AsyncIterator[Cluster]:
    cluster = Cluster()
    engine = EngineDescription(knows=(AuditRecord.kind,))
    manager = Node(id="n1", role=Role.MANAGER, description=NodeDescription(engine=engine))
    await cluster.store.update(lambda tx: tx.create(manager))
    activator = Activator(cluster.store, cluster.clock, cluster.visits)
    running = asyncio.gather(cluster.scaler.run(), activator.run(cluster.scaler.board))
    yield cluster
    running.cancel()
    with suppress(asyncio.CancelledError):
        await running


async def test_it_costs_nothing_while_no_service_asks_for_it(cluster: Cluster) -> None:
    await cluster.service(3)
    written = cluster.proposer.index
    assert await cluster.after(60) == 3
    assert not any(cluster.asked)
    assert cluster.proposer.index == written


async def test_tasks_come_with_the_load_and_go_a_while_after_it(cluster: Cluster) -> None:
    await cluster.service(1, max="6", cpu="50%", down_after="30s")
    cluster.cpus = 2.0
    assert await cluster.after(20) == 4
    cluster.cpus = 0.4
    assert await cluster.after(20) == 4
    assert await cluster.after(30) == 1
    records = [record for record in cluster.store.view().all(AuditRecord) if record.user]
    assert {record.user for record in records} == {"autoscaler"}
    assert records[0].differences[0] == "Mode.Replicated.Replicas: 1 → 4"
    assert records[0].differences[-1].endswith("and the target is 50%: 4 tasks instead of 1")


async def test_connections_are_counted_where_they_are_asked_for(cluster: Cluster) -> None:
    await cluster.service(2, max="6", connections="100")
    cluster.connections = 500
    assert await cluster.after(7) == 5
    assert {"n1": ("web0", "web1")} in cluster.asked
    cluster.connections = None
    assert await cluster.after(600) == 5, "a node of an earlier release does not count them"
    assert cluster.scaler.reasons == {"web": "what its tasks use is not known yet"}


async def test_an_update_and_silence_leave_the_number_as_it_is(cluster: Cluster) -> None:
    await cluster.service(2, max="6", cpu="50%", down_after="0s")

    async def status(state: UpdateState | None) -> None:
        found = UpdateStatus(state=state) if state else None
        await cluster.store.update(lambda tx: tx.update(replace(cluster.stored, update_status=found)))

    cluster.cpus = 3.0
    await status(UpdateState.UPDATING)
    assert await cluster.after(30) == 2
    assert cluster.scaler.reasons == {"web": "it is not scaled while it is updated"}
    await status(UpdateState.PAUSED)
    assert await cluster.after(30) == 2
    await status(None)
    assert await cluster.after(10) == 6
    cluster.answers, cluster.cpus = False, 0.0
    assert await cluster.after(60) == 6


async def test_a_query_brings_a_service_to_life_and_to_rest(cluster: Cluster) -> None:
    await cluster.service(0, max="5", min="0", prometheus="jobs", target="10", down_after="10s")
    assert await cluster.after(10) == 0
    cluster.value = 25.0
    assert await cluster.after(6) == 3
    cluster.value = "Prometheus does not answer"
    assert await cluster.after(60) == 3
    assert cluster.scaler.reasons == {"web": "shoal.scale.prometheus: Prometheus does not answer"}
    cluster.value = 0.0
    assert await cluster.after(20) == 0


async def test_the_first_client_brings_the_first_task_and_the_last_takes_it_along(cluster: Cluster) -> None:
    reachable = {"shoal.http.host": "shop.example.org", "shoal.http.port": "80"}
    await cluster.service(0, reachable, max="5", min="0", cpu="50%", down_after="30s")
    cluster.cpus = 0.1  # what its program takes though nobody uses it
    assert await cluster.after(10) == 0
    cluster.visits.note(["web", "another"])
    await settle()
    assert cluster.tasks == 1, "at once, as the client waits"
    cluster.cpus = 1.4
    for _ in range(6):
        cluster.visits.note(["web"])
        assert await cluster.after(5)
    assert cluster.tasks == 3
    cluster.cpus = 0.1
    assert await cluster.after(20) == 3
    assert await cluster.after(40) == 0


async def test_a_client_brings_nothing_to_a_service_that_was_switched_off(cluster: Cluster) -> None:
    await cluster.service(0, max="5", min="1", cpu="50%")
    cluster.visits.note(["web"])
    assert await cluster.after(10) == 0


async def test_a_service_that_was_switched_off_stays_off(cluster: Cluster) -> None:
    await cluster.service(0, max="5", cpu="50%")
    assert await cluster.after(30) == 0
    assert cluster.scaler.reasons == {"web": "it has 0 replicas, so its load is not looked at"}


async def test_http_requests_are_counted_by_the_nodes_that_take_them(cluster: Cluster) -> None:
    door = Node(id="door", description=NodeDescription(http_port=80))
    await cluster.store.update(lambda tx: tx.create(door))
    labels = {"shoal.http.host": "shop.example.org", "shoal.http.port": "80"}
    await cluster.service(1, labels, max="5", requests="10")
    cluster.requests = 32.0
    assert await cluster.after(20) == 4
    assert {"door", "n1"} <= cluster.asked[-1].keys()
    assert "HTTP requests a second to each task: " in cluster.scaler.reasons["web"]


async def test_what_a_task_computes_at_its_start_is_no_load(cluster: Cluster) -> None:
    cluster.cold, cluster.cpus = True, 1.0
    await cluster.service(1, max="6", cpu="30%")
    assert await cluster.after(28) == 1
    cluster.cpus = 0.0
    assert await cluster.after(30) == 1
    cluster.cpus = 1.0
    assert await cluster.after(20) > 1


@pytest.mark.parametrize(("without_cache", "share"), [(10, 0.1), (0, 0.0), (None, 0.9)])
def test_cached_files_are_no_load_where_the_node_tells_them_apart(
    without_cache: int | None, share: float
) -> None:
    resources = ResourceRequirements(limits=Limits(memory_bytes=100))
    service = Service(id="web", spec=ServiceSpec(task_template=TaskSpec(resources=resources)))
    meter, usage = Meter(), TaskUsage(memory=90, memory_without_cache=without_cache)
    meter.take([NodeUsage(at=1, tasks={"t": usage})], {"web": frozenset("t")})
    (load,) = meter.loads(service, Scaling(3, memory=0.5), ["t"], {})
    assert load.total == share


async def test_requests_that_the_proxy_answers_by_itself_start_no_task(cluster: Cluster) -> None:
    door = Node(id="door", description=NodeDescription(http_port=80))
    await cluster.store.update(lambda tx: tx.create(door))
    labels = {"shoal.http.host": "shop.example.org", "shoal.http.port": "80"}
    await cluster.service(0, labels, min="0", max="5", requests="10")
    cluster.requests = 32.0
    assert await cluster.after(20) == 0
