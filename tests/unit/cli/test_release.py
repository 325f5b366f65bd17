"""`shoal canary` uses the managers' routes, and does without those that older ones lack."""

import pytest

from shoal.commands.services.release import _row
from tests.fakes.engine_api import FakeEngine
from tests.unit.cli.conftest import Run

SPEC = {"Name": "web", "Labels": {"shoal.release.canary": "1"}}
ROLLOUT = {"LastGood": {"Image": "web:1"}, "OnTrial": {"Image": "web:2"}, "Share": "50%", "Promoted": "50%"}
WEB = {"ID": "s1", "Version": {"Index": 7}, "Spec": SPEC, "PreviousSpec": SPEC, "Rollout": ROLLOUT}


def test_the_list_shows_the_rollout(engine: FakeEngine, run: Run) -> None:
    engine.on("GET", "/services", [WEB])
    assert run("canary", "ls").out.splitlines()[1].split() == [
        "web",
        "pending",
        "1",
        "50%",
        "web:1",
        "web:2",
    ]


@pytest.mark.parametrize("verb", ["promote", "abort"])
def test_the_managers_promote_and_abort(engine: FakeEngine, run: Run, verb: str) -> None:
    engine.on("GET", "/services/web", WEB)
    engine.on("POST", f"/shoal/services/s1/{verb}", {})
    done = run("canary", verb, "web")
    assert (done.status, done.out) == (0, "web\n")
    assert len(engine.asked("POST", f"/shoal/services/s1/{verb}")) == 1


@pytest.mark.parametrize(
    ("state", "words", "rolls_back"),
    [("rollback_completed", "nothing to abort", False), ("completed", "has completed", True)],
)
def test_an_abort_without_an_update_under_way_says_what_it_does(
    engine: FakeEngine, run: Run, state: str, words: str, rolls_back: bool
) -> None:
    engine.on("GET", "/services/web", WEB | {"Rollout": None, "UpdateStatus": {"State": state}})
    engine.on("POST", "/services/s1/update", {})
    assert words in run("canary", "abort", "web").err
    assert any(call.path.endswith("/update") for call in engine.calls) == rolls_back


def test_the_list_names_what_changed_besides_the_image(engine: FakeEngine, run: Run) -> None:
    old = SPEC | {"TaskTemplate": {"ContainerSpec": {"Image": "web:1"}}}
    new = {
        "Name": "web",
        "Labels": SPEC["Labels"] | {"shoal.priority": "5"},
        "TaskTemplate": {"ContainerSpec": {"Image": "web:1", "Env": ["A=secret"], "Command": ["x"]}},
    }
    engine.on("GET", "/services", [WEB | {"Spec": new, "PreviousSpec": old}])
    shown = run("canary", "ls").out.split()[-1]
    assert set(shown.split(",")) == {"shoal.priority", "Env", "Command"}


def test_the_list_tells_a_healthy_canary_from_one_that_crashes(engine: FakeEngine, run: Run) -> None:
    engine.on("GET", "/services", [WEB | {"UpdateStatus": {"State": "updating"}}])
    well = {"Slot": 1, "DesiredState": "running", "Status": {"State": "running"}}
    engine.on("GET", "/tasks", [well])
    assert "1 of 1 new tasks running, none failed" in run("canary", "ls").out
    assert "_up-to-date" in engine.asked("GET", "/tasks")[0].query["filters"]
    failed = {"Slot": 1, "DesiredState": "shutdown", "Status": {"State": "failed", "Err": "exit (3)"}}
    engine.on("GET", "/tasks", [failed, well | {"Status": {"State": "ready"}}])
    assert "0 of 1 new tasks running, 1 failed: exit (3)" in run("canary", "ls").out


@pytest.mark.parametrize(
    ("status", "words"),
    [({"State": "rollback_completed"}, "was rolled back already"), (None, "has no previous revision")],
)
def test_a_rollback_without_a_previous_version_says_why(
    engine: FakeEngine, run: Run, status: dict[str, str] | None, words: str
) -> None:
    engine.on("GET", "/services/web", {"ID": "s1", "Spec": SPEC, "UpdateStatus": status})
    done = run("service", "rollback", "web")
    assert done.status != 0
    assert words in done.err


def test_a_completed_rollback_is_listed_with_the_time_of_its_end() -> None:
    status = {"StartedAt": "2026-01-01T10:00:00Z", "CompletedAt": "2026-01-01T11:00:00Z"}
    row = _row({"Spec": {"Name": "web"}, "UpdateStatus": status | {"State": "rollback_completed"}}, "")
    assert row["Since"] == "2026-01-01 11:00:00"


@pytest.mark.parametrize("name", ["shoal.internal/shop/web", "registry.example.org:5000/web"])
def test_images_without_a_tag_differ_by_a_short_digest(name: str) -> None:
    good, trial = ({"Image": f"{name}@sha256:{digit * 64}"} for digit in "ab")
    row = _row({**WEB, "Rollout": {"LastGood": good, "OnTrial": trial}}, "")
    assert row["LastGood"] == f"{name}@sha256:{'a' * 12}"
    assert row["OnTrial"] == f"{name}@sha256:{'b' * 12}"
