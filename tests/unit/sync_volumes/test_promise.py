"""Under the faults that a seed chooses, a sync volume keeps its promise, and recovers when they end.

`tests.fakes.drbd.ledger` has the checks, and `faults` says how to search more seeds.
"""

import pytest

from tests.unit.sync_volumes.faults import scenario, world_of


@pytest.mark.parametrize("seed", [*range(1, 61), 267, 327, 440, 530, 714])
def test_no_write_is_lost_and_no_two_nodes_write_whatever_goes_wrong(tmp_path, seed):
    world = world_of(tmp_path, seed)
    world.run(scenario)
    assert world.ledger.accounts["data"].due
