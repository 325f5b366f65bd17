"""The members of a group keep their quorum through releases, rollbacks and drains."""

import pytest

from cluster.objects import DataMove, Task, TaskStatus
from cluster.states import NodeState, TaskState
from manager.data.members import group_services
from manager.dispatcher.dataplane import DataplaneIndex
from manager.problems.members import _problem
from manager.store import Event
from tests.unit.deployments.groups import (
    CRASHED,
    STARTING,
    Shape,
    add_nodes,
    as_services,
    both_shapes,
    deployed,
    drain,
    member,
    number_of,
    revision_of,
)
from tests.unit.deployments.live import Live, service
from tests.unit.deployments.stack_data import change


@both_shapes
async def test_a_release_and_its_rollback_stop_one_member_at_a_time(live: Live, shape: Shape) -> None:
    group = await deployed(live, shape(1))
    assert (await live.deploy(*shape(2)))["Status"] == "deployed"
    assert group.revisions() == [2, 2, 2]
    assert (await live.roll_back())["Status"] == "deployed"
    assert group.revisions() == [1, 1, 1]
    assert group.fewest == 2


@both_shapes
async def test_the_automatic_rollback_takes_turns_too(live: Live, shape: Shape) -> None:
    group = await deployed(live, shape(1))

    def last_one_crashes(task: Task) -> TaskStatus | None:
        is_last = revision_of(task) == 2 and group.revisions() == [2, 2] and not task.running
        return CRASHED if is_last else None

    group.fault = last_one_crashes
    assert (await live.deploy(*shape(2)))["Status"] == "rolled-back"
    assert group.revisions() == [1, 1, 1]
    assert group.fewest == 2


async def test_a_version_that_has_paused_one_member_reaches_no_other(live: Live) -> None:
    pausing = {"Spec": {"UpdateConfig": {"Parallelism": 1, "FailureAction": "pause"}}}
    group = await deployed(live, as_services(1, **pausing))
    group.fault = lambda task: CRASHED if revision_of(task) == 2 else None
    await live.post(*as_services(2, **pausing))
    await live.run(60)
    assert group.revisions() == [1, 1]
    assert group.fewest == 2


@both_shapes
async def test_a_slow_member_is_awaited_across_an_election(live: Live, shape: Shape) -> None:
    group = await deployed(live, shape(1))
    group.fault = lambda task: STARTING if revision_of(task) == 2 else None
    await live.post(*shape(2))
    await live.run(10)
    await live.elect()
    await live.run(40)
    assert group.revisions() == [1, 1]


@both_shapes
async def test_the_user_s_parallelism_wins(live: Live, shape: Shape) -> None:
    at_once = {"Spec": {"UpdateConfig": {"Parallelism": 0}}}
    group = await deployed(live, shape(1, **at_once))
    await live.deploy(*shape(2, **at_once))
    assert group.fewest == 0


async def test_a_plain_stack_updates_its_services_together(live: Live) -> None:
    group = await deployed(live, as_services(1), Defaults="plain")
    await live.deploy(*as_services(2), Defaults="plain")
    assert group.fewest == 0


@both_shapes
@pytest.mark.parametrize("broken", [{3}, {2, 3}, {1, 2, 3}], ids=["one", "two", "all"])
async def test_a_release_repairs_members_that_need_all_to_be_updated(
    live: Live, shape: Shape, broken: set[int]
) -> None:
    group = await deployed(live, shape(1))

    def fault(task: Task) -> TaskStatus | None:
        if number_of(task) not in broken:
            return None
        if revision_of(task) == 1:
            return TaskStatus(state=TaskState.RUNNING, healthy=False)
        return STARTING if 1 in group.revisions() else None

    group.fault = fault
    await live.run(1)
    release = await live.post(*shape(2))
    await live.run(2)
    assert group.revisions() == [1] * (3 - len(broken)), "the unready members go first, and together"
    assert (await live.ended(release))["Status"] == "deployed"
    assert group.revisions() == [2, 2, 2]


async def test_a_member_that_the_release_leaves_broken_does_not_block_it(live: Live) -> None:
    group = await deployed(live, as_services(1))
    group.fault = lambda task: CRASHED if number_of(task) == 3 and 2 not in group.revisions() else None
    await live.run(20)
    await live.deploy(as_services(2)[0], *as_services(1)[1:])
    await live.run(20)
    assert group.revisions() == [2, 1, 1]


