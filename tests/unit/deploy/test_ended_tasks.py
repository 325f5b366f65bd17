"""A deployment starts failed tasks again, and its plan and progress count every task."""

from typing import Any
from unittest.mock import Mock

import pytest

from cluster.api.spec_json import spec_json
from manager.planning.outcome import Move, Place, ServiceOutcome
from manager.planning.sentences import _service
from shoal.client.convergence import combined
from shoal.client_side.deploy import Deployment, Options
from shoal.client_side.plan_additions import task_sentences
from shoal.client_side.rollout import Standing
from tests.unit.stack.compose import stack
from tests.unit.stack.steps import deployment

NONE = "condition: none"


def half_ended(policy: str, state: str, update: str = "") -> tuple[Any, Any, dict[str, Any]]:
    whole = stack(f"services: {{w: {{image: i, deploy: {{replicas: 2, restart_policy: {{{policy}}}}}}}}}")
    found = {"ID": "s", "Spec": spec_json(whole.services[0].spec), "UpdateStatus": {"State": update}}
    tasks = [
        {"ID": "a", "Slot": 1, "NodeID": "n", "DesiredState": "running", "Status": {"State": "running"}},
        {"ID": "b", "Slot": 2, "NodeID": "m", "DesiredState": "shutdown", "Status": {"State": state}},
    ]
    answers = {"/services": [found], "/services/s": found, "/tasks": tasks}
    return Mock(get=lambda path, **query: answers.get(path, [])), whole, found


def planned(name: str, **more: Any) -> list[dict[str, Any]]:
    return [{"Name": name, "Action": "update", "Stops": [], "Replaced": [], "Moves": [], **more}]


@pytest.mark.parametrize(
    ("policy", "state", "update", "again"),
    [
        (NONE, "failed", "", True),
        (NONE, "running", "completed", True),  # its node is lost
        ("condition: on-failure, max_attempts: 2", "failed", "", True),
        (NONE, "complete", "", False),
        (NONE, "failed", "paused", False),
        ("condition: any", "failed", "", False),
    ],
)
def test_a_task_that_has_ended_for_good_starts_again(
    policy: str, state: str, update: str, again: bool
) -> None:
    engine, whole, found = half_ended(policy, state, update)
    for asked in (True, False):
        (spec,) = Deployment(engine, whole, Options(restart_failed=asked)).proposal()["Services"]
        assert spec["TaskTemplate"]["ForceUpdate"] == int(again and asked)
    said = " ".join(task_sentences(engine, whole, [found], planned(found["Spec"]["Name"])))
    assert ("no longer restarted would start again" in said) == again


@pytest.mark.parametrize(("state", "told"), [("running", True), ("complete", False)])
def test_the_plan_says_that_a_run_would_be_stopped(state: str, told: bool) -> None:
    run, engine, answers = deployment("replicated", "ready", "complete")
    answers["/tasks"][0]["Status"]["State"] = state
    plan = planned(run.stack.services[0].spec.name, Stops=[{"Slot": 0}])
    said = " ".join(task_sentences(engine, run.stack, answers["/services"], plan))
    assert ("its run in progress would be stopped" in said) == told


def test_the_progress_counts_dead_replicas_without_waiting_for_them() -> None:
    engine, _, found = half_ended(NONE, "failed")
    now = combined({"w": Standing(found, engine.get("/tasks"), {}).awaited})
    assert (now.running, now.wanted, now.done) == (1, 2, True)


def test_moved_slots_count_as_replaced() -> None:
    moves = [Move(slot=2, task="t", source="a", target="b")]
    outcome = ServiceOutcome(name="w", action="update", replaced=[Place(slot=1, node="a")], moves=moves)
    assert "Service w: 2 tasks would be replaced: 1 on a, 1 on b." in _service(outcome)
