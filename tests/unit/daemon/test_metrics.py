"""What a node tells Prometheus."""

import socket
from collections.abc import Callable
from contextlib import AsyncExitStack
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast
from unittest.mock import AsyncMock

import aiohttp
import pytest
from aiohttp import web
from aiohttp.test_utils import TestClient, TestServer

from cluster.errors import InvalidArgument, ShoalError, Unavailable
from cluster.pki.identity import Peer
from cluster.protocol.membership import Membership
from cluster.protocol.messages import ManagerAddress
from cluster.seams import SECOND, SystemClock
from cluster.states import Role
from netplane.errors import NetworkError
from netplane.model import Requested
from netplane.rules.table import Drops
from shoal.daemon.metrics.counts import CountedEvents, CountedRequests, Counts
from shoal.daemon.metrics.endpoint import Metrics
from shoal.daemon.metrics.node import InCluster
from shoal.daemon.settings.loading import load
from shoal.daemon.settings.values import metrics_place
from tests.support.metrics import Told
from worker.api.http import add_route, answer, errors_middleware
from worker.images.store import ImageStore
from worker.model.container import ContainerConfig, ContainerState, ContainerStatus
from worker.runtime.resources.cgroups import detect

SWARM = {
    "com.docker.swarm.service.name": "shop_web",
    "com.docker.swarm.task.id": "t1",
    "com.docker.stack.namespace": "shop",
}
MANAGER = b"# TYPE shoal_raft_leader gauge\nshoal_raft_leader 1.0\n"


def container(name: str, labels: dict[str, str], **state: Any) -> tuple[ContainerConfig, ContainerState]:
    config = ContainerConfig(id=name, name=name, args=("sh",), layers=(), labels=labels, netns=Path("/netns"))
    return config, ContainerState(**state)


def engine(drops: Callable[[], tuple[dict[str, Drops], int]] = lambda: ({}, 0)) -> Any:
    """As much of an engine as is told about. One container "is" in this process's own control groups."""

    async def read() -> tuple[dict[str, Drops], int]:
        return drops()

    group = Path("/proc/self/cgroup").read_text().splitlines()[-1].rpartition(":")[2]
    found = [
        container("shop_web.1.t1", SWARM, status=ContainerStatus.RUNNING, pid=1),
        container("db", {}, status=ContainerStatus.EXITED, restarts=4),
    ]
    return SimpleNamespace(
        id="e1",
        data_root=Path("/"),
        machine=SimpleNamespace(hostname="host1", cpus=2, memory=1 << 30),
        images=SimpleNamespace(list=lambda: ["one", "two"], disk_usage=lambda: 12_345_678),
        runtime=SimpleNamespace(
            list=lambda: found, cgroup=lambda _: (detect(), group), upper=lambda _: Path(__file__).parent
        ),
        network=SimpleNamespace(
            drops=read,
            count_queries=AsyncMock(return_value={"cluster": 7, "others": 2}),
            http_requests=http_requests,
        ),
        network_name=lambda network_id: {"n1": 'sh"op'}.get(network_id, network_id),
    )


async def http_requests() -> dict[Requested, int]:
    return {Requested("s1", "shop", "2xx"): 9, Requested("s1", "shop", "5xx"): 1}


class Manager:
    """A manager process that tells its metrics, or does not answer."""

    answers = True

    async def text(self, path: str, *, timeout: float) -> bytes:
        if not self.answers:
            raise Unavailable("the manager of this node does not answer")
        return MANAGER


def place(role: Role = Role.MANAGER) -> InCluster:
    membership = Membership(
        node_id="n1",
        cluster_id="c1",
        role=role,
        listen_address="0.0.0.0:2377",
        advertise_address="192.0.2.11:2377",
        data_path_address="192.0.2.11",
        managers=(ManagerAddress("n1", "192.0.2.11:2377"),),
    )
    return InCluster(membership, Peer("n1", role, "c1", 100 * SECOND, 900 * SECOND), session=True)


def metrics(engine: Any, where: InCluster | None = None, counts: Counts | None = None) -> Metrics:
    return Metrics(engine, Manager(), counts or Counts(), lambda: where, lambda: 1)  # type: ignore[arg-type]


async def test_the_engine_and_its_network() -> None:
    told = Told(await metrics(engine(lambda: ({"n1": Drops(isolated=3, spoofed=1)}, 12_345_678))).read())
    dropped = "shoal_network_dropped_packets_total"
    assert told.value(dropped, network='sh"op', reason="isolated") == 3
    assert told.value(dropped, network='sh"op', reason="to_host") == 0
    assert told.value("shoal_network_foreign_frames_total") == 12_345_678
    assert told.value("shoal_network_names_total", answered="cluster") == 7
    assert told.value("shoal_http_requests_total", service="shop", code="5xx") == 1
    states = "engine_daemon_container_states_containers"
    assert [told.value(states, state=state) for state in ("running", "paused", "stopped")] == [1, 0, 1]
    assert told.all("engine_daemon_engine_info", daemon_id="e1")[0][0].keys() == {"version", "daemon_id"}
    assert told.value("shoal_images") == 2
    assert 0 < told.value("shoal_data_available_bytes") < told.value("shoal_data_size_bytes")
    assert told.value("process_resident_memory_bytes") > 0
    assert not {
        name for name in told.names if name.startswith(("shoal_agent", "shoal_node", "shoal_manager_up"))
    }