async def test_no_member_stops_while_another_one_s_node_is_down(live: Live) -> None:
    group = await deployed(live, as_services(1))
    live.silent.add("host3")
    await change(live, "host3", NodeState.DOWN)
    release = await live.post(*as_services(2))
    await live.run(60)
    assert [revision_of(task) for task in group.tasks() if task.node_id != "host3"] == [1, 1]
    live.silent.clear()
    await change(live, "host3")
    assert (await live.ended(release))["Status"] == "deployed"
    assert group.fewest == 2


async def test_services_are_spread_and_drained_apart_although_other_nodes_are_busier(live: Live) -> None:
    await add_nodes(live, "host4")
    others = [
        service(name, name, replicas=4, Template={"Placement": {"Constraints": [f"node.id=={name}"]}})
        for name in ("host2", "host4")
    ]
    await live.deploy(*others)
    await deployed(live, [*others, *as_services(1)])

    def nodes() -> set[str]:
        return {task.node_id for task in live.view.all(Task) if task.running and "kv" in task.service_name}

    assert len(nodes()) == 3
    await drain(live, "host1")
    await live.run(15)
    assert nodes() == {"host2", "host3", "host4"}


@both_shapes
async def test_two_drains_move_one_member_at_a_time(live: Live, shape: Shape) -> None:
    await add_nodes(live, "host4", "host5")
    group = await deployed(live, shape(1))
    drained = group.nodes()[:2]
    for name in drained:
        await drain(live, name)
    await live.run(20)
    assert len({*group.nodes()} - {*drained}) == 3
    assert group.fewest == 2


@both_shapes
async def test_a_drain_waits_for_the_member_that_a_release_has_stopped(live: Live, shape: Shape) -> None:
    group = await deployed(live, shape(1))
    group.fault = lambda task: STARTING if revision_of(task) == 2 else None
    release = await live.post(*shape(2))
    await live.run(5)
    await drain(live, group.nodes()[0])
    await live.run(10)
    assert [move.keeps_tasks for move in live.view.all(DataMove)] == [True]
    group.fault = lambda _: None
    assert (await live.ended(release))["Status"] == "deployed"
    assert len(set(group.nodes())) == 2
    assert group.fewest == 2


@pytest.mark.parametrize(("seed", "waits"), [("", True), ("kv1", False)], ids=["independent", "peers"])
async def test_clients_of_numbered_servers_wait_unless_they_are_peers_or_all_down(
    live: Live, seed: str, waits: bool
) -> None:
    members = as_services(1, Template={"Networks": [{"Target": "shop_net"}]})
    members[1]["Spec"]["TaskTemplate"]["ContainerSpec"]["Env"].append(f"SEED={seed}")
    group = await deployed(live, members, Networks=[{"Name": "shop_net", "Driver": "overlay"}])
    index, first = DataplaneIndex(live.view), live.service("kv1")

    async def first_is_awaited_without(*numbers: int) -> bool:
        before, old = {task.id: task for task in live.view.all(Task)}, {task.id for task in group.tasks()}
        group.fault = lambda task: (
            (CRASHED if task.id in old else STARTING) if number_of(task) in numbers else None
        )
        await live.run(8)
        changed = (task for task in live.view.all(Task) if task != before.get(task.id))
        index.apply(live.view, [Event(before.get(task.id), task) for task in changed])
        return index.service((first.endpoint.virtual_ips[0].network_id, first.id)).holds

    assert await first_is_awaited_without(1) is waits
    assert not await first_is_awaited_without(1, 2, 3)


@pytest.mark.parametrize(("count", "moves"), [(6, 2), (4, 0)])
async def test_half_of_a_group_on_one_node_is_reported_if_it_can_be_spread(
    live: Live, count: int, moves: int
) -> None:
    await live.deploy(member("kv", "shop_data{{.Task.Slot}}", 1, replicas=count))
    await add_nodes(live, "host3")
    problem = _problem(live.view, group_services(live.view, live.service("kv")))
    assert (repr(problem).count(" host3`") if problem else 0) == moves
