"""`shoal service stats` against a fake engine."""

import json
import re

import pytest

from shoal.commands.services import stats
from tests.fakes.engine_api import Call, FakeEngine
from tests.unit.cli.conftest import Run
from tests.unit.cli.sample_usage import SERVICE, task


@pytest.fixture(autouse=True)
def overview(engine: FakeEngine, monkeypatch: pytest.MonkeyPatch) -> None:
    def answer(call: Call) -> object:
        name = call.query.get("service")
        tasks = [task(f"{name}.1"), task(f"{name}.2", "failed")] if name else []
        return {"Services": [SERVICE], "Tasks": tasks}

    engine.on("GET", "/shoal/overview", answer)
    monkeypatch.setattr(stats, "REFRESH_SECONDS", 0.0)


def test_services_with_what_they_use_together(run: Run) -> None:
    head, line = run("service", "stats", "--no-stream").out.splitlines()
    columns = [
        "ID",
        "NAME",
        "REPLICAS",
        "CPU %",
        "MEM USAGE / LIMIT",
        "MEM %",
        "NET I/O",
        "BLOCK I/O",
        "PIDS",
    ]
    assert re.split(" {2,}", head) == columns
    used = ["125.60%", "50MiB / 200MiB", "25.00%", "1.5kB/s / 0B/s", "0B/s / 2MB/s", "7"]
    assert re.split(" {2,}", line) == ["3s8gfb06odx0", "web", "2/3", *used]


def test_a_service_of_which_a_task_has_no_memory_limit(engine: FakeEngine, run: Run) -> None:
    engine.on("GET", "/shoal/overview", lambda _: {"Services": [SERVICE | {"MemoryLimit": 0}]})
    found = run("service", "stats", "--no-stream", "--format", "{{.MemUsage}}, {{.MemPerc}}")
    assert found.out == "50MiB / --, --\n"


def test_the_running_tasks_of_the_services_that_are_named(run: Run) -> None:
    found = run(
        "service", "stats", "--no-stream", "--format", "{{.Name}} {{.Node}} {{.CPUPerc}}", "web", "db"
    )
    assert found.out.splitlines() == ["web.1 host1 125.60%", "db.1 host1 125.60%"]


def test_whole_ids_and_json(run: Run) -> None:
    words = ("service", "stats", "--no-stream")
    assert run(*words, "--no-trunc", "--format", "{{.ID}}").out.strip() == SERVICE["ID"]
    assert json.loads(run(*words, "--format", "json").out) == [SERVICE]


def test_a_worker_says_that_this_is_not_all(engine: FakeEngine, run: Run) -> None:
    engine.on("GET", "/shoal/overview", lambda _: {"Services": [SERVICE], "Note": "This node is a worker."})
    assert run("service", "stats", "--no-stream").err == "This node is a worker.\n"


def test_it_goes_on_until_the_cluster_does_not_answer(engine: FakeEngine, run: Run) -> None:
    looks = iter([{"Services": [SERVICE]}] * 5)
    engine.on("GET", "/shoal/overview", lambda _: next(looks, (503, "no leader")))
    found = run("service", "stats", "--format", "{{.Name}}")
    assert (found.status, found.out.splitlines()) == (1, ["web", "web"])
    assert "no leader" in found.err
