"""A deployment does not succeed while a service crashes again and again, or its last update has failed."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from shoal.cli.main import main
from shoal.cli.progress import display, wait
from shoal.client.convergence import Convergence
from shoal.client.engine.requests import Engine, Json
from shoal.client.probation import Probation, probations
from shoal.client_side.run import Choices, Run
from shoal.compose.project.loading import load_project
from shoal.deploy.result import Result, Status
from tests.fakes.engine_api import FakeEngine, serve

SPEC = {"Name": "s_a", "Mode": {"Replicated": {}}, "TaskTemplate": {"ContainerSpec": {"Image": "a:1"}}}
NEW = {"ID": "a", "Version": {"Index": 1}, "Spec": SPEC}
UPDATED = {**NEW, "UpdateStatus": {"State": "completed"}}


@pytest.fixture
def fake(tmp_path: Path) -> Iterator[FakeEngine]:
    with serve(tmp_path / "e.sock") as running:
        yield running


def at(second: int) -> str:
    return f"2020-01-01T00:{second // 60:02}:{second % 60:02}.123456789Z"


def task(state: str, created: int, changed: int) -> Json:
    return {
        "ID": f"t{created}",
        "ServiceID": "a",
        "Slot": 1,
        "CreatedAt": at(created),
        "DesiredState": "running" if state == "running" else "shutdown",
        "Status": {"State": state, "Timestamp": at(changed)},
    }


@pytest.mark.parametrize(
    ("service", "before", "needed"),
    [
        (NEW, [], [5]),
        (UPDATED, [], []),
        (UPDATED, [task("failed", 80, 100)], [25]),
        (UPDATED, [task("failed", 0, 100)], []),
        (UPDATED, [task("failed", 0, 2), task("shutdown", 80, 100)], []),
    ],
)
def test_a_task_must_outlive_one_that_crashed(service: Json, before: list[Json], needed: list[int]) -> None:
    tasks = [*before, task("running", 100, 105)]
    assert [round(seconds) for _, seconds in probations(service, tasks)] == needed


def test_a_wait_lasts_until_the_task_has_run_so_long(fake: FakeEngine, tmp_path: Path) -> None:
    fake.on("GET", "/info", {"SystemTime": at(110)})
    slept: list[float] = []
    probation = Probation(Engine(f"unix://{tmp_path}/e.sock"), lambda: sum(slept))
    tasks = [task("failed", 80, 100), task("running", 100, 105)]

    def look() -> Convergence:
        return Convergence(1, 1, (), updating=False, stopped="", unproven=probation.lasts(UPDATED, tasks))

    wait(look, display(quiet=True), clock=lambda: sum(slept), sleep=slept.append)
    assert round(sum(slept)) == 20


def test_an_unchanged_folder_fails_and_leaves_the_pause(fake: FakeEngine, tmp_path: Path) -> None:
    (tmp_path / "compose.yml").write_text("services: {a: {image: 'a:1', network_mode: host}}\n")
    service = {**NEW, "UpdateStatus": {"State": "paused"}}
    for path in ("/networks", "/secrets", "/configs", "/nodes"):
        fake.on("GET", path, [])
    for path in ("/networks/create", "/configs/create"):
        fake.on("POST", path, {"ID": "x"})
    fake.on("GET", "/images/a:1/json", {"Config": {}})
    fake.on("GET", "/services", [service])
    fake.on("GET", "/services/a", service)
    fake.on("GET", "/tasks", [task("failed", 0, 2), task("running", 2, 7)])
    idle = dict.fromkeys(("Changes", "Starts", "Stops", "Replaced", "Moves", "Runs", "Unplaced"), ())
    planned = {"Name": "s_a", "Action": "update", **idle}
    fake.on("POST", "/shoal/plan", {"Services": [planned], "Objects": [], "Sentences": [], "Complete": True})
    fake.on("POST", "/shoal/stacks/s/lease", {"Granted": True, "Held": True})
    off = dict.fromkeys(("dry_run", "prune", "allow_commands", "allow_empty_volumes"), False)
    choices, result = Choices(yes=True, take_over=True, resolve="never", timeout=1, **off), Result()
    project = load_project(tmp_path, name="s", environ={})
    Run(Engine(f"unix://{tmp_path}/e.sock"), project, choices, result, print).deploy()
    assert result.status is Status.FAILED
    assert [each.task for each in result.failures] == ["t0"]
    assert not fake.asked("POST", "/services/a/update")
    assert fake.asked("POST", "/configs/create")[0].headers["X-Shoal-Lease"].startswith("s/")


@pytest.mark.parametrize("words", ["--json --timeout xx", "--bogus --json", "--json --file"])
def test_a_mistake_in_the_command_has_its_object(words: str, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit, match="2"):
        main(["deploy", *words.split()])
    result = json.loads(capsys.readouterr().out)
    assert result["Status"] == "failed"
    assert result["Error"]
