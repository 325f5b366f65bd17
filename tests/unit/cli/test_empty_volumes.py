"""What changing and planning a service say of volumes, against a fake engine."""

import pytest

from cluster.volumes.empty_volumes import FLAG, HEADER, REFUSE
from tests.fakes.engine_api import FakeEngine
from tests.unit.cli.conftest import Run

EMPTY = [{"Kind": "service", "Name": "s_db", "Message": "service s_db would start on an empty volume"}]


def test_a_plan_is_shown_and_fails(engine: FakeEngine, run: Run) -> None:
    engine.on("POST", "/shoal/plan", {"Sentences": ["Warning."], "EmptyVolumes": EMPTY})
    words = ("plan", "service", "create", "--no-resolve-image")
    done = run(*words, "mysql")
    assert (done.status, done.out) == (1, "Warning.\n")
    assert run(*words, FLAG, "mysql").status == 0


@pytest.mark.parametrize("words", [["update", "--force", "db"], ["rollback", "db"], ["scale", "db=1"]])
def test_changes_of_a_service_ask_to_be_refused(engine: FakeEngine, run: Run, words: list[str]) -> None:
    spec = {"Name": "db", "TaskTemplate": {"ContainerSpec": {"Image": "mysql"}}, "Mode": {"Replicated": {}}}
    engine.on(
        "GET", "/services/db", {"ID": "db", "Version": {"Index": 1}, "Spec": spec, "PreviousSpec": spec}
    )
    engine.on("POST", "/services/db/update", {"Warnings": None})
    assert [run("service", *words, "-d", *more).status for more in ([], [FLAG])] == [0, 0]
    assert [call.headers.get(HEADER) for call in engine.asked("POST", "/services/db/update")] == [
        REFUSE,
        "allow",
    ]
