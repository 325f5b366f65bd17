"""tests/tiers.toml: each promise has a story in CI, and every test has one stage."""

import re
import subprocess
import sys
from collections import Counter
from itertools import takewhile
from pathlib import Path

import pytest

from tests.run import STAGES, plan
from tests.suite import tiers
from tests.suite.background import IDLE
from tests.suite.tiers import Group, Kind, Tiers, group_of, named

ROOT = Path(__file__).parents[3]
TIERS = Tiers.read()
LISTED = TIERS.listed()
STATUS = dict(re.findall(r"^\| (.+?) \| (.+?) \|", (ROOT / "docs/reference/stability.md").read_text(), re.M))
SIMULATED = {"12"}
"""Guarantees whose real story needs a kernel with DRBD."""


def groups_of(name: str) -> set[Group]:
    return {group_of(test, markers, LISTED) for test, markers in named(name).items()}


def is_story(name: str) -> bool:
    return any(
        group.tier < 3 and group.kind in (Kind.KERNEL, Kind.PLAYGROUND, Kind.FOREGROUND, Kind.ALONE)
        for group in groups_of(name)
    )


def test_every_name_is_a_test() -> None:
    names = sorted({*LISTED, *TIERS.stories()}.union(*TIERS.pools.values()))
    gone = [name for name in names if not (ROOT / name.partition("::")[0]).exists() or not named(name)]
    assert gone == [], "rename them in tests/tiers.toml"
    if with_parameters := [name for name in names if "[" in name]:
        subprocess.run([sys.executable, "-m", "pytest", "-m", "", "--co", *with_parameters], check=True)


def test_each_stable_feature_has_real_stories() -> None:
    assert set(TIERS.features) == {row for row, status in STATUS.items() if status == "stable"}
    for feature, stories in TIERS.features.items():
        assert stories, feature
        assert [name for name in stories if not is_story(name) and name not in TIERS.nightly] == []


def test_the_manual_names_the_stable_features_whose_stories_run_only_each_night() -> None:
    page = (ROOT / "docs/reference/stability.md").read_text()
    told = dict(re.findall(r"^\| (.+?) \| stable \| (\w[^|]*) \|", page, re.M))
    for feature, stories in TIERS.features.items():
        assert not set(stories) & set(TIERS.nightly) or feature in told, feature
    lacking = {feature for feature, stories in TIERS.features.items() if not any(map(is_story, stories))}
    assert lacking == {feature for feature, cell in told.items() if cell.startswith("all ")}


def test_each_experimental_row_says_what_it_lacks() -> None:
    page = (ROOT / "docs/reference/stability.md").read_text()
    rows = re.findall(r"^\| (.+?) \| experimental \| (.*)", page, re.M)
    assert rows
    assert [feature for feature, cells in rows if not re.fullmatch(r"[^|]+ \| [^|]+ \|", cells)] == []


def test_each_guarantee_has_a_real_story_among_its_proofs() -> None:
    page = (ROOT / "docs/concepts/guarantees.md").read_text()
    proofs = dict(re.findall(r"^## (\d+)\. .*?\*Proof:\*(.*?)(?=^## |\Z)", page, re.M | re.S))
    assert set(TIERS.guarantees) == set(re.findall(r"^## (\d+)\. ", page, re.M))
    for number, stories in TIERS.guarantees.items():
        proving = set(re.findall(r"`([^`]+)`", proofs[number]))
        told = [
            test
            for name in stories
            for test in named(name)
            if set(test.partition("[")[0].split("::")) <= proving
        ]
        assert told, number
        assert number in SIMULATED or any(map(is_story, told)), number


def test_ci_leaves_out_only_long_tests_and_of_a_stable_feature_the_manual_says_so() -> None:
    page = (ROOT / "docs/reference/stability.md").read_text()
    for feature, names in TIERS.outside_ci.items():
        says_so = re.search(rf"^\| {feature} \| stable \|[^|]+\| [^|]", page, re.M)
        assert STATUS[feature] == "experimental" or says_so, feature
        assert [
            test for name in names for test, markers in named(name).items() if "long" not in markers
        ] == []


def test_no_steps_of_one_story_are_in_two_tiers() -> None:
    """A later step would run the earlier ones again."""
    modules = {name.partition("::")[0] for name in LISTED if "::" in name}
    assert [module for module in modules if "mark.story(" in (ROOT / module).read_text()] == []


