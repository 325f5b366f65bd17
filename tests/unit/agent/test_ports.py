"""Which of a task's ports accept connections, and which connections still owe an answer."""

import asyncio
import math
import os
import random
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterator
from itertools import repeat
from types import SimpleNamespace
from typing import cast
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from cluster.objects import Endpoint, Task
from cluster.objects.service import Served
from cluster.objects.task import Expectation
from cluster.seams import SECOND
from cluster.spec import EndpointSpec, PortConfig
from cluster.values.container_ids import container_id
from cluster.values.stack_label import DEFAULTS, EXPOSE
from cluster.values.task_output import quoted
from netplane.kernel.listening import tcp_listeners
from netplane.kernel.netlink.tcp_diag import Connection, connections
from netplane.model import Sandbox
from netplane.plane import NetPlane
from tests.fakes.clock import ManualClock
from worker.agent.execution.greetings import Answer
from worker.agent.execution.port_rules import LONG_TIMEOUT, PortRules, Sockets
from worker.agent.execution.ports import WATCHED_FOR, Program, TaskPorts, accepts, why_closed
from worker.agent.execution.servers import foreign_sockets, listens_below
from worker.agent.executor import Listening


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
    assert why_closed(80, listeners) == "nothing listens on port 80; the task listens on 3000"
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


@pytest.mark.parametrize("outcome", [Answer.SILENT, OSError("too many open files")])
async def test_a_greeting_without_an_answer_is_repeated_up_to_a_limit(
    host: HostTask, monkeypatch, outcome: Answer | OSError
) -> None:
    route = {"shoal.http.host": "shop", "shoal.http.port": str(host.port)}
    task = replace(host.task, service_labels=host.task.service_labels | route)
    monkeypatch.setattr(host.ports, "_entrances", lambda _: ["127.0.0.1"])
    monkeypatch.setattr("worker.agent.execution.ports.greet", Mock(side_effect=repeat(outcome)))
    host.socket.listen()
    await host.ports.ready(Program(PortRules(task)), lambda _: None)
    assert LONG_TIMEOUT <= host.clock.monotonic() < 2 * LONG_TIMEOUT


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


@pytest.mark.parametrize(
    ("served", "exposed_before", "exposed", "listening", "waits"),
    [
        pytest.param((80,), (), (), (80,), 0, id="as before"),
        pytest.param((80,), (), (), (), None, id="never listens"),
        pytest.param((80,), (), (), (40000,), None, id="only a random port"),
        pytest.param((80, 40000), (), (), (80, 41000), 0, id="another random port"),
        pytest.param((50051,), (), (), (), None, id="a high port alone"),
        pytest.param((80,), (80,), (80,), (81,), None, id="moved, but still declared"),
        pytest.param((80,), (), (), (81,), 20, id="moved by the command"),
        pytest.param((80,), (80, 80), (80,), (), None, id="no longer published, and dead"),
        pytest.param((80,), (80, 80), (80, 81), (81,), 0, id="moved by one of two declarations"),
        pytest.param((80,), (80,), (81,), (81,), 0, id="moved by the image"),
        pytest.param((80,), (80,), (81,), (), None, id="moved, and dead"),
        pytest.param((80,), (80,), (), (), 20, id="the only port dropped"),
        pytest.param((80, 90), (80, 90), (80,), (80,), 0, id="dropped by the image"),
        pytest.param((80, 90), (), (), (80,), 20, id="dropped by the command"),
        pytest.param((80, 90), (80,), (80,), (90,), None, id="the main port is late"),
        pytest.param((), (80,), (80,), (), 0, id="a worker with the server's image"),
        pytest.param((), (), (80,), (), 20, id="a first port"),
    ],
)
def test_how_long_a_release_waits_for_a_port(served, exposed_before, exposed, listening, waits) -> None:
    before = Served(ports=served, declared=exposed_before)
    expected = Expectation(served=before, is_release=True, is_called=True)
    task = Task(id="t", service_labels={DEFAULTS: "safe"}, expectation=expected)
    missing = PortRules(task, frozenset(exposed)).missing(Sockets(frozenset(listening)))
    assert (missing.limit if missing else 0) == (waits and waits * SECOND)


