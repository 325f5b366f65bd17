"""A run ends with a result, whether or not it has kept the promises."""

import time
from collections.abc import Coroutine
from dataclasses import dataclass, field
from typing import Any

from cluster.seams import SECOND
from tests.simulator.loop import START, Failed, Stuck
from tests.simulator.world import Violation, World


@dataclass
class Result:
    """What came of a seed."""

    seed: int
    digest: str = ""
    violation: str = ""
    story: list[str] = field(default_factory=list)
    virtual: float = 0.0
    cpu: float = 0.0
    index: int = 0
    kinds: tuple[str, ...] = ()


def result_of(world: World, scenario: Coroutine[Any, Any, None], begun: float) -> Result:
    """Run a scenario to its end. `begun` is the process's CPU time before the world was made."""
    result = Result(world.seed)
    try:
        world.run(scenario)
    except (Violation, Failed, Stuck) as error:
        result.violation = str(error) or type(error).__name__
    result.digest = world.story.digest()
    result.story = list(world.story.lines)
    result.virtual = (world.loop.now - START) / SECOND
    result.index = world.checks.last_index
    result.cpu = time.process_time() - begun
    return result
