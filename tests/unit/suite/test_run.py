"""What `python -m tests.run` excuses, tried on small suites of its own."""

import os
import re
import subprocess
from pathlib import Path

import pytest

from tests.run import Result, Stage, modules_at_once, run
from tests.suite import durations, lists
from tests.suite.background import IDLE, in_background
from tests.suite.durations import Duration
from tests.suite.lists import Entry
from tests.suite.subset import Subset
from tests.suite.tiers import Group, Kind

TESTS = Path(__file__).parents[2]
FAILS_ONCE = """
from pathlib import Path

def test_once():
    mark = Path(__file__).with_suffix(".ran")
    ran = mark.exists()
    mark.touch()
    assert ran
"""
SKIPS = """
import pytest

def test_skips():
    pytest.skip("no tool")
"""
WORKS = """
import time, pytest

@pytest.mark.playground
def test_works():
    end = time.process_time() + 0.6
    while time.process_time() < end: pass
"""
SKIPS_ALL = 'import pytest\npytest.skip("no tool", allow_module_level=True)'


@pytest.fixture(autouse=True)
def own_suite(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "pytest.ini").touch()
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("SUDO_USER", raising=False)
    monkeypatch.setenv("PYTHONPATH", str(TESTS.parent))
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")


def status(module: str, flaky: str = "", skips: str = "", options: tuple[str, ...] = ()) -> int:
    Path("test_it.py").write_text(module)
    return run([Stage("tried", (), options)], (), lists.parse(flaky), lists.parse(skips))[0].status


def test_a_test_that_would_pass_when_run_again_fails_the_run() -> None:
    assert status(FAILS_ONCE, flaky="*::test_other a cause") == 1


def test_a_listed_test_is_run_again() -> None:
    assert status(FAILS_ONCE, flaky="*::test_once a cause") == 0


def test_a_listed_test_that_fails_twice_fails_the_run() -> None:
    assert status("def test_never(): assert False", flaky="*::test_never a cause") == 1


def test_a_listed_test_excuses_no_other() -> None:
    assert status(FAILS_ONCE + "def test_never(): assert False", flaky="*::test_once a cause") == 1


@pytest.mark.parametrize(
    ("skips", "expected"),
    [("*::test_skips no *", 0), ("*::test_skips no kernel", 1), ("*::test_x no tool", 1)],
)
def test_a_skip_must_be_listed_with_its_reason(skips: str, expected: int) -> None:
    assert status(SKIPS, skips=skips) == expected


