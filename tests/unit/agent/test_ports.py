"""Which of a task's ports accept connections, and which connections still owe an answer."""

import asyncio
import socket
from collections.abc import Iterator
from types import SimpleNamespace
from typing import cast

import pytest
from msgspec.structs import replace

from cluster.objects import Endpoint, Task
from cluster.seams import SECOND
from cluster.spec import EndpointSpec, PortConfig
from netplane.kernel.listening import tcp_listeners
from netplane.kernel.netlink.tcp_diag import Connection, connections
from netplane.model import Sandbox
from netplane.plane import NetPlane
from tests.fakes.clock import ManualClock
from worker.agent.execution.port_rules import PortRules
from worker.agent.execution.ports import WATCHED_FOR, Program, TaskPorts, accepts, why_closed
from worker.agent.executor import Listening
from worker.model.task_ids import container_id


@pytest.mark.parametrize(
    ("addresses", "at_ingress", "at_any"),
    [
        ({"0.0.0.0"}, True, True),
        ({"10.0.0.5"}, True, True),
        ({"127.0.0.1", "::1"}, False, False),
        ({"10.0.7.3"}, False, True),  # its address in another network
        ({"::"}, False, True),  # IPv6 only
        (set(), False, False),
    ],
)
def test_a_listener_counts_where_the_traffic_arrives(
    addresses: set[str], at_ingress: bool, at_any: bool
) -> None:
    assert (accepts(addresses, ["10.0.0.5"]), accepts(addresses)) == (at_ingress, at_any)


def test_the_reason_names_what_listens_instead() -> None:
    listeners = {8000: {"127.0.0.1"}, 3000: {"0.0.0.0"}, 40053: {"127.0.0.11"}}
    assert why_closed(8000, listeners) == "port 8000 listens only on 127.0.0.1, not on 0.0.0.0"
    assert why_closed(80, listeners) == "nothing listens on port 80; it listens on 3000"
    assert why_closed(80, {}) == "nothing listens on port 80"


@pytest.mark.parametrize("both", [True, False])
def test_a_listener_of_ipv6_counts_for_ipv4_if_it_takes_that(both: bool) -> None:
    with socket.create_server(("::", 0), family=socket.AF_INET6, dualstack_ipv6=both) as server:
        port = server.getsockname()[1]
        assert ("0.0.0.0" in {each.address for each in tcp_listeners() if each.port == port}) is both


class HurriedClock(ManualClock):
    """Time passes only by sleeping, and that at once."""

    async def sleep(self, nanoseconds: int) -> None:
        await self.advance(nanoseconds)


class HostTask:
    """A task in the host's network, whose published port is bound and does not listen yet."""

    def __init__(self, bound: socket.socket) -> None:
        self.socket, self.port = bound, bound.getsockname()[1]
        endpoint = Endpoint(spec=EndpointSpec(ports=[PortConfig(target_port=self.port)]))
        self.task = Task(id="t", service_labels={"shoal.ready.ports": str(self.port)}, endpoint=endpoint)
        sandboxes = {container_id("t"): Sandbox(id="t", netns=None)}
        self.clock = HurriedClock()
        self.program = Program(PortRules(self.task), self.clock.now())
        self.ports = TaskPorts(cast(NetPlane, SimpleNamespace(sandboxes=lambda: sandboxes)), dict, self.clock)


@pytest.fixture
def host() -> Iterator[HostTask]:
    with socket.socket() as bound:
        bound.bind(("", 0))
        yield HostTask(bound)


async def test_a_slow_starter_is_noticed(host: HostTask) -> None:
    async def start_slowly() -> None:
        await ManualClock.sleep(host.clock, 60 * SECOND)
        host.socket.listen()

    _, ports = await asyncio.gather(start_slowly(), host.ports.more_listening(host.program))
    assert ports == Listening((host.port,), ())
    assert host.clock.monotonic() < 70 * SECOND


async def test_a_routed_port_is_ready_once_its_program_accepts(host: HostTask, monkeypatch) -> None:
    route = {"shoal.http.host": "shop", "shoal.http.port": str(host.port)}
    task = replace(host.task, service_labels=host.task.service_labels | route)
    monkeypatch.setattr(host.ports, "_entrances", lambda _: ["127.0.0.1"])
    host.socket.listen()
    obstacles, received = [], []

    def blocked(obstacle) -> None:
        obstacles.append(obstacle)
        if len(obstacles) == 3:  # the application is loaded
            with host.socket.accept()[0] as connection:
                received.append(connection.recv(1))

    await host.ports.ready(Program(PortRules(task)), blocked)
    assert ["accepts no connection yet" in str(each) for each in obstacles] == [True, True, True, False]
    assert received == [b""]


async def test_a_port_that_never_listens_is_given_up(host: HostTask) -> None:
    assert await host.ports.more_listening(host.program) is None
    assert WATCHED_FOR < host.clock.monotonic() < 2 * WATCHED_FOR


async def test_another_programs_listener_in_the_hosts_network_does_not_count(host: HostTask) -> None:
    host.socket.listen()
    assert await host.ports.listening(host.program) == Listening((host.port,), ())
    await host.ports.before_start(host.task)
    assert await host.ports.listening(host.program) == Listening((), ())


async def test_a_port_that_listens_only_on_loopback_is_reported_as_such() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        host = HostTask(server)
        assert await host.ports.more_listening(host.program) == Listening((), (host.port,))


def test_the_kernel_tells_an_open_request_from_an_answered_one() -> None:
    with (
        socket.create_server(("127.0.0.1", 0)) as server,
        socket.create_connection(server.getsockname()) as client,
    ):

        def seen() -> Connection:
            (only,) = (each for each in connections("127.0.0.1") if each.port == server.getsockname()[1])
            return only

        with server.accept()[0] as accepted:
            client.sendall(b"ask")
            accepted.recv(3, socket.MSG_PEEK | socket.MSG_WAITALL)
            assert (seen().queued, seen().has_sent) == (3, False)
            accepted.recv(3)
            assert (seen().queued, seen().has_sent) == (0, False)
            accepted.sendall(b"answer")
            client.recv(1)
            assert seen().has_sent
