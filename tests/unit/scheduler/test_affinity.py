"""The tasks of an affinity group share a node."""

from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from cluster.objects import Node, Service, Task
from cluster.spec import ContainerSpec, Mount, ServiceSpec
from cluster.states import Availability, NodeState, TaskState
from cluster.values.stack_label import STACK
from manager.scheduler import NodeTable, decide
from shoal.compose.project.loading import load_project
from tests.unit.scheduler.cluster_of import node, task


def member(id: str, stack: str = "shop", group: str = "files", **settings: Any) -> Task:
    made = task(id, f"service-{id[0]}", **settings)
    container = ContainerSpec(image="i", mounts=[Mount(type="volume", source="files", target="/files")])
    labels = {STACK: stack, "shoal.affinity": group}
    return replace(made, service_labels=labels, spec=replace(made.spec, container_spec=container))


def running(node_id: str, **settings: Any) -> Task:
    return member("r", node_id=node_id, state=TaskState.RUNNING, **settings)


def with_data(found: Node) -> Node:
    return replace(found, description=replace(found.description, local_volumes={"files": 1}))


def nodes_of(table: NodeTable, *tasks: Task) -> list[str]:
    return [placement.node_id for placement in decide(table, tasks, 0).placements]


def test_the_first_task_chooses_the_node_for_all() -> None:
    assert nodes_of(NodeTable([node("a"), node("b")]), member("x1"), member("x2")) == ["a", "a"]


def test_a_task_joins_its_group_and_no_other() -> None:
    table = NodeTable([node("a"), node("b")], [running("b")])
    assert nodes_of(table, member("x")) == ["b"]
    assert nodes_of(table, member("x", stack="other")) == ["a"]
    assert nodes_of(table, member("x", group="off")) == ["a"]
    table.drop_task("r")
    assert nodes_of(table, member("x")) == ["a"]


def test_a_task_waits_for_room_beside_its_group() -> None:
    table = NodeTable([node("a"), node("b")], [running("b", cpus=3)])
    decision = decide(table, [member("x1", cpus=1), member("x2", cpus=1)], 0)
    assert [each.id for each in decision.unplaced] == ["x2"]
    assert decision.explanation == (
        "no suitable node (insufficient resources on 1 node): its affinity group files runs on node b"
    )


def test_a_group_stays_in_an_update_and_leaves_a_node_that_is_drained_or_given_up() -> None:
    stopping = running("b", desired=TaskState.SHUTDOWN)
    drained, down = node("b", availability=Availability.DRAIN), node("b", state=NodeState.DOWN)
    assert nodes_of(NodeTable([node("a"), node("b")], [stopping]), member("x")) == ["b"]
    assert nodes_of(NodeTable([node("a"), drained], [running("b")]), member("x")) == ["a"]
    assert nodes_of(NodeTable([node("a"), down], [running("b")]), member("x")) == []
    assert nodes_of(NodeTable([node("a"), down], [stopping]), member("x")) == ["a"]


def test_a_group_begins_where_its_data_is() -> None:
    assert nodes_of(NodeTable([node("a"), with_data(node("b"))]), member("x1"), member("x2")) == ["b", "b"]


def test_a_task_does_not_leave_its_data_for_its_group() -> None:
    table = NodeTable([node("a"), with_data(node("b"))], [running("a")])
    assert decide(table, [replace(member("x"), data_node="b")], 0).explanation == (
        "no suitable node (its data is on node b, but its affinity group files runs on node a)"
    )


def table_of(nodes: list[Node], *members: Task, tasks: tuple[Task, ...] = ()) -> NodeTable:
    table = NodeTable(nodes, tasks)
    for each in members:
        spec = ServiceSpec(name=each.service_name, labels=each.service_labels, task_template=each.spec)
        table.put_service(Service(id=each.service_id, spec=spec))
    return table


def test_a_group_obeys_the_constraints_of_a_member_that_does_not_run() -> None:
    pinned, free = member("d", constraints=["node.hostname==b"]), member("x")
    table = table_of([node("a"), node("b", availability=Availability.DRAIN)], pinned, free)
    assert "is constrained to node b" in decide(table, [free], 0).explanation
    table.put_node(node("b"))
    assert nodes_of(table, free) == ["b"]
    assert table.drop_service(pinned.service_id)
    assert nodes_of(table, free) == ["a"]


def test_a_group_waits_for_a_drained_node_with_any_member_s_data() -> None:
    bare = replace(member("x"), spec=task("x").spec)
    drained = with_data(node("b", availability=Availability.DRAIN))
    table = table_of([node("a"), drained], member("d"), bare)
    for each in (member("d"), bare):
        assert "the data of its affinity group files is on node b" in decide(table, [each], 0).explanation
    table.put_node(with_data(node("b")))
    assert nodes_of(table, bare) == ["b"]


def test_constraints_and_a_lost_node_move_a_group_from_its_data() -> None:
    moved = replace(member("d", constraints=["node.hostname==a"]), data_node="b")
    free = replace(member("x"), data_node="b")
    assert nodes_of(table_of([node("a"), with_data(node("b"))], moved, free), free) == ["a"]
    lost = with_data(node("b", state=NodeState.DOWN))
    assert nodes_of(table_of([node("a"), lost], member("x")), member("x")) == ["a"]


def test_a_group_that_has_strayed_follows_its_pinned_member_back() -> None:
    pinned = replace(member("d", constraints=["node.hostname==b"]), data_node="b")
    table = table_of([node("a"), with_data(node("b"))], pinned, member("r"), tasks=(running("a"),))
    assert nodes_of(table, pinned) == ["b"]
    table.put_task(replace(pinned, node_id="b", status=running("b").status))
    assert nodes_of(table, replace(member("r2"), data_node="a")) == ["b"]


def test_a_group_begins_where_its_data_was_used_last() -> None:
    def used(id: str, at: int) -> Node:
        found = with_data(node(id))
        return replace(found, description=replace(found.description, used_volumes={"files": at}))

    assert nodes_of(NodeTable([used("a", 5), used("b", 9), used("c", 7)]), member("x")) == ["b"]


@pytest.mark.parametrize(
    "need",
    [
        "volumes: ['files:/f', 'db:/d']",
        "volumes: ['files:/f'], deploy: {placement: {constraints: [node.hostname==b]}}",
    ],
)
def test_a_group_s_first_service_starts_where_those_that_wait_for_it_must_run(
    tmp_path: Path, need: str
) -> None:
    (tmp_path / "compose.yml").write_text(
        "services: {init: {image: i, volumes: ['files:/f']},"
        f" app: {{image: i, depends_on: [init], {need}}}}}\n"
        "volumes: {files: {}, db: {}}"
    )
    spec = load_project(tmp_path, name="shop", environ={}).stack({}).services[0].spec
    assert spec.name == "shop_init"
    first = replace(member("x"), service_labels=spec.labels, spec=spec.task_template)
    b = replace(node("b"), description=replace(node("b").description, local_volumes={"shop_db": 1}))
    assert nodes_of(table_of([node("a"), b, node("c")], first), first) == ["b"]


def test_a_bad_constraint_for_the_group_counts_as_none() -> None:
    labels = {"shoal.affinity": "g", "shoal.affinity.constraints": "what, node.hostname==b"}
    first = replace(member("x"), service_labels=labels)
    assert nodes_of(table_of([node("a"), node("b")], first), first) == ["b"]
