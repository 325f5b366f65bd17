"""What holds for every test, whatever runs it."""

import fcntl
import gc
import os
import signal
from collections import Counter
from collections.abc import Generator

import pytest
from hypothesis import HealthCheck, settings

from tests.suite import durations
from tests.suite.tiers import Group, Tiers

# Properties are tested by how many examples, not by how fast, as the machine may be busy.
settings.register_profile(
    "shoal", derandomize=True, max_examples=50, deadline=None, suppress_health_check=[HealthCheck.too_slow]
)
settings.register_profile(
    "random", settings.get_profile("shoal"), derandomize=False, max_examples=100, print_blob=True
)
settings.load_profile("shoal")

# What a shell starts in the background ignores Ctrl-C, and so would the programs that the tests interrupt.
signal.signal(signal.SIGINT, signal.default_int_handler)


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Keep the garbage collector away from modules and collected tests, which live until the run ends."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.collect()
        gc.freeze()
        gc.set_threshold(20_000)  # with the default of 700, collections take a tenth of the pure tests' time
        gc.enable()


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector: pytest.Collector) -> Generator[None, object, object]:
    """Let one of xdist's workers compile a module while the others wait, or each would do the same work."""
    if not (isinstance(collector, pytest.Module) and hasattr(collector.config, "workerinput")):
        return (yield)
    with collector.path.open() as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        return (yield)


def pytest_runtest_setup(item: pytest.Item) -> None:
    """Start every test in the clone: an earlier one may have left the process in another folder."""
    os.chdir(item.config.rootpath)


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Where modules run beside each other, put them in the order in which they should start."""
    if hasattr(config, "workerinput"):
        groups = config.getoption("groups", None) or ""
        tiers = {Group.parse(group).tier for group in groups.split(",") if group}
        recorded = durations.seconds_in(tiers or (1, 2, 3))
        modules = {item: item.nodeid.partition("::")[0] for item in items}
        pool_of, seconds = Tiers.read().pool_of, Counter()
        for module, tests in Counter(modules.values()).items():
            seconds[pool_of(module)] += recorded.get(module, tests)
        users = (item for item in items if "session_cluster" in getattr(item, "fixturenames", ()))
        order = durations.starting_order(seconds, {pool_of(modules[item]) for item in users})
        places = {pool: place for place, pool in enumerate(order)}
        items.sort(key=lambda item: (places[pool_of(modules[item])], modules[item]))
