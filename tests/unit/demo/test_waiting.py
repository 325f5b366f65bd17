"""The demo waits for what gets on, however slowly, and for nothing else."""

from collections.abc import Callable

import pytest

from cluster.errors import Unavailable
from shoal.tools.demo.waiting import StepFailed, wait


class Clock:
    """Time that passes while others sleep: `pace` seconds each time."""

    def __init__(self, pace: float) -> None:
        self.now = 0.0
        self._pace = pace

    def sleep(self, _: float) -> None:
        self.now += self._pace


def waited(look: Callable[[], object], pace: float = 10.0) -> float:
    clock = Clock(pace)
    return wait("it stands", look, 30.0, now=lambda: clock.now, sleep=clock.sleep)


def test_a_slow_machine_gets_its_time() -> None:
    steps = iter(range(1, 100))
    assert waited(lambda: (step := next(steps)) == 99 or f"step {step}", pace=25.0) == 98 * 25


def test_what_stands_still_is_given_up_with_a_sentence() -> None:
    with pytest.raises(StepFailed, match=r"it stands: nothing has changed for 30 s"):
        waited(lambda: "preparing")


def test_a_manager_without_a_leader_is_asked_again() -> None:
    answers = iter([Unavailable("no leader"), Unavailable("no leader"), None])

    def look() -> object:
        if (answer := next(answers)) is not None:
            raise answer
        return True

    assert waited(look) == 20.0


def test_what_can_not_come_any_more_is_not_waited_for() -> None:
    def look() -> object:
        raise StepFailed("it has ended")

    with pytest.raises(StepFailed, match="it has ended"):
        waited(look)
