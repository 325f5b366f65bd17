"""Which connections delay a task's stop signal, and for how long."""

import socket
from types import SimpleNamespace
from typing import Any, cast

import pytest

from cluster.api.deployments import SAFE
from cluster.objects import Endpoint, NetworkAttachment, Task
from cluster.protocol.dataplane import EndpointRecord
from cluster.seams import MILLISECOND, SECOND
from cluster.spec import EndpointSpec, PortConfig
from cluster.values.container_ids import container_id
from cluster.values.stack_label import DEFAULTS
from netplane.kernel.netlink.tcp_diag import Connection
from netplane.model import Sandbox
from netplane.plane import NetPlane
from worker.agent.execution.draining import (
    Drainer,
    cut_requests_text,
    is_further_request,
    is_in_flight,
    is_unanswered,
    may_be_in_flight,
)


@pytest.mark.parametrize(
    ("received", "sent", "bytes_sent", "beside_others", "alone"),
    [
        pytest.param(3000, 3000, 0, True, True, id="a slow first request"),
        pytest.param(900, 5000, 25, True, True, id="an upload after 100 Continue"),
        pytest.param(300, 2000, 900, True, True, id="a further request"),
        pytest.param(2000, 2010, 900, True, False, id="a blocking read of a queue"),
        pytest.param(600, 200, 900, True, False, id="an answer that pauses"),
        pytest.param(2000, 2000, 900, True, False, id="a stream after its first event"),
        pytest.param(60_000, 14_000, 900, True, False, id="a stream of rare events"),
        pytest.param(4000, 4000, 900, False, False, id="kept alive"),
        pytest.param(20, 20, 900, False, False, id="between two requests"),
        pytest.param(60_000, 90_000, 0, False, False, id="a long poll"),
    ],
)
def test_what_is_in_flight(
    received: int, sent: int, bytes_sent: int, beside_others: bool, alone: bool
) -> None:
    connection = Connection(80, 0, received * MILLISECOND, sent * MILLISECOND, bytes_sent > 0, bytes_sent, 99)
    assert may_be_in_flight(connection, 100 * MILLISECOND) is beside_others
    assert may_be_in_flight(connection._replace(queued=1), 100 * MILLISECOND)
    assert is_in_flight(connection, 100 * MILLISECOND, 10 * SECOND) is alone


def test_a_download_prolongs_a_gap_and_a_busy_pool_does_not() -> None:
    busy = Connection(80, 50_000, MILLISECOND, 2 * MILLISECOND, True, 10**6, 10**6)
    assert not is_in_flight(busy, SECOND, 10 * SECOND)
    assert is_in_flight(busy._replace(since_received=5 * SECOND), SECOND, 10 * SECOND)


@pytest.mark.parametrize(
    ("received", "sent", "by_route", "by_port"),
    [
        pytest.param(3000, 4000, True, True, id="a slow request"),
        pytest.param(10, 4000, True, True, id="an upload"),
        pytest.param(3000, 3000, True, False, id="a request right after an answer, or a quick answer"),
        pytest.param(3100, 3000, False, False, id="answered"),
        pytest.param(10, 50, False, False, id="a client that goes on asking"),
        pytest.param(11_000, 12_000, False, False, id="a long poll"),
    ],
)
def test_the_last_task_answers_on_kept_connections_from_outside(
    received: int, sent: int, by_route: bool, by_port: bool
) -> None:
    connection = Connection(80, 0, received * MILLISECOND, sent * MILLISECOND, True, 900, 99)
    assert is_further_request(connection, 2 * SECOND, 10 * SECOND, proxied=True) is by_route
    assert is_further_request(connection, 2 * SECOND, 10 * SECOND, proxied=False) is by_port


class SkippingClock:
    elapsed = 0

    def monotonic(self) -> int:
        return self.elapsed

    async def sleep(self, duration: int) -> None:
        self.elapsed += 5 * SECOND


@pytest.mark.parametrize(
    ("safe", "published", "others_serve", "asks", "seconds"),
    [
        (False, True, True, True, 60),
        (False, True, True, False, 0),
        (False, True, False, True, 0),
        (False, False, True, True, 0),
        (True, False, True, True, 60),
        (True, False, False, True, 20),
        (True, True, False, False, 0),
    ],
)
async def test_a_stop_waits_a_bounded_time_for_an_answer(
    safe: bool, published: bool, others_serve: bool, asks: bool, seconds: int
) -> None:
    address = f"127.9.{2 * safe + published}.{1 + 2 * others_serve + asks}"  # cases may run side by side
    other = EndpointRecord("in", "other", "web.1", "", "n", "10.0.0.2/24", serving=others_serve)
    sandboxes = {container_id("t"): Sandbox(id="t", netns=None, addresses={"in": f"{address}/8"})}
    plane = SimpleNamespace(sandboxes=lambda: sandboxes, known=lambda _: SimpleNamespace(endpoints=[other]))
    networks: Any = {"in": SimpleNamespace(id="in", ingress=True)}
    clock: Any = SkippingClock()
    with socket.create_server((address, 0)) as server, socket.socket() as client:
        ports = [PortConfig(target_port=server.getsockname()[1], published_port=80)] if published else []
        task = Task(
            id="t",
            service_labels={DEFAULTS: SAFE} if safe else {},
            networks=(NetworkAttachment("in"),),
            endpoint=Endpoint(spec=EndpointSpec(ports=ports)),
        )
        if asks:
            client.connect(server.getsockname())
            client.sendall(b"never read")
        await Drainer(cast(NetPlane, plane), lambda: networks, clock).drain(task, 60 * SECOND)
    assert clock.elapsed == seconds * SECOND


def test_only_a_waiting_client_counts_as_an_open_request() -> None:
    waiting = Connection(80, 0, 5 * SECOND, 6 * SECOND, True, 900, 99)
    assert is_unanswered(waiting)
    assert not is_unanswered(waiting._replace(since_sent=SECOND))
    assert not is_unanswered(waiting._replace(since_received=MILLISECOND))
    assert not is_unanswered(waiting._replace(has_sent=False, bytes_received=0))
    assert cut_requests_text(0, SECOND) == ""
    assert cut_requests_text(2, 10 * SECOND) == (
        "stopped with 2 requests open: if requests need more time, raise stop_grace_period (it was 10s)"
    )


@pytest.mark.parametrize(
    ("safe", "exits_after", "cut"), [(True, 0, 1), (True, 3, 0), (True, 10, 1), (False, 10, 0)]
)
async def test_a_stop_counts_the_requests_that_it_cuts(safe: bool, exits_after: int, cut: int) -> None:
    address = f"127.10.{int(safe)}.{1 + exits_after}"
    sandboxes = {container_id("t"): Sandbox(id="t", netns=None, addresses={"in": f"{address}/8"})}
    clock: Any = SkippingClock()
    drainer = Drainer(cast(NetPlane, SimpleNamespace(sandboxes=lambda: sandboxes)), dict, clock)
    task = Task(id="t", service_labels={DEFAULTS: SAFE} if safe else {})
    with (
        socket.create_server((address, 0)) as server,
        socket.create_connection(server.getsockname()) as client,
        server.accept()[0],
    ):
        client.sendall(bytes(5000))

        async def stop() -> None:
            server.close()
            clock.elapsed += exits_after * SECOND

        assert await drainer.stop_and_count(task, stop, 10 * SECOND) == cut
