"""Each kind of problem is caused, shows in every place, is sent once, and ends."""

import asyncio
from pathlib import Path

import pytest
from prometheus_client.parser import text_string_to_metric_families

from cluster.values.problem import Kind, Level
from manager.problems.detectors import KINDS
from shoal.client import Client
from shoal.commands.top.screen import Choice, draw
from tests.unit.api.users import ANN
from tests.unit.problems import cluster_cases, data_cases, node_cases, quorum_cases, service_cases
from tests.unit.problems.scene import STEP, Scene

REFERENCE = (Path(__file__).parents[3] / "docs/reference/problems.md").read_text()
AREAS = (quorum_cases, node_cases, data_cases, cluster_cases, service_cases)
CASES = {kind: case for area in AREAS for kind, case in area.CASES.items()}


def of_kind(kind: Kind, rows: list[dict]) -> list[dict]:
    return [row for row in rows if row["Kind"] == kind.name]


def client_problems(port: int) -> list:
    with Client(f"tcp://127.0.0.1:{port}") as client:
        return client.problems()


async def places(scene: Scene, kind: Kind) -> dict[str, list[str]]:
    """Return the texts with which each place shows problems of this kind."""
    api = scene.api
    overview, health = await api.ok("GET", "/shoal/overview"), await api.ok("GET", "/shoal/cluster/health")
    rows = {
        "list": await api.ok("GET", "/shoal/problems"),
        "team": await api.ok("GET", "/shoal/problems", **ANN),
        "overview": overview["ProblemDetails"],
        "health": health["ProblemDetails"],
        "explain": (await api.ok("GET", "/shoal/services/web/explain"))["ProblemDetails"],
    }
    shown = {place: [row["Text"] for row in of_kind(kind, listed)] for place, listed in rows.items()}
    assert (health["Status"] == "healthy") == (not health["ProblemDetails"])
    screen = "\n".join(line.text for line in draw(overview, Choice(), 2000, 60))
    shown["top"] = [text for text in shown["overview"] if text in screen]
    shown["page"] = [text for text in shown["overview"] if any(text in each for each in overview["Problems"])]
    parsed = await asyncio.to_thread(client_problems, api.client.port)
    shown["client"] = [each.text for each in parsed if each.kind == kind.name]
    lines = (line for line in (await scene.metrics()).splitlines() if line.startswith("shoal_problems{"))
    samples = (each for family in text_string_to_metric_families("\n".join(lines)) for each in family.samples)
    counted = sum(each.value for each in samples if each.labels["kind"] == kind.name)
    assert counted == len(shown["list"])
    shown["metrics"] = shown["list"]
    return {place: texts for place, texts in shown.items() if texts}


def promised(kind: Kind) -> set[str]:
    """Return the places in which the reference says that a kind shows, and the routes behind those."""
    (row,) = (line for line in REFERENCE.splitlines() if line.startswith(f"| `{kind.name}` |"))
    named, _, not_for_teams = row.rsplit("|", 2)[1].strip().partition(";")
    routes = {"list", "overview", *(() if not_for_teams else ("team",))} if "top" in named else set()
    return routes | set(named.split(", "))


def test_no_case_is_of_an_unknown_kind():
    assert CASES.keys() <= KINDS.keys()


@pytest.mark.parametrize("name", KINDS)
async def test_a_kind_shows_everywhere_is_sent_once_and_ends(scene, name):
    assert name in CASES, "add a case that causes and cures it, in a module beside this one"
    kind, case = KINDS[name], CASES[name]
    alarms, steps = kind.level is not Level.INFO, case.steps(scene)

    await anext(steps)
    began = await scene.after(case.lasts, STEP if case.lasts % 30 else 30)
    assert [each.name for each in began] == [f"began {name}"] * alarms
    shown = await places(scene, kind)
    assert {*shown, *["notifications"] * len(began)} == promised(kind)
    assert len({text for texts in shown.values() for text in texts}) == 1, "all have one and the same"

    await anext(steps, None)
    ended = await scene.after(30)
    assert [each.name for each in ended] == [f"ended {name}"] * alarms
    for first, last in zip(began, ended, strict=True):
        assert first.entry["advice"]
        assert last.entry["key"] == first.entry["key"]
        assert case.ended in last.entry["text"]
        assert first.entry["text"] not in last.entry["text"]
    assert await places(scene, kind) == {}
