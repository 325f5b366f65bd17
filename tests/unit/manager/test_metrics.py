"""What a manager tells Prometheus of itself and of the cluster."""

import asyncio
import time

import pytest
from msgspec.structs import replace

from cluster.errors import OutOfSequence
from cluster.objects import Node, NodeDescription, NodeStatus, Service, Task, TaskStatus, UpdateStatus
from cluster.protocol.messages import Heartbeat, HeartbeatAck
from cluster.seams import MILLISECOND, SECOND
from cluster.spec import ReplicatedJobMode, ReplicatedMode, ServiceMode, ServiceSpec
from cluster.states import NodeState, Role, TaskState, UpdateState
from cluster.telemetry.metrics import text
from manager.dispatcher.channel import PeerIdentity
from manager.metrics.cluster_state import cluster_state
from manager.metrics.counts import Counts
from manager.metrics.measured import MeasuredProposer, MeasuredSessions, TaskLives
from manager.metrics.raft_state import RaftState, raft_state
from manager.raft.status import RaftStatus
from manager.raft.storage.latency import SyncLatency
from manager.store import Store
from tests.fakes.clock import ManualClock, settle
from tests.fakes.proposer import LocalProposer
from tests.support.metrics import Told

SHOP = {"com.docker.stack.namespace": "shop"}


def service(name: str, mode: ServiceMode, **fields: object) -> Service:
    return Service(id=name, spec=ServiceSpec(name=f"shop_{name}", labels=SHOP, mode=mode), **fields)


def task(id: str, of: str, state: TaskState, desired: TaskState = TaskState.RUNNING) -> Task:
    return Task(
        id=id,
        service_id=of,
        service_name=f"shop_{of}",
        service_labels=SHOP,
        status=TaskStatus(state=state),
        desired_state=desired,
    )


async def stored(*objects: object) -> Store:
    store = Store(ManualClock())
    LocalProposer(store)
    await store.batch([lambda tx, each=each: tx.create(each) for each in objects])
    return store


async def test_the_cluster_in_numbers() -> None:
    store = await stored(
        Node(
            id="n1",
            role=Role.MANAGER,
            description=NodeDescription(hostname="host1"),
            status=NodeStatus(state=NodeState.READY),
        ),
        Node(id="n2", description=NodeDescription(hostname="host2"), status=NodeStatus(state=NodeState.DOWN)),
        service("web", ServiceMode(replicated=ReplicatedMode(replicas=3))),
        service("job", ServiceMode(replicated_job=ReplicatedJobMode())),
        task("t1", "web", TaskState.RUNNING),
        task("t2", "web", TaskState.PENDING),
        task("t3", "web", TaskState.FAILED, TaskState.SHUTDOWN),
        task("t4", "job", TaskState.COMPLETE, TaskState.COMPLETE),
    )
    told = Told(text(cluster_state(store.view())))
    assert told.value("shoal_node_ready", node="host1", role="manager", availability="active") == 1
    assert told.value("shoal_node_ready", node="host2", role="worker") == 0
    web = {"service": "shop_web", "stack": "shop"}
    assert told.all("shoal_service_tasks_desired") == [(web, 3)]
    assert told.all("shoal_service_tasks_running") == [(web, 1)]
    assert told.all("shoal_service_tasks_waiting") == [(web, 1)]
    assert not told.all("shoal_service_update_paused")
    assert told.value("shoal_tasks", state="failed") == told.value("shoal_tasks", state="pending") == 1
    assert told.value("shoal_store_objects", kind="task") == 4
    assert told.value("swarm_manager_nodes", state="down") == 1
    assert told.value("swarm_manager_tasks_total", state="running") == 1
    assert told.value("swarm_manager_services_total") == 2


async def test_a_paused_update() -> None:
    status = UpdateStatus(state=UpdateState.ROLLBACK_PAUSED)
    store = await stored(service("web", ServiceMode(replicated=ReplicatedMode()), update_status=status))
    assert Told(text(cluster_state(store.view()))).value("shoal_service_update_paused") == 1


async def test_5000_tasks_cost_little() -> None:
    """Processor time, as other tests run beside this one. It holds Python's lock for no longer than that, and
    so delays no commit by more."""
    mode = ServiceMode(replicated=ReplicatedMode(replicas=20))
    store = await stored(
        *(service(f"s{number}", mode) for number in range(250)),
        *(task(f"t{number}", f"s{number % 250}", TaskState.RUNNING) for number in range(5000)),
    )
    taken = []
    for _ in range(5):
        begun = time.thread_time()
        told = text(cluster_state(store.view()))
        taken.append(time.thread_time() - begun)
    assert Told(told).value("shoal_tasks", state="running") == 5000
    assert min(taken) < 0.05


