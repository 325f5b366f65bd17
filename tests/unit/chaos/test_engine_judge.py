"""The judge of `make chaos-engine` finds what is wrong, and nothing else."""

import json
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from tests.chaos.engine.history import explained
from tests.chaos.engine.judging import Judge
from tests.chaos.engine.known import Container, Fact, Known, Thing
from tests.chaos.wire import Api


def test_a_request_without_an_answer_leaves_both_possible() -> None:
    fact = Fact(1)
    fact.told(2)
    assert fact.certain(2)
    fact.unsure(3)
    fact.told(4)  # the other may yet be carried out
    assert fact.may == {2, 3, 4}
    assert fact.settle(3)
    assert fact.certain(3)
    assert not fact.settle(2)


def test_a_container_holds_only_the_tag_that_it_was_created_by() -> None:
    used, other = (Thing("image", name, Fact(True), content="same") for name in ("a:1", "b:1"))
    known = Known("c1", [Container("container", "web", Fact(True), image=used)], [used, other])
    assert known.held(used) is True
    assert known.held(other) is False


@pytest.mark.parametrize("running", [True, False])
def test_a_container_with_rm_holds_its_image_only_while_it_runs(running: bool) -> None:
    image = Thing("image", "a:1", Fact(True))
    one = Container("container", "web", Fact(True), image=image, removed_at_end=True, running=Fact(running))
    assert Known("c1", [one], [image]).held(image) is running


def seen(name: str) -> dict[str, Any]:
    state = {"Running": False, "Restarting": False, "StartedAt": "0001-01-01T00:00:00Z"}
    host = {"CpuShares": 0, "RestartPolicy": {"Name": "no"}}
    return {"Id": name, "Name": f"/{name}", "State": state, "HostConfig": host, "Config": {"Labels": {}}}


def test_what_is_lost_and_what_nobody_asked_for(monkeypatch: pytest.MonkeyPatch) -> None:
    answers: dict[str, object] = {
        "/containers/json?all=1": [{"Id": "here"}, {"Id": "stray"}],
        "/containers/here/json": seen("here"),
        "/containers/stray/json": seen("stray"),
        "/volumes": {"Volumes": []},
    }
    monkeypatch.setattr(Api, "send", lambda _, method, path: (200, {}, json.dumps(answers[path]).encode()))
    made = [Container("container", name, Fact(True), title=Fact(name)) for name in ("here", "gone", "unsure")]
    made[2].exists.unsure(False)
    known = Known("c1", made, [Thing("volume", "data", Fact(True))])
    judge = Judge(SimpleNamespace(socket=Path()), [known])  # type: ignore[arg-type]
    assert [each.partition(":")[0] for each in judge.differences(killed=False)] == [
        "container gone is lost",
        "volume data is lost",
        "container stray",
    ]


def test_a_problem_comes_with_its_history() -> None:
    history = [
        "01 c3 POST /networks/prune : 200",
        "02 fault: disk full",
        "03 c3 POST /networks/create {'Name': 'c3-network2'}: 201",
        "04 c3 POST /networks/create {'Name': 'c3-network23'}: 201",
        "05 c3 POST /containers/create?name=c3-container4 {'NetworkMode': 'c3-network2'}: 201",
        "06 c3 GET /containers/json?label=c3-container4 : 200",
        "07 c3 POST /containers/c3-container4/start : 204",
        "08 c3 POST /containers/c3-container40/start : 204",
        "09 c1 POST /networks/prune : 200",
        "10 c3 POST /networks/prune : no answer",
    ]
    problem, *lines = explained("network c3-network2 is lost", history).splitlines()
    assert problem == "network c3-network2 is lost"
    assert [line.split()[0] for line in lines] == ["02", "03", "05", "07", "10"]
