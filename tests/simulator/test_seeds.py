"""Seeds keep their promises, replay exactly, and see bugs that are planted."""

import multiprocessing
import re
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.simulator.__main__ import HASH_SEED, captured
from tests.simulator.parts import FIRST_SEED, SHARES, parts_of
from tests.simulator.planted import PLANTS
from tests.simulator.recovery.scenario import EVENTS

ROOT = Path(__file__).parents[2]
MAX_SEEDS = 60
"""A planted bug must be seen within so many seeds."""
SEEDS, ROLE_CHANGE_SEEDS = range(1, 5), range(81, 83)
FURTHER_SEEDS = (
    *range(5, 81),
    *range(83, 101),
    # Only seeds above 100 mix deployments and sync volumes with the other parts.
    *(seed for seed in range(101, 221) if parts_of(seed) & FIRST_SEED.keys()),
)
Run = Callable[..., str]


@pytest.fixture(scope="module")
def run() -> Iterator[Run]:
    """Run the simulator's command, which must succeed, in a process that imports Shoal once for all tests."""

    def succeed(*arguments: str) -> str:
        status, output = pool.apply(captured, (arguments,))
        assert status == 0, output
        return output

    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PYTHONHASHSEED", HASH_SEED)
        pool = multiprocessing.get_context("spawn").Pool(1)
    with pool:
        yield succeed


@pytest.mark.parametrize("seed", SEEDS)
def test_a_seed_keeps_every_promise(run: Run, seed: int) -> None:
    assert "1 seeds, 0 failed" in run(f"--list={seed}")


@pytest.mark.parametrize("seed", ROLE_CHANGE_SEEDS)
def test_a_seed_keeps_every_promise_while_roles_change(run: Run, seed: int) -> None:
    assert "1 seeds, 0 failed" in run(f"--list={seed}", "--role-changes")


def test_the_first_seeds_have_every_part_that_has_no_test_of_its_own() -> None:
    covered = {part for seed in (*SEEDS, *ROLE_CHANGE_SEEDS) for part in parts_of(seed)}
    assert SHARES.keys() - covered == {"sync", "deployments"}


def test_the_further_seeds_are_spread_over_all_parts() -> None:
    counts = {part: sum(part in parts_of(seed) for seed in FURTHER_SEEDS) for part in SHARES}
    assert min(counts.values()) >= 15, counts


@pytest.mark.parametrize("seed", FURTHER_SEEDS)
def test_a_further_seed_keeps_every_promise(run: Run, seed: int) -> None:
    """Only `make test-all` runs these."""
    assert "1 seeds, 0 failed" in run(f"--list={seed}", *["--role-changes"] * (80 < seed <= 100))


@pytest.mark.parametrize("seed", range(1, 3))
def test_a_seed_keeps_every_promise_with_sync_volumes(run: Run, seed: int) -> None:
    assert "1 seeds, 0 failed" in run(f"--list={seed}", "--parts=sync")


@pytest.mark.parametrize("seed", range(1, 4))
def test_a_seed_keeps_every_promise_with_deployments(run: Run, seed: int) -> None:
    assert "1 seeds, 0 failed" in run(f"--list={seed}", "--parts=deployments")


@pytest.mark.parametrize("seed", range(1, 3))
def test_a_database_recovers_from_every_event(run: Run, seed: int) -> None:
    story = run(f"--start={seed}", "--parts=recovery", "--verbose")
    assert set(re.findall(r"FAULT +(\w+)", story)) == set(EVENTS)


@pytest.mark.parametrize("seed", range(3, 61))
def test_a_database_recovers_in_a_further_seed(run: Run, seed: int) -> None:
    """Only `make test-all` runs these."""
    assert "1 seeds, 0 failed" in run(f"--list={seed}", "--parts=recovery")


@pytest.mark.parametrize("recovery", [False, True])
def test_a_seed_replays_exactly_whatever_ran_before(run: Run, recovery: bool) -> None:
    def traces(output: str) -> list[str]:
        return [line.split()[-1] for line in output.splitlines() if " trace " in line]

    parts = ["recovery"] if recovery else SHARES.keys() - {"deployments"}  # those make a run long
    arguments = ("--digests", "--parts=" + ",".join(parts))
    seed = 1 if recovery else 12
    before, after = traces(run(*arguments, f"--list=11,{seed}"))
    command = [sys.executable, "-m", "tests.simulator", *arguments, f"--list={seed}"]
    assert traces(subprocess.check_output(command, cwd=ROOT, text=True)) == [after]
    assert before != after


@pytest.mark.parametrize("bug", PLANTS)
def test_a_planted_bug_is_seen(run: Run, bug: str) -> None:
    assert f"sees {bug!r}" in run("--plant", bug, f"--seeds={MAX_SEEDS}")
