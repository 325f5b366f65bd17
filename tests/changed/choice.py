"""Choose the tests that changed files can affect.

A test is chosen if its own code or its helpers import or name a changed file. A pure test is also chosen if
it loads the file through other source files. Tests on real parts and the simulator load nearly all of Shoal
in that way, so tests/affected.toml names those of each source folder, and each stable feature's folders.
A file that no rule covers selects every test.
"""

import os
import re
from collections.abc import Collection, Iterable, Iterator
from fnmatch import fnmatchcase
from functools import cached_property
from pathlib import Path, PurePosixPath
from typing import NamedTuple

import msgspec

from tests.suite.sources import Sources
from tests.suite.tiers import Tiers

_SCANS_FILES = re.compile(rb'\*\.py"|walk_packages')


class Table(msgspec.Struct, forbid_unknown_fields=True):
    """The contents of tests/affected.toml."""

    shared: list[str] = []
    scanners: list[str] = []
    sources: dict[str, list[str]] = {}
    features: dict[str, list[str]] = {}

    @classmethod
    def read(cls, root: Path) -> "Table":
        return msgspec.toml.decode((root / "tests/affected.toml").read_bytes(), type=cls)


class Reason(NamedTuple):
    """Why a changed file selects some tests."""

    text: str
    tests: frozenset[str]
    """Modules, or MODULE::FUNCTION."""
    only_pure: bool = False


class Everything(NamedTuple):
    """Why a changed file selects every test."""

    text: str


def covers(pattern: str, path: str) -> bool:
    """Tell whether a pattern matches a path or one of the path's folders."""
    return fnmatchcase(path, pattern) or fnmatchcase(path, f"{pattern}/*")


def expand(patterns: Iterable[str], modules: Collection[str]) -> Iterator[str]:
    """Yield the tests that the table's patterns stand for. The patterns are relative to tests/."""
    for pattern in patterns:
        path, separator, function = pattern.partition("::")
        yield from (module + separator + function for module in modules if covers(f"tests/{path}", module))


class Chooser:
    """Gives the reasons for each changed file of a clone."""

    def __init__(self, root: Path, modules: Collection[str], changed: Collection[str]) -> None:
        self._root, self._modules = root, modules
        self._table, self._sources = Table.read(root), Sources(root, deleted=changed)
        self._stories = Tiers.read(root / "tests/tiers.toml").features

    def reasons(self, file: str) -> list[Reason] | Everything:
        if file.endswith(".md"):
            return [Reason("they read the page", self._readers(file))]
        if any(covers(pattern, file) for pattern in self._table.shared):
            return Everything("tests/affected.toml lists it as shared")
        rows = [row for row in self._table.sources if any(covers(each, file) for each in row.split())]
        is_of_tests = file.startswith("tests/")
        users = self._users(file) if rows or is_of_tests else None
        if not rows and not users:
            return Everything(
                "it has no row in tests/affected.toml. Add one to narrow the choice; or, if git does not "
                "track the file and it is no part of Shoal, name it in .git/info/exclude"
            )
        listed = expand((pattern for row in rows for pattern in self._table.sources[row]), self._modules)
        reasons = [Reason("tests/affected.toml lists them", frozenset(listed))]
        for feature, patterns in self._table.features.items():
            if any(covers(pattern, file) for pattern in patterns):
                stories = frozenset(story.partition("[")[0] for story in self._stories[feature])
                reasons.append(Reason(f'they are the stories of the feature "{feature}"', stories))
        direct = self._direct_users(file)
        reasons.append(Reason("they or their helpers name the file", direct))
        if users:
            reasons.append(Reason(users.text, users.tests - direct, only_pure=not is_of_tests))
        if file.endswith(".py"):
            reasons.append(Reason("they scan all code", self._scanners, only_pure=True))
        return reasons

    def _direct_users(self, file: str) -> frozenset[str]:
        """Return the modules whose test code imports a file, or has the name of a data file or script."""
        code = set().union(*self._test_code.values())
        if any(file in files for files in self._loaded.values()):
            naming = {each for each in code if file in self._sources.imported_by(each)}
        else:
            name = re.compile(b"[/\"']" + re.escape(os.fsencode(PurePosixPath(file).name)) + rb"(?![\w.-])")
            present = (each for each in code if (self._root / each).is_file())
            naming = {each for each in present if name.search((self._root / each).read_bytes())}
        return frozenset(module for module, files in self._test_code.items() if files & naming)

    def _users(self, file: str) -> Reason | None:
        """Return the modules that load a file. Data and scripts belong to the nearest subfolder with code."""
        path = PurePosixPath(file)
        users = frozenset(module for module, files in self._loaded.items() if file in files)
        if users or path.match("test_*.py"):
            return Reason("they load the file", users)
        for folder in map(str, path.parents[:-2]):
            users = frozenset(module for module, folders in self._loaded_folders.items() if folder in folders)
            if users:
                return Reason(f"they load code of {folder}", users)
        return None

    def _readers(self, page: str) -> frozenset[str]:
        excerpts = self._sources.excerpts
        return frozenset(
            module for module in self._modules if any(each.is_on(page) for each in excerpts(module))
        )

    @cached_property
    def _loaded(self) -> dict[str, set[str]]:
        return {module: self._sources.loaded_by(module) for module in self._modules}

    @cached_property
    def _test_code(self) -> dict[str, set[str]]:
        return {
            module: self._sources.loaded_by(module, within=("tests/", "bench/")) for module in self._modules
        }

    @cached_property
    def _loaded_folders(self) -> dict[str, set[str]]:
        return {module: {file.rpartition("/")[0] for file in files} for module, files in self._loaded.items()}

    @cached_property
    def _scanners(self) -> frozenset[str]:
        evident = (
            module for module in self._modules if _SCANS_FILES.search((self._root / module).read_bytes())
        )
        return frozenset((*evident, *expand(self._table.scanners, self._modules)))
