"""Host names and short IDs mean the same on every node, without early discovery too."""

import socket
from collections.abc import Mapping

import pytest
from msgspec.structs import replace

from cluster.extensions.discovery import LABEL
from cluster.objects import ContainerAttachment, Node, TaskStatus
from cluster.objects.task import OneOff
from cluster.protocol.dataplane import DataplaneChanges, PeerRecord
from cluster.states import NodeState, TaskState
from cluster.values.container_ids import container_id
from manager.dispatcher.records import container_records
from netplane.names.dns.zone import Zone
from netplane.names.zones import Names
from netplane.networks.records import ClusterRecords
from tests.unit.netplane.stack import PULLING, READY, STARTING, UNHEALTHY, VIP, Stack

MEMBER = "db-{{.Task.Slot}}"


@pytest.fixture
def stack() -> Stack:
    stack = Stack()
    stack.add("db", labels={LABEL: "false"})
    return stack


def elsewhere(records: ClusterRecords) -> Zone:
    """The zone of a node that runs none of the containers."""
    return Names(records, {}, str, ()).zone("net")


def numbers(names: Mapping[bytes, tuple[bytes, ...]], name: str) -> list[int]:
    return sorted(packed[-1] for packed in names.get(name.encode(), ()))


@pytest.mark.parametrize("status", [READY, STARTING, UNHEALTHY])
def test_a_member_is_found_once_it_runs_and_its_address_leads_back_to_it(
    stack: Stack, status: TaskStatus
) -> None:
    stack.task(1, status, hostname=MEMBER)
    zone = elsewhere(stack.records()[0])
    for name in ("db-1", "db-1.net", container_id("t1")[:12], zone.pointers["10.0.0.1"]):
        assert numbers(zone.names, name) == [1], name
    assert zone.pointers["10.0.0.1"] == "s_db.1.t1.net"
    assert numbers(zone.names, "tasks.db") == stack.backends() == ([1] if status is READY else [])


def test_a_task_without_a_host_name_is_found_by_its_short_id(stack: Stack) -> None:
    stack.task(1, STARTING)
    stack.task(2, READY, one_off=OneOff())
    names = elsewhere(stack.records()[0]).names
    assert [numbers(names, container_id(id)[:12]) for id in ("t1", "t2")] == [[1], [2]]


def test_a_host_name_goes_over_to_the_replacement_on_all_nodes_alike(stack: Stack) -> None:
    stack.task(1, READY, hostname="first", desired_state=TaskState.SHUTDOWN)
    stack.task(2, PULLING, hostname="first", slot=1)
    assert numbers(elsewhere(stack.records()[0]).names, "first") == []
    stack.task(2, STARTING, hostname="first", slot=1)
    assert numbers(elsewhere(stack.records()[0]).names, "first") == [2]
    assert stack.resolve("first") == [[2]]
    stack.set_node("n", NodeState.DOWN)
    assert numbers(elsewhere(stack.records()[0]).names, "first") == []


def test_a_one_off_task_does_not_take_a_members_name(stack: Stack) -> None:
    stack.task(1, READY, hostname="first")
    stack.task(2, READY, hostname="first", one_off=OneOff())
    assert numbers(elsewhere(stack.records()[0]).names, "first") == [1]
    assert stack.resolve("first") == [[1]]


def test_a_host_name_that_is_the_services_name_means_the_service(stack: Stack) -> None:
    stack.task(1, READY, hostname="db")
    assert stack.resolve("db") == [[VIP]]


def test_a_silent_nodes_task_keeps_its_host_name_unless_another_has_it(stack: Stack) -> None:
    stack.node("far")
    stack.task(1, READY, hostname="shared")
    stack.task(2, READY, hostname="shared", node_id="far")
    stack.task(3, READY, hostname=MEMBER, node_id="far")
    records = stack.records()[0]
    assert numbers(elsewhere(records).names, "shared") == [1, 2]
    records.apply(DataplaneChanges(peers=(PeerRecord("far", "192.0.2.2", silent=True),)))
    assert [numbers(elsewhere(records).names, name) for name in ("shared", "db-3")] == [[1], [3]]


def test_an_attached_container_is_found_by_its_short_id(stack: Stack) -> None:
    place = ContainerAttachment(container_id="ab" * 32, network_id="net", name="box", address="10.0.0.7/24")
    node = stack.view.get(Node, "n")
    assert node is not None
    records = stack.records()[0]
    endpoints = container_records(replace(node, containers=(place,)))
    records.apply(DataplaneChanges(endpoints=tuple(endpoints.values())))
    zone = elsewhere(records)
    assert zone.names[b"ab" * 6] == zone.names[b"box"] == (socket.inet_aton("10.0.0.7"),)
    assert zone.pointers["10.0.0.7"] == "box.net"
