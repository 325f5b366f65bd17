"""Shards divide the modules between machines, evenly and without a gap."""

import subprocess
from argparse import ArgumentTypeError
from pathlib import Path

import pytest
import yaml
from hypothesis import given
from hypothesis import strategies as st

from tests.suite.shards import Shard

ROOT = Path(__file__).parents[3]


@given(st.lists(st.integers(1, 500), min_size=1), st.integers(1, 6))
def test_each_module_has_one_shard_and_the_loads_differ_by_at_most_one_module(durations, total):
    seconds = {f"test_{number}.py": each for number, each in enumerate(durations)}
    shares = [Shard(number + 1, total).share(seconds, seconds) for number in range(total)]
    assert sorted(module for share in shares for module in share) == sorted(seconds)
    loads = [sum(map(seconds.get, share)) for share in shares]
    assert max(loads) - min(loads) <= max(durations)


@pytest.mark.parametrize("text", ["0/4", "5/4", "1/0", "2", "-1/2", "a/b"])
def test_a_shard_that_does_not_exist_is_refused(text):
    with pytest.raises(ArgumentTypeError):
        Shard.parse(text)
    assert subprocess.run([ROOT / ".ci/run", text], capture_output=True, timeout=10).returncode == 2


def test_the_workflow_has_a_job_for_each_shard():
    job = yaml.safe_load((ROOT / ".github/workflows/ci.yml").read_text())["jobs"]["shard"]
    (numbers,) = job["strategy"]["matrix"].values()
    assert numbers == list(range(1, len(numbers) + 1))
