"""Early discovery, from the managers' tasks to a node's DNS answers and backends."""

import pytest
from msgspec.structs import replace

from cluster.extensions.discovery import LABEL
from cluster.extensions.readiness import HTTP, STANDBYS
from cluster.objects import TaskStatus
from cluster.objects.task import OneOff
from cluster.states import NodeState, TaskReason, TaskState
from manager.dispatcher.dataplane import DataplaneIndex
from manager.store import Event
from tests.unit.netplane.stack import PULLING, READY, STANDBY, STARTING, UNHEALTHY, VIP, Stack


@pytest.fixture
def stack() -> Stack:
    stack = Stack()
    stack.add("db", "postgres")
    return stack


@pytest.mark.parametrize("status", [PULLING, STARTING, UNHEALTHY, READY])
@pytest.mark.parametrize("name", ["db", "s_db", "postgres", "db.net"])
def test_a_task_finds_itself_and_not_the_one_it_replaces(stack: Stack, status: TaskStatus, name: str) -> None:
    stack.task(1, READY)
    stack.task(2, status, slot=1)
    assert stack.resolve(name, asker=2) == [[2]]
    assert stack.resolve(name) == [[VIP]]


def test_unready_replicas_find_each_other_and_ready_ones_get_the_virtual_ip(stack: Stack) -> None:
    for number, status in enumerate((READY, READY, STARTING, PULLING), 1):
        stack.task(number, status)
    assert stack.resolve("db", asker=3) == [[3, 1, 2]]
    assert stack.resolve("db", asker=1) == [[VIP]]
    assert sorted(stack.resolve("tasks.db", asker=1)[0]) == [1, 2, 3]
    assert sorted(stack.resolve("tasks.db")[0]) == stack.backends() == [1, 2]


@pytest.mark.parametrize("alias", ["postgres", "Postgres"])
def test_an_alias_of_several_services_still_means_them_all(stack: Stack, alias: str) -> None:
    stack.add("db", alias)
    stack.add("standby", alias, vip=101)
    stack.task(1, STARTING)
    assert stack.resolve("postgres", asker=1) == [[1, 101]]


def test_a_one_off_task_is_a_client_of_its_service(stack: Stack) -> None:
    stack.task(1, READY, one_off=OneOff(), hostname="first")
    assert stack.resolve("db", asker=1) == [[VIP]]
    assert stack.backends() == []


def test_a_name_leads_to_unready_tasks_only_while_none_is_ready(stack: Stack) -> None:
    stack.task(1, STARTING)
    stack.task(2, UNHEALTHY)
    stack.task(3, PULLING)
    stack.task(4, READY, desired_state=TaskState.SHUTDOWN)
    stack.task(5, replace(READY, ready=False, reason=TaskReason.MACHINE_STOPS))
    assert sorted(stack.resolve("tasks.db")[0]) == stack.backends() == [1, 2]
    stack.task(3, READY)
    assert stack.resolve("tasks.db")[0] == stack.backends() == [3]
    stack.set_node("n", NodeState.DOWN)
    assert stack.backends() == []


def test_ports_and_routes_lead_to_no_unready_task(stack: Stack) -> None:
    stack.add("db", labels={"shoal.http.host": "db.example.com", "shoal.http.port": "80"})
    stack.task(1, STARTING)
    table = stack.records()[1]
    assert [each.backends for each in (*table.ports.values(), *table.routes.values())] == [(), ()]
    assert not table.leads_to("10.1.0.1")


def test_clients_of_a_service_that_scales_to_zero_wait_for_a_ready_task(stack: Stack) -> None:
    stack.add("db", labels={"shoal.scale.min": "0", "shoal.scale.max": "1", "shoal.scale.cpu": "70%"})
    stack.task(1, STARTING)
    assert stack.backends() == []


def test_without_a_virtual_ip_the_name_itself_gives_the_unready_tasks(stack: Stack) -> None:
    stack.add("db", vip=0)
    stack.task(1, STARTING)
    assert stack.resolve("db") == stack.resolve("s_db.1.t1") == [[1]]


def test_a_host_name_means_its_ready_task_and_else_the_unready_one(stack: Stack) -> None:
    stack.task(1, READY, hostname="etcd{{.Task.Slot}}")
    stack.task(2, STARTING, hostname="etcd{{.Task.Slot}}")
    stack.task(3, STARTING, hostname="etcd1", slot=1)
    stack.task(4, STARTING, hostname="db")
    stack.task(5, STARTING, hostname="{{.Nothing}}")
    assert [stack.resolve(name) for name in ("etcd1", "etcd2", "db")] == [[[1]], [[2]], [[VIP]]]


def test_a_replica_s_name_follows_its_replacement_before_that_is_ready(stack: Stack) -> None:
    name = "db-{{.Task.Slot}}"
    stack.task(1, READY, hostname=name, desired_state=TaskState.SHUTDOWN)
    stack.task(2, READY, hostname=name)
    assert stack.resolve("db-1", asker=2) == [[]]
    stack.task(3, STARTING, hostname=name, slot=1)
    assert stack.resolve("db-1", asker=2) == stack.resolve("db-1") == [[3]]


def test_the_name_of_a_service_with_standbys_leads_to_its_primary_or_nowhere(stack: Stack) -> None:
    service = stack.add("db")
    stack.put(replace(service, spec=replace(service.spec, labels={HTTP: "8008", STANDBYS: "true"})))
    for number in (1, 2):
        stack.task(number, STANDBY, hostname="db-{{.Task.Slot}}")
    assert stack.backends() == []
    assert [stack.resolve(name, asker=1) for name in ("db", "db-2")] == [[[VIP]], [[2]]]
    stack.task(2, READY, hostname="db-{{.Task.Slot}}")
    assert stack.backends() == [2]
    assert stack.resolve("db-1") == [[1]]


def test_without_the_option_only_ready_tasks_are_found_and_a_change_counts_at_once(stack: Stack) -> None:
    before = stack.add("db", labels={LABEL: "false"})
    stack.task(1, STARTING)
    assert stack.resolve("db", asker=1) == [[VIP]]
    assert stack.resolve("tasks.db", asker=1)[0] == stack.backends() == []
    index = DataplaneIndex(stack.view)
    after = stack.add("db")
    assert ("net", "t1") in index.apply(stack.view, [Event(before, after)]).endpoints
    assert index.networks == DataplaneIndex(stack.view).networks
