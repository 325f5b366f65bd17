"""A pytest plugin that runs only the tests of the groups given by `--groups`, as in `--groups=1-kernel`."""

from pathlib import Path

import pytest

from tests.suite import durations, tiers
from tests.suite.shards import Shard
from tests.suite.subset import Subset
from tests.suite.tiers import Group, Tiers


class Selection:
    """Keeps pytest from the modules and tests of other groups."""

    def __init__(self, root: Path, groups: set[Group], shard: Shard, subset: Subset | None) -> None:
        self._groups, self._listed = groups, Tiers.read(root / "tests/tiers.toml").listed()
        self._modules = tiers.modules(root, self._listed)
        self._subset = subset
        modules = subset.narrow(self._modules) if subset else self._modules
        seconds = durations.seconds_in({group.tier for group in groups})
        candidates = [module for module, possible in modules.items() if possible & groups]
        wanted = [root / module for module in shard.share(candidates, seconds)]
        self._paths = {*wanted, *(folder for path in wanted for folder in path.parents)}

    def pytest_ignore_collect(self, collection_path: Path) -> bool | None:
        return None if collection_path in self._paths else True

    def pytest_collection_modifyitems(self, config: pytest.Config, items: list[pytest.Item]) -> None:
        groups = {item: self._group_of(item) for item in items}
        wanted = {item for item, group in groups.items() if self._is_wanted(item.nodeid, group)}
        config.hook.pytest_deselected(items=[item for item in items if item not in wanted])
        items[:] = [item for item in items if item in wanted]
        for item in items:
            item.user_properties.append(("tier", groups[item].tier))  # durations are recorded by tier

    def _is_wanted(self, test: str, group: Group) -> bool:
        return group in self._groups and (self._subset is None or self._subset.has(test, group))

    def _group_of(self, item: pytest.Item) -> Group:
        group = tiers.group_of(item.nodeid, {marker.name for marker in item.iter_markers()}, self._listed)
        if group not in self._modules[item.nodeid.partition("::")[0]]:
            raise pytest.UsageError(f"no tier would run {item.nodeid}: write its marker in its module")
        return group


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--groups", help="run only these groups of tests, with commas between them")
    parser.addoption(
        "--shard", default="1/1", help="of their modules, run only a share: 2/3 is the second third"
    )
    parser.addoption("--subset", type=Path, help="of their tests, run only those that this file lists")


def pytest_configure(config: pytest.Config) -> None:
    if groups := config.getoption("groups"):
        chosen = set(map(Group.parse, groups.split(",")))
        subset = Subset.read(path) if (path := config.getoption("subset")) else None
        config.pluginmanager.register(
            Selection(config.rootpath, chosen, Shard.parse(config.getoption("shard")), subset)
        )
