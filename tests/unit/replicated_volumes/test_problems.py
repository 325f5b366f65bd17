"""What is wrong with a replicated volume, and the metrics of it."""

from typing import Any

import pytest
from msgspec.structs import replace

from cluster.objects import Node, NodeDescription, NodeStatus, ReplicatedVolume, Task, TaskStatus, VolumeCopy
from cluster.objects.replicated_volume import SetAside
from cluster.seams import SECOND
from cluster.states import NodeState, TaskState
from cluster.telemetry.metrics import text
from cluster.values.problem import Problem
from manager.metrics.volumes import volume_metrics
from manager.replicated_volumes.problem_kinds import short_name
from manager.replicated_volumes.problems import volume_problems
from manager.store import Transaction, View
from tests.unit.api.replicated import FAILOVER, NOON, SPAN

NOW = NOON + 3600 * SECOND
RUNNING = Task(id="t", node_id="n2", running_at=NOON, status=TaskStatus(state=TaskState.RUNNING))
OVERTAKEN = SetAside(id="a1", node_id="n1", at=NOON + 400 * SECOND, size=7, reason="overtaken")


def aged(seconds: int) -> tuple[VolumeCopy, ...]:
    return (VolumeCopy(node_id="n3", at=NOW - seconds * SECOND),)


def state(task: Task = RUNNING, down: str = "", made: int = NOON, **changes: Any) -> View:
    """The volume db on host2, with a new copy on host3."""
    tx = Transaction(View.empty())
    for number in "123":
        status = NodeStatus(state=NodeState.DOWN if number == down else NodeState.READY)
        tx.create(Node(id=f"n{number}", description=NodeDescription(hostname=f"host{number}"), status=status))
    well = ReplicatedVolume(id="db", node_id="n2", task_id="t", every=60 * SECOND, receivers=("n3",))
    tx.create(replace(well, **{"copies": aged(5), **changes}))
    tx.create(task)
    return tx.commit(1, made)[0]


def found(**changes: Any) -> list[Problem]:
    view = state(**changes)
    return volume_problems(view, view.all(ReplicatedVolume), NOW)


def ended(seconds_ago: int) -> Task:
    return replace(RUNNING, status=TaskStatus(state=TaskState.SHUTDOWN, timestamp=NOW - seconds_ago * SECOND))


@pytest.mark.parametrize(
    ("changes", "kinds"),
    [
        ({}, []),
        ({"copies": aged(180)}, []),
        ({"copies": aged(181)}, ["copy-old"]),
        ({"copies": aged(65), "every": 5 * SECOND}, []),
        ({"copies": aged(66), "every": 5 * SECOND}, ["copy-old"]),
        ({"copies": aged(2000), "task": ended(2010)}, []),
        ({"copies": aged(2000), "task": ended(1000)}, ["copy-old"]),
        ({"copies": aged(2000), "task": replace(RUNNING, running_at=NOW - SECOND)}, []),
        ({"copies": ()}, ["copy-missing"]),
        ({"copies": (), "made": NOW - 200 * SECOND}, []),
        ({"copies": (), "size": 100 << 30}, []),
        ({"copies": (), "receivers": ()}, []),
        ({"receivers": (), "down": "3"}, ["copy-failing"]),
        ({"copies": aged(999), "errors": {"n3": "full", "n2": "slow"}}, ["owner", "copy-failing"]),
        ({"copies": aged(999), "down": "2"}, ["unavailable"]),
        ({"failovers": (FAILOVER,), "set_aside": (OVERTAKEN,)}, ["failover"]),
        ({"failovers": (replace(FAILOVER, acknowledged_at=1),), "set_aside": (OVERTAKEN,)}, ["set-aside"]),
        ({"failovers": (replace(FAILOVER, acknowledged_at=1),)}, []),
        (
            {"failovers": (FAILOVER,), "set_aside": (replace(OVERTAKEN, reason="found"),)},
            ["failover", "set-aside"],
        ),
        ({"set_aside": (replace(OVERTAKEN, reason="import"), replace(OVERTAKEN, reason="restore"))}, []),
        ({"failovers": (FAILOVER,), "removed": True}, []),
    ],
)
def test_what_is_a_problem(changes: dict[str, Any], kinds: list[str]) -> None:
    assert [short_name(problem.kind) for problem in found(**changes)] == kinds


def test_a_failover_says_what_is_missing_and_how_to_get_it_back() -> None:
    (away,) = found(failovers=(FAILOVER,), overtaken=("n1",), down="1")
    assert SPAN in away.text
    assert "When host1 is back" in away.advice
    (back,) = found(failovers=(FAILOVER,), set_aside=(OVERTAKEN,))
    assert "`shoal restore set-aside db a1`" in back.advice
    assert "`shoal volume acknowledge db`" in back.advice


def test_the_name_of_a_file_in_an_error_stays_text() -> None:
    (problem,) = found(errors={"n3": "can't read \x1b[2J\n"})
    assert str(problem).isprintable()


def test_metrics() -> None:
    view = state(failovers=(FAILOVER,), set_aside=(OVERTAKEN,), errors={"n3": "full"}, size=9)
    lines = text(volume_metrics(view, NOW)).decode().splitlines()
    assert {line.removeprefix("shoal_volume_") for line in lines if not line.startswith("#")} == {
        'size_bytes{stack="",volume="db"} 9.0',
        'copy_age_seconds{node="host3",node_id="n3",stack="",volume="db"} 5.0',
        'copies_failing{stack="",volume="db"} 1.0',
        'failovers_unacknowledged{stack="",volume="db"} 1.0',
        'failover_missing_seconds{stack="",volume="db"} 342.0',
        'set_aside_bytes{stack="",volume="db"} 7.0',
        'problems{kind="failover",stack="",volume="db"} 1.0',
        'problems{kind="copy-failing",stack="",volume="db"} 1.0',
    }
