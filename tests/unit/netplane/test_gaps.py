"""Who waits while a service has no ready task, from the managers' tasks to a node's backends."""

from dataclasses import replace as changed
from typing import Any

import pytest
from msgspec.structs import replace

from cluster.api.deployments import SAFE
from cluster.extensions.http import HttpRoute
from cluster.extensions.role import ROLE
from cluster.objects import RestartHistory, Service, Task, TaskStatus
from cluster.protocol.dataplane import GAP_HELD_FOR
from cluster.states import TaskReason, TaskState
from cluster.values.stack_label import DEFAULTS
from manager.dispatcher.dataplane import DataplaneIndex
from manager.dispatcher.gaps import CRASH_LOOP
from manager.store import Event
from netplane.balancing.balanced import BackendTable
from netplane.model import Routed
from netplane.networks.gaps import UNREADY_HIDDEN_FOR
from netplane.networks.records import Touched
from netplane.relays.http_backends import backends, usual_options
from netplane.relays.http_config import assembled
from netplane.relays.http_layout import abandoned, place
from tests.unit.netplane.stack import READY, STARTING, UNHEALTHY, VIP, Stack

HALTING = replace(READY, ready=False, reason=TaskReason.MACHINE_STOPS)


def safe_stack(status: TaskStatus, **fields: Any) -> Stack:
    stack = Stack()
    stack.add("db", labels={DEFAULTS: SAFE})
    stack.task(1, status, **{"ran_on": "n", **fields})
    return stack


@pytest.mark.parametrize(
    ("status", "fields", "waits"),
    [
        pytest.param(STARTING, {}, True, id="a successor"),
        pytest.param(TaskStatus(state=TaskState.FAILED), {}, True, id="just crashed"),
        pytest.param(HALTING, {}, True, id="a reboot"),
        pytest.param(STARTING, {"ran_on": ""}, False, id="the first start"),
        pytest.param(UNHEALTHY, {}, False, id="unhealthy"),
        pytest.param(READY, {"desired_state": TaskState.REMOVE}, False, id="scaled to 0"),
        pytest.param(STARTING, {"restarts": RestartHistory(streak=CRASH_LOOP)}, False, id="a crash loop"),
    ],
)
def test_who_waits(status: TaskStatus, fields: dict[str, Any], waits: bool) -> None:
    before, after = safe_stack(READY), safe_stack(status, **fields)
    table = after.records()[1]
    assert [port.awaited for port in table.ports.values()] == [waits]
    assert bool(table.awaited) is waits
    index = DataplaneIndex(before.view)
    index.apply(after.view, [Event(before.view.get(Task, "t1"), after.view.get(Task, "t1"))])
    assert index.networks["net"].services["db"].holds is waits


def test_a_node_holds_clients_before_the_managers_know_of_a_crash() -> None:
    table = BackendTable(safe_stack(READY).records()[0], {"t1"}, set())
    table.update(Touched(whole={"net", "in"}))
    assert [port.awaited for port in table.ports.values()] == [True]


def test_the_wait_is_bounded() -> None:
    stack = safe_stack(STARTING)
    assert stack.resolve("db") == [[VIP]]
    assert stack.resolve("tasks.db") == [[1]]
    records, table = stack.records()
    records.follow_gaps(Touched(whole={"net", "in"}), (), 0)
    for now, by_name, port_waits in (
        (UNREADY_HIDDEN_FOR - 1, (), True),
        (UNREADY_HIDDEN_FOR, ("10.0.0.1",), True),
        (GAP_HELD_FOR - 1, ("10.0.0.1",), True),
        (GAP_HELD_FOR, ("10.0.0.1",), False),
    ):
        records.follow_gaps(touched := Touched(), (), now)
        table.update(touched)
        assert table.vips["net"][f"10.0.0.{VIP}"] == by_name
        assert [port.awaited for port in table.ports.values()] == [port_waits]
    assert records.gaps.next_change() is None


def test_a_member_is_reached_while_it_is_unready_but_its_published_port_waits() -> None:
    before, after = safe_stack(READY), safe_stack(STARTING)
    for stack in (before, after):
        service = stack.view.get(Service, "db")
        labels = {**service.spec.labels, ROLE.label: "member"}
        stack.put(replace(service, spec=replace(service.spec, labels=labels)))
    assert after.backends() == [1]
    assert [port.awaited for port in after.records()[1].ports.values()] == [True]
    index = DataplaneIndex(before.view)
    for old, new in ((before, after), (after, before)):
        index.apply(new.view, [Event(old.view.get(Task, "t1"), new.view.get(Task, "t1"))])
        assert index.networks == DataplaneIndex(new.view).networks


@pytest.mark.parametrize("single", [True, False])
def test_held_requests_get_the_new_task_in_the_backend_in_which_they_wait(single: bool) -> None:
    gap = Routed("web", HttpRoute(hosts=("a.example",), port=80), (), waits=True, single=single)
    before = assembled("", backends({"10.1.0.9": gap}), usual_options(), {}).layout
    ready = changed(gap, backends=("10.1.0.2",), waits=False)
    placement = place(before, backends({"10.1.0.9": ready}), challenges=False)
    (backend,) = before.routes.values()
    enabled = [server.split("_")[1] for server, on in placement.layout.servers[backend].items() if on]
    assert enabled == ["10.1.0.2"]
    assert abandoned(before, placement) == set(before.servers[backend])