@pytest.mark.parametrize(("is_release", "limit"), [(True, None), (False, 60 * SECOND)])
@pytest.mark.parametrize("listening", [{4369}, {4369, 25672}])
def test_side_ports_do_not_stand_in_for_the_main_port(listening, is_release, limit) -> None:
    before = Served(ports=(5672, 25672), declared=(4369, 5672, 25672))
    expected = Expectation(served=before, is_release=is_release)
    task = Task(id="t", service_labels={DEFAULTS: "safe"}, expectation=expected)
    assert PortRules(task, frozenset(before.declared)).missing(Sockets(frozenset(listening))) == (5672, limit)


@pytest.mark.parametrize(
    ("served", "listening", "seconds"), [((80,), {81}, 20), ((80, 90), {90}, 60), ((80,), set(), None)]
)
def test_settings_may_move_or_drop_a_port_that_the_image_exposes(served, listening, seconds) -> None:
    before = Served(ports=served, declared=served)
    expected = Expectation(served=before, is_release=True, changes_only_settings=True)
    rules = PortRules(Task(id="t", service_labels={DEFAULTS: "safe"}), frozenset(served))
    assert limit_of(rules, expected, Sockets(frozenset(listening))) == (seconds and seconds * SECOND)


@pytest.mark.parametrize(
    ("is_called", "sets_up_data", "in_host_network", "seconds"),
    [(True, True, False, 300), (True, True, True, 20), (True, False, False, 20), (False, True, False, 0)],
)
def test_only_a_server_gets_time_to_set_up_its_data(
    is_called, sets_up_data, in_host_network, seconds
) -> None:
    expected = Expectation(is_called=is_called, sets_up_data=sets_up_data)
    task = Task(id="t", service_labels={DEFAULTS: "safe"}, expectation=expected)
    rules = PortRules(task, frozenset({80}), in_host_network=in_host_network)
    assert rules.missing(Sockets()) == ((80, seconds * SECOND) if seconds else None)
    assert rules.missing(Sockets(frozenset({81}))) in (None, (80, 5 * SECOND))


def some_ports(chance: random.Random) -> frozenset[int]:
    return frozenset(port for port in (80, 81, 4369, 40000) if chance.random() < 0.3)


def some_rules(chance: random.Random) -> PortRules:
    labels = {DEFAULTS: "safe", EXPOSE: ",".join(map(str, some_ports(chance)))}
    published = EndpointSpec(ports=[PortConfig(target_port=port) for port in some_ports(chance)])
    task = Task(id="t", service_labels=labels, endpoint=Endpoint(spec=published))
    return PortRules(task, some_ports(chance), chance.random() < 0.5)


def limit_of(rules: PortRules, expected: Expectation, sockets: Sockets, stated: str = "") -> int | None:
    labels = rules.task.service_labels | ({"shoal.ready.ports": stated} if stated else {})
    task = replace(rules.task, expectation=expected, service_labels=labels)
    missing = PortRules(task, rules.of_image, rules.has_health_check).missing(sockets)
    return missing.limit if missing else 0


@pytest.mark.parametrize("seed", range(3))
def test_the_port_rules_keep_their_promises(seed: int) -> None:
    chance = random.Random(seed)
    for _ in range(300):
        same, changed = some_rules(chance), some_rules(chance)
        served, opened = some_ports(chance), some_ports(chance)
        sockets = Sockets(opened, some_ports(chance) - opened, chance.random() < 0.2)
        before = Served(ports=tuple(sorted(served)), declared=same.declared)
        restart = Expectation(served=before, is_called=chance.random() < 0.5)
        release = replace(restart, is_release=True, has_unchanged_proxy=chance.random() < 0.3)
        advice = ",".join(map(str, opened)) or "none"

        assert limit_of(changed, restart, sockets) is not None, "a restart never waits for ever"
        assert limit_of(changed, replace(restart, served=None), Sockets(opened)) <= 20 * SECOND
        assert limit_of(changed if served else same, release, Sockets(served)) == 0, "a good release"
        assert limit_of(changed, release, sockets, advice) == 0, "listing the open ports ends any wait"
        dropped = set(same.declared).difference(changed.declared)
        if served - dropped - {40000}:
            assert limit_of(changed, release, Sockets()) is None, "a silent server is never ready"
        if served.intersection(same.declared) - opened:
            assert limit_of(same, release, sockets) is None, "nothing stands in for a declared port"
        if release.has_unchanged_proxy and served - {40000} and served.isdisjoint(opened):
            assert limit_of(changed, release, sockets) is None, "the proxy still finds a port"


