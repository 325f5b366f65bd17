"""`shoal quota …` is run against a fake engine."""

from cluster.quotas.measures import MEASURES
from tests.fakes.engine_api import FakeEngine
from tests.unit.cli.conftest import Run

GIB = 1 << 30
SHOP = {
    "Stack": "shop",
    "Bounds": {"Tasks": 20, "MemoryBytes": GIB, "Ports": 2},
    "Used": {each.key: 0 for each in MEASURES} | {"Tasks": 3, "MemoryBytes": 3 * GIB // 2, "NanoCPUs": 10**8},
    "Priority": 5,
    "DefaultLimits": {"NanoCPUs": 0, "MemoryBytes": GIB // 4, "Pids": 100},
}


def test_set_changes_only_what_is_named(engine: FakeEngine, run: Run) -> None:
    engine.on("GET", "/shoal/quotas", [SHOP])
    engine.on("POST", "/shoal/quotas/shop", SHOP)
    flags = ("--cpus", "1.5", "--ports", "none", "--addresses", "0", "--default-pids", "none")
    assert run("quota", "set", "shop", *flags).out == "shop\n"
    (call,) = engine.asked("POST", "/shoal/quotas/shop")
    assert call.body == {
        "Bounds": {"Tasks": 20, "MemoryBytes": GIB, "NanoCPUs": 15 * 10**8, "Addresses": 0},
        "Priority": 5,
        "DefaultLimits": {"NanoCPUs": 0, "MemoryBytes": GIB // 4, "Pids": 0},
    }


def test_set_refuses_no_flags_and_values_that_mean_nothing(engine: FakeEngine, run: Run) -> None:
    assert "say what to set" in run("quota", "set", "shop").err
    assert "no whole number" in run("quota", "set", "shop", "--tasks", "-1").err
    assert "no size" in run("quota", "set", "shop", "--memory", "much").err
    assert not engine.asked("POST", "/shoal/quotas/shop")


def test_ls_shows_use_and_warns_of_a_stack_that_is_over(engine: FakeEngine, run: Run) -> None:
    engine.on("GET", "/shoal/quotas", [SHOP])
    result = run("quota", "ls")
    row = " ".join(result.out.splitlines()[1].split())
    assert row == "shop 3/20 0.1 1.5GiB/1GiB 0 0 0/2 0B 5 memory=256MiB,pids=100"
    assert "stack shop is over its quota (memory 1.5GiB/1GiB)" in result.err


def test_the_managers_memory_is_set_and_shown(engine: FakeEngine, run: Run) -> None:
    stored = {
        "Stored": {"Configs": 7, "StoredBytes": 2048},
        "StoredBounds": {"Configs": 5, "StoredBytes": GIB},
    }
    engine.on("GET", "/shoal/quotas", [SHOP | stored])
    engine.on("POST", "/shoal/quotas/shop", SHOP)
    result = run("quota", "ls")
    assert result.out.split()[-2:] == ["7/5", "2KiB/1GiB"]
    assert "configs 7/5" in result.err
    run("quota", "set", "shop", "--stored-size", "1g", "--releases", "5")
    (call,) = engine.asked("POST", "/shoal/quotas/shop")
    assert call.body["Bounds"] == SHOP["Bounds"] | {"StoredBytes": GIB, "Releases": 5}


def test_patterns_of_stacks(engine: FakeEngine, run: Run) -> None:
    commands = [("quota", "set", "pr-*", "--stacks", "3"), ("user", "create", "ci", "--stack", "pr-*")]
    engine.on("GET", "/shoal/quotas", [SHOP | {"Stack": "old-*"}])
    engine.on("POST", "/shoal/quotas/pr-%2A", SHOP)
    engine.on("POST", "/shoal/users/create", {"Token": "shoal-1", "Warnings": ["pr-1 exists"]})
    assert run(*commands[0]).out == "pr-*\n"
    assert "warning: pr-1 exists" in run(*commands[1]).err
    assert "old-* (no pattern)" in run("quota", "ls").out
