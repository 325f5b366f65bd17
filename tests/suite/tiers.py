"""Put each test into one group: its tier, by tests/tiers.toml, and its kind, by its markers."""

import ast
import re
from collections.abc import Collection, Iterable, Mapping
from enum import StrEnum
from functools import cache
from itertools import chain
from pathlib import Path
from typing import NamedTuple

import msgspec

TIERS = Path(__file__).parents[1] / "tiers.toml"


class Kind(StrEnum):
    """What a test needs, and so what may run beside it."""

    PURE = "pure"
    SIMULATOR = "simulator"
    KERNEL = "kernel"
    PLAYGROUND = "playground"
    FOREGROUND = "foreground"
    ALONE = "alone"
    MACHINES = "machines"


_KINDS = {
    "machines": Kind.MACHINES,
    "alone": Kind.ALONE,
    "realtime": Kind.ALONE,
    "foreground": Kind.FOREGROUND,
    "playground": Kind.PLAYGROUND,
    "host": Kind.KERNEL,
    "long": Kind.KERNEL,
}
"""The first of these markers that a test has gives its kind."""
_REAL_FOLDERS = ("tests/apps/", "tests/host/", "tests/machines/", "tests/playground/", "tests/roots/")
"""These have no pure tests."""


class Group(NamedTuple):
    """The tests of one kind in one tier."""

    tier: int
    kind: Kind

    def __str__(self) -> str:
        return f"{self.tier}-{self.kind}"

    @classmethod
    def parse(cls, text: str) -> "Group":
        """Read what `str` writes."""
        tier, kind = text.split("-")
        return cls(int(tier), Kind(kind))


class Tiers(msgspec.Struct, forbid_unknown_fields=True):
    """The contents of tests/tiers.toml."""

    quick: list[str] = []
    later: list[str] = []
    nightly: list[str] = []
    repeats: list[str] = []
    outside_ci: dict[str, list[str]] = {}
    pools: dict[str, list[str]] = {}
    features: dict[str, list[str]] = {}
    guarantees: dict[str, list[str]] = {}

    @classmethod
    def read(cls, path: Path = TIERS) -> "Tiers":
        return msgspec.toml.decode(path.read_bytes(), type=cls)

    def listed(self) -> dict[str, int]:
        """Return the tier of each folder, module and function that is not in its kind's usual tier."""
        return (
            dict.fromkeys(self.quick, 1)
            | dict.fromkeys(self.later, 2)
            | dict.fromkeys(chain(self.nightly, self.repeats, *self.outside_ci.values()), 3)
        )

    def pool_of(self, module: str) -> str:
        """Return the first module of a module's pool. A module without a pool stands for itself."""
        return next((modules[0] for modules in self.pools.values() if module in modules), module)

    def stories(self) -> list[str]:
        """Return the tests that stand for a stable feature, a stable system or a guarantee."""
        return list(chain(*self.features.values(), *self.guarantees.values()))


def group_of(test: str, markers: Collection[str], listed: Mapping[str, int]) -> Group:
    """Return a test's group. `test` is its id, and `listed` is `Tiers.listed`."""
    module = test.partition("::")[0]
    unmarked = Kind.SIMULATOR if module.startswith("tests/simulator/") else Kind.PURE
    kind = next((kind for marker, kind in _KINDS.items() if marker in markers), unmarked)
    usual = {Kind.PURE: 1, Kind.MACHINES: 3}.get(kind, 2)
    names = (test, test.partition("[")[0], module, module.rpartition("/")[0])
    return Group(next((listed[name] for name in names if name in listed), usual), kind)


def markers_in(source: str) -> set[str]:
    """Return the markers of a source text that bear on a group."""
    return set(re.findall(r"\bmark\.(\w+)", source)) & _KINDS.keys()


@cache
def named(name: str) -> dict[str, set[str]]:
    """Return the tests that a name of the list stands for, each with its markers."""
    module = name.partition("::")[0]
    if not module.endswith(".py"):
        paths = (TIERS.parents[1] / name).glob("test_*.py")
        return {test: markers for path in paths for test, markers in named(f"{name}/{path.name}").items()}
    shared: set[str] = set()
    own = {}
    for node in ast.parse((TIERS.parents[1] / module).read_text()).body:
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef) and node.name.startswith("test_"):
            own[f"{module}::{node.name}"] = markers_in(" ".join(map(ast.unparse, node.decorator_list)))
        elif isinstance(node, ast.Assign) and ast.unparse(node.targets[0]) == "pytestmark":
            shared = markers_in(ast.unparse(node))
    if "[" in name and (function := name.partition("[")[0]) in own:
        return {name: own[function] | shared}
    return {test: markers | shared for test, markers in own.items() if name in (module, test)}


def possible_groups(module: str, markers: Iterable[str], listed: Mapping[str, int]) -> set[Group]:
    """Return the groups that a module which uses these markers may have tests in.

    Importing all modules for each group would take longer than the tests of some.
    """
    choices: list[tuple[str, ...]] = [()]
    for marker in markers:
        choices += [(*choice, marker) for choice in choices]
    if module.startswith(_REAL_FOLDERS):
        choices.remove(())
    tests = [module, *(name for name in listed if name.startswith(f"{module}::"))]
    return {group_of(test, choice, listed) for test in tests for choice in choices}


def modules(root: Path, listed: Mapping[str, int]) -> dict[str, set[Group]]:
    """Return every test module of a clone with its possible groups."""
    paths = {path.relative_to(root).as_posix(): path for path in (root / "tests").rglob("test_*.py")}
    return {name: possible_groups(name, markers_in(path.read_text()), listed) for name, path in paths.items()}
