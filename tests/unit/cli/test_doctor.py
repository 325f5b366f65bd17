"""`shoal doctor --cluster` against a fake engine, and `shoal doctor` of a machine that a test makes up."""

import json
from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace

from cluster.protocol.diagnosis import NodeFinding
from shoal import needs
from shoal.tools.doctor.machine import Machine
from tests.fakes.engine_api import FakeEngine
from tests.unit.cli.conftest import Run
from tests.unit.doctor.samples import WHOLE, deafen, healthy

ROUTE = "/shoal/cluster/diagnosis"


def test_a_cluster_that_is_well(engine: FakeEngine, run: Run) -> None:
    engine.on("GET", ROUTE, msgspec.to_builtins(healthy("a", "b", "c")))
    result = run("doctor", "--cluster")
    assert result.status == 0
    assert result.out == "3 nodes: nothing serious\n\n6 of 6 paths between nodes were probed.\n"


def test_the_table_leads_to_what_is_to_do(engine: FakeEngine, run: Run) -> None:
    engine.on("GET", ROUTE, msgspec.to_builtins(deafen(healthy("a", "b", "c"), ("a", "c"), ("b", "c"))))
    result = run("doctor", "--cluster")
    assert result.status == 1
    lines = result.out.splitlines()
    assert lines[1].split() == ["c", "192.0.2.3", "yes", "0", "of", "2", "+2", "ms", "1"]
    assert lines[2] == "2 more nodes: nothing serious"
    assert "1. c" in lines
    assert any(line.startswith("      to do: ") for line in lines)


def test_what_a_hundred_nodes_lack_alike_takes_one_entry(engine: FakeEngine, run: Run) -> None:
    lack = NodeFinding(area="resources", subject="clock", level="note", detail="not synchronised", remedy="x")
    found = healthy(*(f"n{number:02}" for number in range(100)))
    nodes = tuple(replace(node, report=replace(node.report, findings=(lack,))) for node in found.nodes)
    engine.on("GET", ROUTE, msgspec.to_builtins(replace(found, nodes=nodes)))
    result = run("doctor", "--cluster")
    assert result.status == 0
    assert result.out.splitlines() == [
        "100 nodes: nothing serious",
        "",
        "1. n00, n01, n02, n03, n04, n05 and 94 more",
        "  ! clock: not synchronised",
        "      to do: x",
        "",
        "9900 of 9900 paths between nodes were probed.",
    ]


def test_json_has_the_judgement_and_what_it_stands_on(engine: FakeEngine, run: Run) -> None:
    engine.on("GET", ROUTE, msgspec.to_builtins(deafen(healthy("a", "b"), ("a", "b"))))
    found = json.loads(run("doctor", "--cluster", "--format", "json").out)
    assert found["Fit"] is False
    assert [problem["nodes"] for problem in found["Problems"]] == [["b"]]
    assert len(found["Nodes"]) == 2


def test_a_shoald_that_runs_here_is_asked_what_only_it_knows(
    engine: FakeEngine, run: Run, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    known = {"Area": "other software", "Subject": "network", "Level": "note", "Detail": "somebody changes it"}
    engine.on("GET", "/shoal/node/findings", [known])
    seen = Machine(tried=WHOLE, shoald=str(tmp_path / "e.sock"), clock=False)
    monkeypatch.setattr("shoal.tools.doctor.inspection.look", lambda: seen)
    lines = run("doctor").out.splitlines()
    assert lines[lines.index("other software") + 1] == "  ! network           somebody changes it"
    assert "resources" in lines


@pytest.mark.parametrize(
    ("machine", "status", "words"),
    [
        (Machine(tried=WHOLE), 0, "This machine can run Shoal: "),
        (Machine(root=False), 0, "Nothing seen, without trying, keeps it from running Shoal: "),
        (Machine(tried=WHOLE | {"vxlan": "no"}), 1, "This machine can't run Shoal yet: "),
        (
            Machine(tried=WHOLE, packages="dnf", missing=needs.needs()),
            1,
            "All packages that it needs: `dnf install python3 crun conmon nftables ca-certificates`",
        ),
    ],
)
def test_the_last_line_is_the_verdict(
    monkeypatch: pytest.MonkeyPatch, run: Run, machine: Machine, status: int, words: str
) -> None:
    monkeypatch.setattr("shoal.tools.doctor.inspection.look", lambda: machine)
    result = run("doctor")
    assert result.status == status
    assert result.out.splitlines()[-1].startswith(words)
    again = json.loads(run("doctor", "--format", "json").out)
    assert again["Fit"] is (status == 0)
    assert again["Findings"][0].keys() == {"area", "subject", "level", "detail", "cost", "remedy", "port"}
