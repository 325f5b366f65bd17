"""The sweep leaves out no test, and can be resumed. Its parts here are small commands in a scratch clone."""

import os
import re
import signal
import subprocess
import sys
from pathlib import Path

import pytest
import yaml

from tests.suite import cpu_budget, tiers
from tests.sweep import results
from tests.sweep.__main__ import FAILED, INCOMPLETE, INTERRUPTED, main
from tests.sweep.parts import PARTS, Need, Part
from tests.sweep.results import Result, State

ROOT = Path(__file__).parents[3]
GOOD = Part("good", "echo good >>build/ran")
BAD = Part("bad", "echo bad >>build/ran; echo why; echo 'pytest it' >$SHOAL_FAILURES; test -e build/fixed")
EXOTIC = Part("exotic", "echo exotic >>build/ran", (Need("a mainframe", "false"),))


@pytest.fixture
def clone(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path(".gitignore").write_text("build\n")
    subprocess.run(["git", "init", "--quiet"], check=True)


def ran():
    return Path("build/ran").read_text().split()


def test_every_test_outside_of_ci_has_a_part():
    listed = tiers.Tiers.read().listed()
    on_machines = [str(path.relative_to(ROOT)) for path in ROOT.glob("tests/machines/test_*.py")]
    outside = [*on_machines, *(name for name, tier in listed.items() if tier == 3)]
    wanted = {test.partition("[")[0] for name in outside for test in tiers.named(name)}
    swept = {
        word: tiers.named(word).keys()
        for part in PARTS
        for word in part.command.split()
        if word.startswith("tests/") and "--tier 3" in part.command
    }
    assert wanted.difference(*swept.values()) == set(), "add them to tests/sweep/parts.py"
    assert [name for name, tests in swept.items() if not tests & wanted] == []


def test_the_nightly_workflow_runs_every_nightly_module():
    workflow = yaml.safe_load((ROOT / ".github/workflows/nightly.yml").read_text())
    commands = {part.name: part.command for part in PARTS}
    names = workflow["jobs"]["sweep"]["with"]["parts"].split()
    run = {word for name in names for word in commands[name].split()}
    assert set(tiers.Tiers.read().nightly) - run == set()


def test_the_workflow_can_list_the_parts_without_any_library():
    names = subprocess.check_output([sys.executable, "-S", "-m", "tests.sweep", "--list"], text=True).split()
    assert sorted(names) == sorted({part.name for part in PARTS})
    assert len(names) <= 50, "add the tests to a part that exists"


def test_a_failure_hides_no_other_part_and_only_the_failure_is_run_again(clone, capfd):
    parts = (BAD, EXOTIC, GOOD)
    assert main([], parts) == FAILED
    shown = capfd.readouterr().out
    assert "sudo make test-all PARTS=bad\npytest it\n" in shown
    assert re.search(r"^exotic +not run +needs a mainframe$", shown, re.M)
    assert shown.endswith("== 1 passed, 1 failed, 1 not run\n")
    assert Path("build/sweep/bad.log").read_text() == "why\n"
    Path("build/fixed").touch()
    assert main([], parts) == 0
    assert ran() == ["bad", "good", "bad"]
    assert main(["--status"], parts) == INCOMPLETE
    assert main(["exotic"], parts) == INCOMPLETE


def test_a_result_holds_until_a_file_changes_whether_committed_or_not(clone, capfd):
    assert main([], [GOOD]) == 0
    commit = "git add .; git -c user.name=a -c user.email=a@example.org commit -qm a"
    subprocess.run(["sh", "-ec", commit], check=True)
    assert main(["--status"], [GOOD]) == 0
    Path("new.py").touch()
    assert main(["--status"], [GOOD]) == INCOMPLETE
    assert re.search(r"^good +earlier .*passed", capfd.readouterr().out, re.M)
    assert main([], [GOOD]) == 0
    assert main(["--again"], [GOOD]) == 0
    assert ran() == ["good"] * 3


def test_after_a_fix_the_table_names_the_commit_of_each_result_that_was_not_repeated(clone, capfd):
    commit = "git add .; git -c user.name=a -c user.email=a@example.org commit -qm a; git log -1 --format=%h"
    swept = subprocess.check_output(["sh", "-ec", commit], text=True).strip()
    assert main([], [GOOD, BAD]) == FAILED
    Path("build/fixed").touch()
    Path("fix.py").touch()
    assert main(["bad"], [GOOD, BAD]) == 0
    assert re.search(rf"^good +earlier .*passed on {swept}", capfd.readouterr().out, re.M)
    assert ran() == ["good", "bad", "bad"]


@pytest.mark.parametrize(
    ("page", "old", "new", "repeated"),
    [
        ("CHANGELOG.md", "Intro", "Preface", ["any"]),
        ("guide.md", "Intro", "Preface", ["any", "page"]),
        ("guide.md", "ls -l", "ls -a", ["any", "page"]),
        ("guide.md", "echo one", "echo two", ["any", "page", "block"]),
        ("guide.md", "ls -l\n```", "ls -l", ["any", "page", "block"]),
    ],
)
def test_an_edit_to_prose_voids_only_the_parts_that_read_it(clone, page, old, new, repeated):
    text = "Intro\n```bash\necho one\n```\n```bash\nls -l\n```\n"
    Path("CHANGELOG.md").write_text(text)
    Path("guide.md").write_text(text)
    Path("tests").mkdir()
    Path("tests/helper.py").write_text('block("guide.md", "echo")')
    parts = [Part("any", "echo any >>build/ran")]
    for name, code in {"page": 'open("guide.md")', "block": "import tests.helper", "none": ""}.items():
        Path(f"tests/test_{name}.py").write_text(code)
        parts.append(Part(name, f"echo {name} >>build/ran # tests/test_{name}.py::test_it"))
    assert main([], parts) == 0
    Path("build/ran").unlink()
    Path(page).write_text(text.replace(old, new))
    assert main([], parts) == 0
    assert ran() == repeated


def test_a_part_does_not_pass_for_files_that_changed_while_it_ran(clone):
    edits = Part("edits", "touch new.py")
    assert main([], [edits]) == INCOMPLETE
    Path("new.py").unlink()
    assert main(["--status"], [edits]) == INCOMPLETE


def test_an_interrupted_part_cleans_up_and_is_resumed(clone):
    interrupt = f"kill -{signal.SIGINT.value} {os.getpid()}"
    waits = f"trap 'echo cleaned >>build/ran; exit' INT; sleep 0.2; {interrupt}; while :; do sleep 0.1; done"
    assert main([], [GOOD, Part("slow", waits)]) == INTERRUPTED
    assert main([], [GOOD, Part("slow", "echo slow >>build/ran")]) == 0
    assert ran() == ["good", "cleaned", "slow"]


def test_the_callers_variables_cannot_empty_a_part(clone, monkeypatch):
    monkeypatch.setenv("PYTEST_ADDOPTS", "--collect-only")
    assert main([], [Part("shows", "echo options=$PYTEST_ADDOPTS >build/ran")]) == 0
    assert ran() == ["options="]


def test_no_sweep_starts_beside_the_part_of_a_killed_one(clone):
    Path("build").mkdir()
    os.mkfifo("build/end")
    part = Part("orphan", "kill -KILL $PPID; cat build/end")
    script = f"from tests.sweep.__main__ import Part, main; main([], [{part!r}])"
    status = subprocess.call([sys.executable, "-c", script], env=os.environ | {"PYTHONPATH": str(ROOT)})
    assert status == -signal.SIGKILL
    with Path("build/end").open("w"), pytest.raises(SystemExit, match="still runs"):
        main([], [GOOD])


def test_a_failed_set_up_fails_its_part(clone):
    assert main([], [GOOD._replace(setup="false")]) == FAILED
    assert not Path("build/ran").exists()


@pytest.mark.parametrize("content", ["", "[]", "{}", '{"tree": "a", "state": "fine"}'])
def test_a_damaged_result_is_named_and_does_not_count(clone, content):
    results.FOLDER.mkdir(parents=True)
    Path("build/sweep/good.json").write_text(content)
    assert results.load("good", "a") == Result("a", State.NOT_RUN, "build/sweep/good.json is damaged")


def test_parts_are_chosen_by_patterns_and_a_misspelt_one_runs_nothing(clone, capfd):
    with pytest.raises(SystemExit):
        main(["good, bda"], [GOOD, BAD])
    assert "no part is named bda. The parts: good bad" in capfd.readouterr().err
    assert main(["g*"], [GOOD, BAD]) == 0
    assert ran() == ["good"]


def test_time_over_the_budget_is_shown_and_fails_nothing():
    row = results.table({"slow": Result("a", State.PASSED, "", 1860, 900)}).splitlines()[1]
    assert " ".join(row.split()) == "slow passed 31.0 of 30 900 of 3000 OVER BUDGET"
    assert cpu_budget.usage("make test", 500, 700) == "== make test: 500 s of CPU time, budget 700 s"
    assert "OVER BUDGET" in cpu_budget.usage("make test", 701, 700)
