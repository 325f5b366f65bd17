"""`shoal service explain` and `shoal task explain`: what they print."""

import json

from tests.fakes.engine_api import FakeEngine
from tests.unit.cli.conftest import Run

TASK = {
    "ID": "t1",
    "Name": "web.1",
    "Summary": "Task web.1 is pending for 3 min.",
    "Why": ["No node can run the task (1 node checked).", "Node a: its availability is drain."],
    "Placement": [],
    "History": ["Why it was created: the service had 0 of its 1 replicas."],
    "Next": ["Scheduling is retried as soon as a node changes or a task ends."],
    "Advice": ["Bring nodes back."],
    "Nodes": [],
}
SERVICE = {
    "Summary": "Service web: 0 of 1 replicas run.",
    "Why": [],
    "Next": [],
    "Advice": ["Bring nodes back."],
    "Tasks": [TASK],
    "Profile": {"Text": "a server"},
}


def test_a_service(engine: FakeEngine, run: Run) -> None:
    engine.on("GET", "/shoal/services/web/explain", SERVICE)
    done = run("service", "explain", "web")
    assert done.status == 0
    assert done.out == (
        "Service web: 0 of 1 replicas run.\n"
        "  role:   It is a server.\n"
        "  do:     Bring nodes back.\n"
        "\n"
        "Task web.1 is pending for 3 min. (t1)\n"
        "  why:    No node can run the task (1 node checked).\n"
        "          Node a: its availability is drain.\n"
        "  before: Why it was created: the service had 0 of its 1 replicas.\n"
        "  next:   Scheduling is retried as soon as a node changes or a task ends.\n"
    )


def test_a_task(engine: FakeEngine, run: Run) -> None:
    engine.on("GET", "/shoal/tasks/web.1/explain", TASK)
    done = run("task", "explain", "web.1")
    assert done.status == 0
    assert done.out.startswith("Task web.1 is pending for 3 min. (t1)\n  why:    No node can run the task")
    assert "  do:     Bring nodes back.\n" in done.out


def test_all_that_is_known_as_json(engine: FakeEngine, run: Run) -> None:
    engine.on("GET", "/shoal/tasks/web.1/explain", TASK)
    assert json.loads(run("task", "explain", "--json", "web.1").out) == TASK


def test_a_task_is_moved(engine: FakeEngine, run: Run) -> None:
    engine.on("POST", "/shoal/tasks/web.1/move", {"ID": "new1"})
    assert run("task", "move", "web.1", "host2").out == "new1\n"
    assert engine.asked("POST", "/shoal/tasks/web.1/move")[0].body == {"Node": "host2"}


def test_a_problem_adds_only_the_sentences_that_are_new(engine: FakeEngine, run: Run) -> None:
    problem = {"Kind": "service-unplaced", "Severity": "critical", "Since": 0, "Advice": "Bring nodes back."}
    problem["Text"] = "It is down. Node a: its availability is drain."
    summary = problem | {
        "Key": "service/w",
        "Text": "Service web: 0 of 1 running. Task web.1: no node can run the task.",
    }
    rows = [problem | {"Key": "other"}, summary]
    engine.on("GET", "/shoal/services/web/explain", SERVICE | {"ID": "w", "ProblemDetails": rows})
    out = run("service", "explain", "web").out
    assert "  listed: It is down. [critical service-unplaced]\n          [critical service-unplaced]\n" in out
    assert (out.count("availability is drain"), out.count("Bring nodes back")) == (1, 1)