def test_a_checks_quote_begins_with_a_whole_line() -> None:
    assert quoted("it", b"x" * 300 + b"\n  ^^^\n  raise\nError\n") == 'it wrote "raise Error"'
    assert quoted("it", b"x" * 300) == f'it wrote "…{"x" * 199}"'


async def test_a_task_serves_only_the_ports_of_its_own_program_however_old_it_is(host: HostTask) -> None:
    rules = PortRules(Task(id="t", service_labels={DEFAULTS: "safe"}))
    host.socket.listen()
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as other:
        for pid, serves in ((os.getpid(), True), (other.pid, False)):
            seen = await host.ports.more_listening(Program(rules, pid=pid))
            assert (host.port in seen.served.ports) is serves


@pytest.mark.parametrize("is_declared", [False, True])
async def test_a_port_of_the_set_up_is_forgotten_when_the_server_opens_its_own(host, is_declared) -> None:
    task = Task(id="t", service_labels={DEFAULTS: "safe"})
    await host.ports.before_start(task)

    async def served(before: Served | None) -> Served:
        rules = PortRules(replace(task, status=replace(task.status, served=before)), declared)
        return (await host.ports.listening(Program(rules, host.clock.now(), os.getpid()))).served

    with socket.create_server(("", 0)) as set_up:
        temporary = set_up.getsockname()[1]
        declared = frozenset({host.port, temporary} if is_declared else {host.port})
        seen = await served(None)
    seen = await served(seen)
    assert temporary in seen.ports, "a port that merely closes is still expected of a successor"
    host.socket.listen()
    seen = await served(seen)
    assert host.port in seen.ports
    assert (temporary in seen.ports) is is_declared


def test_a_unix_socket_counts_in_a_volume() -> None:
    with tempfile.TemporaryDirectory() as folder, socket.socket(socket.AF_UNIX) as server:
        server.bind(f"{folder}/s")
        assert not listens_below([folder])
        server.listen()
        assert listens_below([folder])
        assert not listens_below([f"{folder}/other"])


async def test_the_end_of_a_set_up_is_noticed_however_long_it_takes(host: HostTask) -> None:
    first = replace(host.task, service_labels={DEFAULTS: "safe"}, expectation=Expectation(sets_up_data=True))
    await host.ports.before_start(first)
    status = replace(first.status, served=Served(declared=(host.port,), awaited_in_vain=host.port))
    program = Program(PortRules(replace(first, status=status)), host.clock.now(), os.getpid())

    async def set_up() -> None:
        await ManualClock.sleep(host.clock, 2 * WATCHED_FOR)
        host.socket.listen()

    _, seen = await asyncio.gather(set_up(), host.ports.more_listening(program))
    assert seen.served == Served(ports=(host.port,), declared=(host.port,))


def test_another_program_in_the_hosts_network_does_not_end_a_set_up() -> None:
    expected = Expectation(sets_up_data=True, is_called=True)
    rules = PortRules(Task(id="t", service_labels={DEFAULTS: "safe"}, expectation=expected), frozenset({80}))
    assert rules.awaited_for_set_up(Sockets(frozenset({22}))) == 80
    assert rules.awaited_for_set_up(Sockets(frozenset({22, 80}))) == 0


@pytest.mark.parametrize("first_exec", ["never", "before", "after"])
def test_a_late_daemon_is_the_program_s_own_unless_an_exec_came_first(monkeypatch, first_exec: str) -> None:
    monkeypatch.setattr("worker.agent.execution.servers._DAEMONS_START_WITHIN_SECONDS", 0)
    # A shell keeps copies of the descriptors that it closes, until it has executed the next program.
    script = "exec 3<&0; setsid sh -c 'echo; exec cat' <&3 & exec sh -c 'echo; exec sleep 99' <&- 3<&-"
    main = ["sh", "-c", script]
    own, other = socket.socketpair()
    inode, before = os.fstat(own.fileno()).st_ino, time.clock_gettime(time.CLOCK_BOOTTIME)
    with own, other, subprocess.Popen(main, stdin=own, stdout=subprocess.PIPE) as program:
        try:
            assert program.stdout.read(2) == b"\n\n"  # a line from each of the two
            after = time.clock_gettime(time.CLOCK_BOOTTIME) + 1
            seconds = {"never": math.inf, "before": before, "after": after}[first_exec]
            foreign = foreign_sockets(program.pid, [inode], seconds)
        finally:
            program.kill()
    assert foreign == ({inode} if first_exec == "before" else set())