def test_every_module_has_a_stage_and_no_group_has_two() -> None:
    staged = Counter(group for stage in STAGES for group in stage.groups)
    assert set(staged.values()) == {1}
    for module, groups in tiers.modules(ROOT, LISTED).items():
        assert groups, f"{module} has no marker"
        actual = groups if groups <= staged.keys() else groups_of(module)
        assert actual <= staged.keys(), module


def test_the_quick_tests_have_each_kind_that_shares_the_machine() -> None:
    kinds = {group.kind for name in TIERS.quick for group in groups_of(name)}
    assert kinds - {Kind.PURE} == {Kind.SIMULATOR, Kind.KERNEL, Kind.PLAYGROUND}


@pytest.mark.parametrize(
    ("test", "markers", "group"),
    [
        ("tests/unit/test_a.py::test_a", "", "1-pure"),
        ("tests/unit/test_a.py::test_a", "realtime", "2-alone"),
        ("tests/unit/test_a.py::test_a", "long", "2-kernel"),
        ("tests/simulator/test_a.py::test_a[1]", "", "2-simulator"),
        ("tests/unit/test_slow.py::test_a", "", "2-pure"),
        ("tests/unit/slow/test_a.py::test_a", "", "2-pure"),
        ("tests/apps/test_a.py::test_a", "playground foreground", "2-foreground"),
        ("tests/machines/test_a.py::test_a", "machines", "3-machines"),
        ("tests/host/test_slow.py::test_a", "host", "2-kernel"),
        ("tests/host/test_slow.py::test_story[a::b]", "host", "1-kernel"),
        ("tests/playground/test_a.py::test_a[1]", "playground", "1-playground"),
        ("tests/playground/test_a.py::test_a[2]", "playground", "2-playground"),
        ("tests/playground/test_a.py::test_a", "playground long", "2-playground"),
        ("tests/playground/test_a.py::test_a", "playground alone", "2-alone"),
        ("tests/playground/test_a.py::test_new", "playground long", "3-playground"),
    ],
)
def test_a_group_follows_from_markers_and_the_list(test: str, markers: str, group: str) -> None:
    listed = Tiers(
        later=["tests/unit/test_slow.py", "tests/unit/slow"],
        outside_ci={"new": ["tests/playground/test_a.py::test_new"]},
        quick=["tests/host/test_slow.py::test_story", "tests/playground/test_a.py::test_a[1]"],
    ).listed()
    assert group_of(test, markers.split(), listed) == Group.parse(group)
    assert Group.parse(group) in tiers.possible_groups(test.partition("::")[0], markers.split(), listed)


@pytest.mark.parametrize("lacking", [None, *Kind])
def test_nothing_runs_beside_tests_that_run_alone_and_pure_tests_only_beside_the_foreground(lacking) -> None:
    possible = {group for stage in STAGES for group in stage.groups if group.kind != lacking}
    stages = plan((1, 2), possible, "make docs")
    assert [stage.command for stage in stages if stage.command] == [("make", "docs")]
    assert sorted(group for stage in stages for group in stage.groups) == sorted(
        group for group in possible if group.tier < 3
    )
    for number, stage in enumerate(stages):
        kinds = {group.kind for group in stage.groups}
        if kinds & {Kind.ALONE, Kind.FOREGROUND}:
            assert stage.real
            assert "-n" not in stage.options
        for beside in takewhile(lambda each: each.niceness, stages[number + 1 :]):
            assert Kind.ALONE not in kinds
            assert beside.niceness == IDLE
            assert beside.command or kinds == {Kind.FOREGROUND}


@pytest.mark.parametrize("wanted", [(1,), (2,), (1, 2)])
def test_a_plan_has_all_groups_of_its_tiers_and_one_stage_of_playgrounds(wanted: tuple[int, ...]) -> None:
    possible = {group for stage in STAGES for group in stage.groups}
    planned = {group: stage for stage in plan(wanted, possible) for group in stage.groups}
    assert planned.keys() == {group for group in possible if group.tier in wanted}
    assert len({planned[Group(tier, Kind.PLAYGROUND)] for tier in wanted}) == 1
    order = [group.kind for group in planned]
    assert Kind.PURE not in order[order.index(Kind.PLAYGROUND) :], "deterministic tests come before the hosts"


def test_no_proof_of_a_guarantee_is_left_out_as_a_repeat() -> None:
    page = (ROOT / "docs/concepts/guarantees.md").read_text()
    assert [name for name in TIERS.repeats if f"`{name.partition('::')[2]}`" in page] == []