async def test_writes_by_what_became_of_them() -> None:
    clock, counts = ManualClock(), Counts()
    store = Store(clock)
    proposer = LocalProposer(store)
    store.bind(MeasuredProposer(proposer, counts, clock))
    await store.update(lambda tx: tx.create(Node(id="n1")))
    first = store.view().get(Node, "n1")
    assert first is not None
    # Both read the same version, and the second one is overtaken.
    proposer.hold()
    writes = [store.update(lambda tx: tx.update(replace(first, data_path_address="192.0.2.1"))) for _ in "ab"]
    both = asyncio.gather(*writes, return_exceptions=True)
    await settle()
    proposer.release()
    results = await both
    assert [type(each) for each in results if each is not None] == [OutOfSequence]
    told = Told(text(counts.registry.collect()))
    outcomes = {labels["outcome"]: value for labels, value in told.all("shoal_store_writes_total")}
    assert outcomes == {"committed": 2, "overtaken": 1}


async def test_how_soon_tasks_run_and_which_fail() -> None:
    clock, counts = ManualClock(), Counts()
    store = Store(clock)
    LocalProposer(store)
    running = asyncio.ensure_future(TaskLives(store, clock, counts).run())
    await settle()
    web = service("web", ServiceMode(replicated=ReplicatedMode()))
    await store.update(lambda tx: (tx.create(web), tx.create(task("t1", "web", TaskState.STARTING))))
    first = store.view().get(Task, "t1")
    assert first is not None
    # Four seconds after its creation, three of which it had to wait.
    began = replace(first, not_before=first.created_at + 3 * SECOND, running_at=first.created_at + 4 * SECOND)
    await store.update(lambda tx: tx.update(began))
    failed = replace(store.view().get(Task, "t1"), status=TaskStatus(state=TaskState.FAILED))  # type: ignore[type-var]
    await store.update(lambda tx: tx.update(failed))
    await settle()
    told = Told(text(counts.registry.collect()))
    assert told.value("shoal_task_start_duration_seconds_sum") == pytest.approx(1)
    assert told.all("shoal_service_task_failures_total") == [({"service": "shop_web", "stack": "shop"}, 1)]

    await store.update(lambda tx: tx.delete(Service, "web"))
    await settle()
    assert not Told(text(counts.registry.collect())).all("shoal_service_task_failures_total")
    running.cancel()
    await asyncio.gather(running, return_exceptions=True)


async def test_messages_of_agents() -> None:
    class Agent:
        async def send(self, message: object) -> None: ...

        async def receive(self) -> Heartbeat:
            return Heartbeat()

        async def close(self) -> None: ...

    class Dispatcher:
        async def serve(self, peer: PeerIdentity, channel: object) -> None:
            for _ in range(2):
                await channel.receive()  # type: ignore[attr-defined]
            await channel.send(HeartbeatAck())  # type: ignore[attr-defined]

    counts = Counts()
    peer = PeerIdentity("n1", Role.WORKER)
    await MeasuredSessions(Dispatcher(), counts).serve(peer, Agent())  # type: ignore[arg-type]
    told = Told(text(counts.registry.collect()))
    assert told.value("shoal_dispatcher_messages_total", direction="received", type="heartbeat") == 2
    assert told.value("shoal_dispatcher_messages_total", direction="sent", type="heartbeat_ack") == 1


def test_raft_as_one_manager_sees_it() -> None:
    members = {"n1": "192.0.2.1:2377", "n2": "192.0.2.2:2377", "n3": "192.0.2.3:2377"}
    status = RaftStatus("n1", "n1", is_leader=True, term=7, commit_index=90, members=members, member=True)
    syncs = SyncLatency(count=9, p50=2 * MILLISECOND, p99=30 * MILLISECOND)
    leader = RaftState(status, 89, syncs, snapshot_at=50 * SECOND, reachable=2)
    told = Told(text(raft_state(leader)))
    assert told.value("shoal_raft_leader") == told.value("shoal_raft_leader_known") == 1
    assert told.value("shoal_raft_taking_part") == 1
    assert (told.value("shoal_raft_members"), told.value("shoal_raft_members_reachable")) == (3, 2)
    assert told.value("shoal_raft_applied_index") == 89
    assert told.value("shoal_raft_snapshot_timestamp_seconds") == 50
    assert told.value("shoal_raft_log_sync_seconds", quantile="0.99") == pytest.approx(0.03)

    alone = RaftState(RaftStatus("n1", no_room="no space"), 0, SyncLatency(), None, None)
    told = Told(text(raft_state(alone)))
    assert told.value("shoal_raft_leader_known") == told.value("shoal_raft_taking_part") == 0
    # Followers know only whether they hear the leader.
    assert "shoal_raft_members_reachable" not in told.names