@pytest.mark.parametrize("module", [SKIPS, SKIPS_ALL], ids=["test", "module"])
def test_skips_are_seen_in_workers(module: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert status(module, options=("-p", "xdist.plugin", "-n", "1")) == 1
    assert re.search("does not allow: test_it.py.*: no tool", capsys.readouterr().out)


def test_an_idle_command_yields_to_others_and_keeps_its_status_and_output(capfd) -> None:
    with in_background(["sh", "-c", "chrt --pid $$; exit 3"], IDLE) as wait:
        assert wait() == 3
    assert "SCHED_IDLE" in capfd.readouterr().out


def test_a_stage_runs_beside_the_one_before_it_and_keeps_its_status() -> None:
    os.mkfifo("both")
    first = Stage("reads", (), command=("grep", "-q", "here", "both"))
    second = Stage("writes", (), niceness=1, command=("sh", "-c", "echo here >both; exit 3"))
    assert run([first, second], (), [], []) == [Result(0), Result(3, ("sh -c 'echo here >both; exit 3'",))]


def test_a_failure_hides_no_later_stage_and_its_command_repeats_only_that_test() -> None:
    Path("test_it.py").write_text(
        "import pytest\n@pytest.mark.parametrize('word', ['a b', 'c'])\ndef test_it(word): assert word == 'c'"
    )
    first, second = run([Stage("fails", (), command=("false",)), Stage("tried", ())], (), [], [])
    assert first == Result(1, ("false",))
    (command,) = second.repeat
    repeated = subprocess.run(["sh", "-c", command], capture_output=True, text=True, check=False)
    assert "= 1 failed in " in repeated.stdout


def test_a_stage_runs_its_groups_only_and_records_their_processor_time() -> None:
    Path("tests/unit").mkdir(parents=True)
    Path("tests/tiers.toml").write_text(
        'later = ["tests/unit/test_a.py::test_later", "tests/unit/test_b.py"]'
    )
    Path("tests/unit/test_a.py").write_text(WORKS + "def test_later(): assert False")
    Path("tests/unit/test_b.py").write_text("raise ImportError")
    stage = Stage("tried", (Group(2, Kind.PLAYGROUND),), ("-p", "xdist.plugin", "-n", "1"))
    assert run([stage], (), [], []) == [Result(0)]
    ((key, duration),) = durations.read(Path("build/durations/2-playground.txt")).items()
    assert key == (2, "tests/unit/test_a.py")
    assert duration.processor_seconds >= 0.5


def test_shards_together_run_each_module_once() -> None:
    Path("tests").mkdir()
    Path("tests/tiers.toml").touch()
    for name in "abc":
        Path(f"tests/test_{name}.py").write_text("def test_it(): pass")
    shards = []
    for shard in ("1/2", "2/2"):
        assert run([Stage("tried", (Group(1, Kind.PURE),))], [f"--shard={shard}"], [], []) == [Result(0)]
        shards.append({module for _, module in durations.read(Path("build/durations/1-pure.txt"))})
    assert shards == [{"tests/test_a.py", "tests/test_c.py"}, {"tests/test_b.py"}]


def test_the_modules_of_a_pool_run_in_one_process() -> None:
    Path("tests").mkdir()
    Path("tests/tiers.toml").write_text('[pools]\none = ["tests/test_a.py", "tests/test_b.py"]')
    for name in "abc":
        Path(f"tests/test_{name}.py").write_text(
            f"import os\ndef test_it(): os.symlink(str(os.getpid()), '{name}')"
        )
    stage = Stage("tried", (Group(1, Kind.PURE),), ("-p", "xdist.plugin", *modules_at_once(2)))
    assert run([stage], (), [], []) == [Result(0)]
    assert os.readlink("a") == os.readlink("b") != os.readlink("c")


def test_a_subset_runs_its_functions_and_of_its_pure_modules_only_the_pure_tests() -> None:
    Path("tests").mkdir()
    Path("tests/tiers.toml").touch()
    for name in "ab":
        Path(f"tests/test_{name}.py").write_text(
            "import pytest\ndef test_pure(): assert 0\n@pytest.mark.host\ndef test_real(): assert 0"
        )
    Path("tests/test_c.py").write_text("raise ImportError")
    Subset(pure={"tests/test_a.py"}, whole={"tests/test_b.py::test_real"}).write(Path("subset.json"))
    stage = Stage("tried", (Group(1, Kind.PURE), Group(2, Kind.KERNEL)))
    (result,) = run([stage], ["--subset=subset.json"], [], [])
    failed = [command.split()[-1] for command in result.repeat]
    assert failed == ["tests/test_a.py::test_pure", "tests/test_b.py::test_real"]


def test_a_test_that_no_stage_would_collect_fails_the_run(capfd: pytest.CaptureFixture[str]) -> None:
    Path("tests").mkdir()
    Path("tests/tiers.toml").touch()
    Path("tests/test_a.py").write_text("from pytest import mark as m\n@m.host\ndef test_it(): pass")
    assert run([Stage("tried", (Group(1, Kind.PURE),))], (), [], [])[0].status == pytest.ExitCode.USAGE_ERROR
    assert "no tier would run tests/test_a.py::test_it" in capfd.readouterr().err


def test_an_idle_command_ends_with_the_run() -> None:
    os.mkfifo("pid")
    with in_background(["sh", "-c", "echo $$ >pid; exec sleep 1000"], IDLE):
        process = Path("/proc", Path("pid").read_text().strip())
        assert process.exists()
    assert not process.exists()


def test_a_section_holds_on_its_processor_only() -> None:
    text = "# a comment\na[1] why\n[aarch64]\nb   why not\n"
    assert lists.parse(text, "x86_64") == [Entry("a[1]", "why")]
    assert lists.parse(text, "aarch64") == [Entry("a[1]", "why"), Entry("b", "why not")]
    assert lists.unlisted(["a[1]", "a1"], lists.parse(text)) == ["a1"]
    with pytest.raises(ValueError, match="without a reason"):
        lists.parse("a\n")


def test_a_section_holds_only_where_its_program_is_missing() -> None:
    text = "[without sh]\na why\n[without no-such-program]\nb why not\n"
    assert lists.parse(text) == [Entry("b", "why not")]


def test_growth_of_a_list_is_seen_also_after_its_commit(tmp_path: Path) -> None:
    path = tmp_path / "flaky.txt"

    def commit(text: str) -> list[str]:
        path.write_text(text)
        before = lists.added(path)
        script = "git init -q; git add flaky.txt; git -c user.name=a -c user.email=a@example.org commit -qm a"
        subprocess.run(["sh", "-ec", script], check=True)
        assert lists.added(path) == before
        return before

    assert commit("a why\nb why\n") == []
    assert commit("a another cause\n") == []
    assert commit("a why\nb why\n") == ["b"]
    assert commit("c why\n") == ["c"]


def test_the_list_of_flaky_tests_has_only_shrunk() -> None:
    assert lists.added(lists.FLAKY) == [], "mend the test instead"


def test_the_lists_name_what_is_there() -> None:
    sources = "".join(path.read_text() for path in TESTS.rglob("test_*.py"))
    for entry in lists.parse(lists.FLAKY.read_text()):
        name = re.fullmatch(r"\*::(\w+)(\[.*\])?", entry.tests)
        assert name, entry
        assert f"def {name[1]}(" in sources, entry
    for entry in lists.parse(lists.SKIPS.read_text(), "aarch64"):
        assert list(TESTS.parent.glob(entry.tests.partition("::")[0])), entry


def test_durations_are_renewed_for_the_modules_that_ran(tmp_path: Path) -> None:
    (tmp_path / "tests").mkdir()
    (tmp_path / "tests/kept.py").touch()
    path = tmp_path / "tests/durations.txt"
    path.write_text("5 1 1 tests/kept.py\n3 1 2 tests/kept.py\n7 1 1 tests/gone.py\n")
    durations.write({(2, "tests/kept.py"): Duration(9.2, 4)}, tmp_path / "last/2-kernel.txt")
    durations.renew(tmp_path / "last", path)
    assert list(durations.read(path).items()) == [
        ((2, "tests/kept.py"), (9.2, 4)),
        ((1, "tests/kept.py"), (5, 1)),
    ]


def test_of_the_pure_tests_only_costly_modules_are_recorded(tmp_path: Path) -> None:
    (tmp_path / "tests").mkdir()
    measured = {(1, "tests/costly.py"): Duration(4, 4), (1, "tests/cheap.py"): Duration(4, 1)}
    for _, module in measured:
        (tmp_path / module).touch()
    (path := tmp_path / "tests/durations.txt").write_text("9 9 1 tests/cheap.py\n")
    durations.write(measured, tmp_path / "last/1-pure.txt")
    durations.renew(tmp_path / "last", path)
    assert durations.read(path) == {(1, "tests/costly.py"): (4, 4)}


def test_long_modules_start_first_databases_apart_and_the_shared_cluster_last() -> None:
    seconds = {"shared": 99, "tests/apps/b": 80, "tests/apps/a": 90, "w": 1, "x": 2, "y": 3, "z": 4}
    order = ["tests/apps/a", "z", "y", "x", "tests/apps/b", "w", "shared"]
    assert durations.starting_order(seconds, {"shared"}) == order


def test_no_module_of_real_tests_imports_from_another() -> None:
    folders = ("apps", "chaos", "guarantees", "host", "manual", "playground", "support")
    imports = re.compile(rf"^\s*from tests\.({'|'.join(folders)})\b\S*\.test_\w+ import", re.MULTILINE)
    assert [path for path in TESTS.rglob("*.py") if imports.search(path.read_text())] == []