async def test_containers_are_told_with_their_service() -> None:
    told = Told(await metrics(engine()).read())
    ((labels, seconds),) = told.all("shoal_container_cpu_seconds_total")
    assert labels == {"container": "shop_web.1.t1", "service": "shop_web", "task": "t1", "stack": "shop"}
    assert seconds > 0
    assert told.value("shoal_container_memory_bytes", service="shop_web") > 0
    # Containers that are off have no usage, and their restarts all the same; tasks are never restarted.
    assert told.all("shoal_container_restarts_total") == [
        ({"container": "db", "service": "", "stack": ""}, 4)
    ]


async def test_flushed_rules_leave_the_rest() -> None:
    def flushed() -> tuple[dict[str, Drops], int]:
        raise NetworkError("No such file or directory")

    told = Told(await metrics(engine(flushed)).read())
    assert told.value("shoal_network_names_total", answered="others") == 2
    assert not told.all("shoal_network_dropped_packets_total")


async def test_a_node_of_a_cluster_and_its_manager() -> None:
    node = metrics(engine(), place())
    told = Told(await node.read())
    assert told.value("shoal_manager_up") == told.value("shoal_raft_leader") == 1
    assert told.value("shoal_agent_connected") == 1
    assert told.value("shoal_node_info", node="host1", role="manager", node_id="n1", cluster_id="c1") == 1
    assert told.value("shoal_node_certificate_start_timestamp_seconds") == 100
    assert told.value("shoal_node_certificate_expiry_timestamp_seconds") == 900


async def test_a_silent_manager_is_told_and_hides_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Manager, "answers", False)
    told = Told(await metrics(engine(), place()).read())
    assert told.value("shoal_manager_up") == 0
    assert told.value("shoal_images") == 2


async def test_a_worker_has_no_manager_to_ask() -> None:
    told = Told(await metrics(engine(), place(Role.WORKER)).read())
    assert not {"shoal_manager_up", "shoal_raft_leader"} & told.names


async def test_they_are_served() -> None:
    with socket.socket() as free:
        free.bind(("127.0.0.1", 0))
        port = free.getsockname()[1]
    async with AsyncExitStack() as stack, aiohttp.ClientSession() as session:
        await metrics(engine()).serve(f"127.0.0.1:{port}", stack)
        async with session.get(f"http://127.0.0.1:{port}/metrics") as answer:
            assert answer.status == 200
            assert answer.headers["Content-Type"] == "text/plain; version=0.0.4; charset=utf-8"
            assert Told(await answer.read()).value("shoal_images") == 2


async def test_requests_count_by_route_and_never_by_what_was_asked() -> None:
    counts = Counts()
    requests = CountedRequests(counts, SystemClock())
    app = web.Application(middlewares=[requests.begin, errors_middleware])
    app.on_response_prepare.append(requests.answers)

    async def inspect(request: web.Request) -> web.Response:
        if request.match_info["id"] == "none":
            raise InvalidArgument("none")
        return answer({})

    add_route(app, "GET", "/nodes/{id}", inspect)
    async with TestClient(TestServer(app)) as client:
        for path in ("/nodes/a", "/v1.45/nodes/b", "/nodes/none", "/guess1", "/guess2"):
            await client.get(path)
    told = Told(await metrics(engine(), counts=counts).read())
    total = "shoal_api_requests_total"
    assert told.value(total, method="GET", route="/nodes/{}", status="200") == 2
    assert told.value(total, method="GET", route="/nodes/{}", status="400") == 1
    assert told.value(total, route="", status="404") == 2
    assert len(told.all(total)) == 3
    assert told.value("shoal_api_request_duration_seconds_count", route="/nodes/{}") == 3


async def test_pulls_and_memory_that_was_wanting() -> None:
    counts = Counts()
    with counts.pull():
        pass
    with pytest.raises(Unavailable), counts.pull():
        raise Unavailable("no registry")
    events = CountedEvents(SystemClock(), counts)
    config, running = container("web", SWARM, status=ContainerStatus.RUNNING)
    events.container_changed(config, running, ContainerState(status=ContainerStatus.EXITED, oom_killed=True))
    told = Told(await metrics(engine(), counts=counts).read())
    assert told.value("shoal_image_pulls_total", result="done") == 1
    assert told.value("shoal_image_pulls_total", result="failed") == 1
    assert told.value("shoal_container_oom_kills_total", service="shop_web", stack="shop") == 1


def test_where() -> None:
    assert metrics_place("127.0.0.1:9323") == ("127.0.0.1", 9323)
    assert metrics_place("[::1]:9323") == ("::1", 9323)
    assert metrics_place(":9323") == ("", 9323)
    with pytest.raises(InvalidArgument, match="metrics address"):
        load({"metrics-addr": ["9323x"]}, None)


async def test_the_image_store_counts_its_pulls(tmp_path: Path) -> None:
    counts = Counts()
    store = ImageStore(tmp_path, transport=cast(Any, None), clock=SystemClock(), observe_pull=counts.pull)
    with pytest.raises(ShoalError):
        await store.pull("NOT A NAME")
    assert counts.registry.get_sample_value("shoal_image_pulls_total", {"result": "failed"}) == 1
