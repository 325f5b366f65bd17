"""A planted bug that no longer fits the code fails with its cause; it never passes as one that was seen."""

import pytest

from manager.dispatcher.withdrawals import Withdrawals
from tests.simulator.planted import PLANTS
from tests.simulator.planting import Plant, StalePlant, original, planted, rewritten, search


@pytest.mark.parametrize("bug", PLANTS)
def test_a_bug_still_fits_the_code(bug: str) -> None:
    """Only the sweep searches for the bugs. This test fails at the change that outdates one."""
    patches = PLANTS[bug].patches()
    assert patches
    for owner, name, replacement in patches:
        assert original(owner, name) is not replacement


def test_a_renamed_function_is_named_and_earlier_patches_are_undone() -> None:
    begin = Withdrawals.begin
    plant = Plant(lambda: [(Withdrawals, "begin", None), (Withdrawals, "commence", None)])
    with pytest.raises(StalePlant, match="Withdrawals has no commence any more"), planted(plant):
        pass
    assert Withdrawals.begin is begin


def test_changed_source_is_shown() -> None:
    with pytest.raises(StalePlant, match=r"Withdrawals.begin has 'gone' 0 times, not once:\ndef begin"):
        rewritten(Withdrawals, "begin", "gone", "")


def test_a_crash_is_no_sighting() -> None:
    plant = Plant(lambda: [(Withdrawals, "inherit", lambda self: None)])
    with pytest.raises(StalePlant, match=r"(?s)seed 1 crashes.*TypeError"):
        search(plant, range(1, 2))
