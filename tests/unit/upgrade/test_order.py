"""Which machine comes next, and when none may."""

from typing import Any

import pytest

from shoal.tools.upgrade.order import Machine, Wait, machines, next_step, of_managers


def node(name: str, manager: dict[str, Any] | None = None, state: str = "ready") -> dict[str, Any]:
    described = {
        "ID": f"{name}id",
        "Description": {"Hostname": name},
        "Status": {"State": state, "Addr": name},
    }
    return described | ({"ManagerStatus": manager} if manager is not None else {})


NODES = [
    node("host1", {"Leader": True, "Reachability": "reachable"}),
    node("host2", {"Reachability": "reachable"}),
    node("host4"),
    node("host3"),
]


def overview(*connected: str) -> dict[str, Any]:
    names = ("host1", "host2", "host3", "host4")
    return {"Nodes": [{"ID": f"{name}id", "Connected": name in (connected or names)} for name in names]}


def test_workers_come_first_and_the_leader_last() -> None:
    assert [each.name for each in machines(NODES, overview())] == ["host3", "host4", "host2", "host1"]


def test_a_node_whose_daemon_restarts_is_waited_for() -> None:
    found = machines(NODES, overview("host1", "host2", "host4"))
    assert next_step(found, "", {"host4id"}) == Wait("node host3 is not connected to the managers")


def test_a_node_that_is_down_is_named_with_the_reason() -> None:
    down = node("host3", state="down")
    down["Status"]["Message"] = "heartbeat failure"
    (found,) = machines([down], overview())
    assert found.trouble == "node host3 is down: heartbeat failure"


def test_the_next_is_the_first_that_is_left_and_then_there_is_none() -> None:
    found = machines(NODES, overview())
    step = next_step(found, "", {"host1id", "host2id"})
    assert isinstance(step, Machine)
    assert step.name == "host2"
    assert next_step(found, "", ()) is None


def test_nothing_is_upgraded_while_a_manager_is_away() -> None:
    assert next_step(machines(NODES, overview()), "host2 is away", {"host1id"}) == Wait("host2 is away")


@pytest.mark.parametrize(
    ("role", "may_fail", "trouble"),
    [
        ("follower", 1, ""),
        ("unreachable", 0, "manager host2 takes no part: timed out"),
        ("left-behind", 0, "manager host2 takes no part: timed out"),
        ("follower", -1, "no quorum"),
    ],
)
def test_managers_are_well_when_all_take_part(role: str, may_fail: int, trouble: str) -> None:
    managers = [
        {"ID": "1", "Hostname": "host1", "Role": "leader", "Problem": ""},
        {"ID": "2", "Hostname": "host2", "Role": role, "Problem": "timed out"},
    ]
    health = {"Managers": managers, "Quorum": {"MayFail": may_fail}, "Problems": ["no quorum"]}
    assert of_managers(health) == trouble
