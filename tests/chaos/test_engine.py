"""`make chaos-engine`, short: every kind of fault once, and in the sweep twice."""

import pytest

from tests.chaos.engine.run import chaos
from tests.chaos.run import KEPT

pytestmark = [pytest.mark.playground, pytest.mark.timeout(400)]


@pytest.mark.parametrize("faults", [4, pytest.param(8, marks=pytest.mark.long)])
def test_an_engine_keeps_what_it_acknowledged_and_nothing_else(faults: int) -> None:
    result = chaos("ci", faults, KEPT / "engine")
    print(result.summary())
    assert not result.problems, result.summary()
    assert len(result.faults) == 4
    assert result.seen.keys() >= {"container", "image"}
