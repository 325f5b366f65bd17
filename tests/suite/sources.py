"""Find what the clone's Python files depend on, from their syntax trees and without importing them.

`make test-changed` and the sweep both decide by these dependencies. The sweep's workflow runs this module
without any library installed.
"""

import ast
import re
from collections.abc import Iterable, Iterator
from fnmatch import fnmatchcase
from pathlib import Path, PurePosixPath
from typing import NamedTuple

_MODULE_NAME = re.compile(r"\b(?:bench|cluster|manager|netplane|shoal|tests|worker)(?:\.\w+)+")
_RUN_AS_PROGRAM = re.compile(r'"-m",\s*"([\w.]+)"')
_PAGE_NAME = re.compile(r"[\w./*-]+\.md")
_LOADED_BY_NAME = {
    "manager/api/app.py": "manager/api",
    "shoal/cli/main.py": "shoal/commands",
    "shoal/client/__init__.py": "shoal/client",
    "shoal/commands/project/compose.py": "shoal/commands/project",
}
"""These files import the modules of a folder by names that they compute."""
_MANUAL_READER = "tests/manual/blocks.py"
_PAGES_BY_NAME = {
    "TUTORIAL": ("docs/tutorial.md",),
    "DISASTERS": ("docs/how-to/disasters.md",),
    "pages": ("README.md", "docs/*.md"),
}
"""The manual's reader exports these names for pages. A page counts for the file that imports its name."""


class Excerpt(NamedTuple):
    """A part of the manual that a test reads."""

    page: str
    """The page's path, or a pattern for the end of the path."""
    beginning: str = ""
    """The first words of a fenced block. Without them, the excerpt is the whole page."""

    def is_on(self, page: str) -> bool:
        return page == self.page if self.beginning else fnmatchcase(page, f"*{self.page}")


class _Dependencies(NamedTuple):
    files: frozenset[str]
    excerpts: frozenset[Excerpt]


class Sources:
    """The Python files of a clone, by their paths from its root. Each file is parsed once, on demand."""

    def __init__(self, root: Path, deleted: Iterable[str] = ()) -> None:
        """`deleted` files count as present, so that the files which still import them are found."""
        self._root, self._deleted = root, set(deleted)
        self._parsed: dict[str, _Dependencies] = {}
        self._module_files: dict[str, list[str]] = {}

    def loaded_by(self, file: str, within: str | tuple[str, ...] = "") -> set[str]:
        """Return a file and all that it loads, directly or not. Only paths that begin with `within` count."""
        found, pending = {file}, [file]
        while pending:
            new = [
                each for each in self._dependencies(pending.pop()).files - found if each.startswith(within)
            ]
            found.update(new)
            pending += new
        return found

    def imported_by(self, file: str) -> frozenset[str]:
        """Return the files that a file loads directly."""
        return self._dependencies(file).files

    def excerpts(self, file: str) -> set[Excerpt]:
        """Return the parts of the manual that a test module or its helpers name."""
        readers = self.loaded_by(file, within="tests/") - {_MANUAL_READER, "tests/suite/sources.py"}
        return {excerpt for reader in readers for excerpt in self._dependencies(reader).excerpts}

    def _dependencies(self, file: str) -> _Dependencies:
        if file not in self._parsed:
            self._parsed[file] = self._parse(file)
        return self._parsed[file]

    def _parse(self, file: str) -> _Dependencies:
        try:
            source = (self._root / file).read_bytes()
            tree = ast.parse(source)
        except (FileNotFoundError, SyntaxError, ValueError):  # the tests that load the file report it
            return _Dependencies(frozenset(), frozenset())
        modules = {f"{name}.__main__" for name in _RUN_AS_PROGRAM.findall(source.decode(errors="replace"))}
        excerpts = set()
        for reference in _references(tree):
            if isinstance(reference, Excerpt):
                excerpts.add(reference)
            else:
                modules.add(reference)
        files = {each for module in modules for each in self._files_of(module)}
        if folder := _LOADED_BY_NAME.get(file):
            files |= {path.relative_to(self._root).as_posix() for path in (self._root / folder).rglob("*.py")}
        if (path := PurePosixPath(file)).name.startswith("test_"):
            implicit = (
                f"{folder}/{name}" for folder in path.parents for name in ("conftest.py", "__init__.py")
            )
            files.update(filter(self._exists, implicit))
        return _Dependencies(frozenset(files), frozenset(excerpts))

    def _files_of(self, name: str) -> list[str]:
        """Return the files that the import of a dotted name runs: the module's, and its packages'."""
        if name and name not in self._module_files:
            path = name.replace(".", "/")
            own = filter(self._exists, (f"{path}.py", f"{path}/__init__.py"))
            self._module_files[name] = [*own, *self._files_of(name.rpartition(".")[0])]
        return self._module_files.get(name, [])

    def _exists(self, file: str) -> bool:
        return file in self._deleted or (self._root / file).is_file()


def _references(tree: ast.AST) -> Iterator[str | Excerpt]:
    """Yield the dotted names that code imports or has in a string, and the excerpts that it names."""
    pending = [tree]
    while pending:
        match pending.pop():
            case ast.Name() | ast.Expr(ast.Constant()):  # a docstring uses nothing that it mentions
                pass
            case ast.Constant(str(text)):
                yield from [Excerpt(text)] if _PAGE_NAME.fullmatch(text) else _MODULE_NAME.findall(text)
            case ast.JoinedStr([*_, ast.Constant(".md")]):
                yield Excerpt("*.md")
            case ast.Import(names):
                yield from (alias.name for alias in names)
            case ast.ImportFrom(module, names):
                yield from (f"{module}.{alias.name}" for alias in names)
                if module == "tests.manual.blocks":
                    yield from (
                        Excerpt(page) for alias in names for page in _PAGES_BY_NAME.get(alias.name, ())
                    )
            case ast.Call(ast.Name("block"), [ast.Constant(str(page)), ast.Constant(str(beginning))]):
                yield Excerpt(page, beginning)
            case node:
                pending += ast.iter_child_nodes(node)
