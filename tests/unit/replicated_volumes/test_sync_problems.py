"""Sync volumes have problems, a status and metrics of their own."""

from typing import Any

import pytest
from msgspec.structs import replace

from cluster.objects import ReplicatedVolume
from cluster.objects.replicated_volume import Mirror, SetAside, Verification
from cluster.states import NodeState
from cluster.telemetry.metrics import text
from manager.metrics.volumes import volume_metrics
from manager.replicated_volumes.problem_kinds import short_name
from manager.replicated_volumes.problems import volume_problems
from manager.replicated_volumes.status import status
from manager.store import Transaction, View
from tests.unit.replicated_volumes.volumes import node

GIB = 1 << 30
NOW = 10**18
WELL = Mirror(size=4 * GIB, minor=1, rebuild_after=1, secondary="b", in_sync=True, formatted=True)


def state(down: str = "", used: int = GIB, errors: dict[str, str] | None = None, **changes: Any) -> View:
    """Return a view with the volume db, whose primary is a and whose secondary is b."""
    tx = Transaction(View.empty())
    for name in "ab":
        tx.create(node(name, NodeState.DOWN if name in down else NodeState.READY))
    mirror = replace(WELL, **changes)
    tx.create(ReplicatedVolume(id="db", node_id="a", size=used, errors=errors or {}, sync=mirror))
    return tx.commit(1, 1)[0]


@pytest.mark.parametrize(
    ("changes", "kind", "words"),
    [
        ({"secondary": "", "in_sync": False}, "one-copy", "it has no secondary"),
        ({"down": "b"}, "one-copy", "its secondary, b, is down"),
        ({"in_sync": False}, "resync", "until b is in sync. "),
        ({"in_sync": False, "to_copy": GIB}, "resync", "(75%, 1GiB to copy)"),
        ({"down": "a"}, "unavailable", "the secondary b takes over"),
        ({"down": "a", "formatted": False, "in_sync": False}, "unavailable", "was being created on a"),
        ({"unusable": ("a",)}, "unavailable", "whose copy has failed"),
        ({"unheard": ("b",)}, "unavailable", "b has not reported"),
        ({"down": "ab"}, "unavailable", "Recover one of the two nodes"),
        ({"down": "a", "in_sync": False, "outdated_at": 1}, "unavailable", "volume failover --force db"),
        ({"down": "a", "in_sync": False, "outdated_at": 1}, "unavailable", "the copy on b is outdated"),
        ({"down": "a", "in_sync": False}, "unavailable", "restore a backup"),
        ({"errors": {"a": "disk\x1bfailed"}}, "owner", "on a: disk failed"),
        ({"errors": {"b": "no room"}}, "secondary", "on b: no room"),
        ({"verification": Verification(asked_at=1, ended_at=2, different=4096)}, "verification", "4KiB"),
        ({"verification": Verification(asked_at=1, error="link lost")}, "verification", "link lost"),
        ({"used": 7 * GIB // 2}, "nearly-full", "`shoal volume resize db SIZE`"),
        ({"used": GIB, "grown": GIB}, "nearly-full", "will grow to 4GiB"),
    ],
)
def test_each_fault_is_one_problem_with_a_cure(changes: dict[str, Any], kind: str, words: str) -> None:
    view = state(**changes)
    (problem,) = volume_problems(view, view.all(ReplicatedVolume), NOW)
    assert short_name(problem.kind) == kind
    assert words in f"{problem.text}. {problem.advice}"
    assert problem.advice or kind == "unavailable"


@pytest.mark.parametrize(
    ("node_id", "command"), [("a", "restore set-aside db x"), ("b", "volume import db FILE")]
)
def test_only_the_primary_s_set_aside_data_is_offered_for_a_restore(node_id: str, command: str) -> None:
    view, data = state(), SetAside(id="x", node_id=node_id, reason="repair")
    (problem,) = volume_problems(view, [replace(view.get(ReplicatedVolume, "db"), set_aside=(data,))], NOW)
    assert f"`shoal {command}` makes it the volume's current data" in problem.advice


def test_a_volume_in_sync_has_no_problem() -> None:
    view = state(verification=Verification(asked_at=1, ended_at=2))
    assert volume_problems(view, view.all(ReplicatedVolume), NOW) == []


def test_docker_shows_the_progress() -> None:
    view = state(in_sync=False, to_copy=GIB)
    (volume,) = view.all(ReplicatedVolume)
    assert status(view, volume, NOW) == {
        "content": "on a",
        "replication": "sync",
        "secondary": "b (syncing: 75%, 1GiB to copy)",
        "size": "1GiB of 4GiB used",
    }


@pytest.mark.parametrize(("changes", "value"), [({}, 1), ({"down": "b"}, 0), ({"in_sync": False}, 0)])
def test_the_metric_says_whether_there_are_two_copies(changes: dict[str, Any], value: int) -> None:
    lines = text(volume_metrics(state(**changes), NOW)).decode().splitlines()
    assert f'shoal_volume_in_sync{{stack="",volume="db"}} {value}.0' in lines


@pytest.mark.parametrize("changes", [{"down": "a", "to_copy": GIB}, {}])
def test_a_secondary_that_gets_no_data_is_not_shown_as_syncing(changes: dict[str, Any]) -> None:
    view = state(in_sync=False, **changes)
    (volume,) = view.all(ReplicatedVolume)
    assert status(view, volume, NOW)["secondary"] == "b (out of sync)"
