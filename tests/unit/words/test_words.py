"""The source and the manual keep to the field's words (docs/reference/glossary.md)."""

import ast
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[3]
PACKAGES = ("cluster", "netplane", "worker", "manager", "shoal")

NAMES = {
    r"(^|_)(MOST|LONGEST)_": "MAX_",
    r"(^|_)LEAST_": "MIN_",
    r"PATIENCE": "TIMEOUT",
    r"Keeper$": "Controller, Reconciler or GarbageCollector",
}
PARAPHRASES = {
    r"mend(s|ed|ing)?": "repair or fix",
    r"vouch(es|ed|ing)?": "sign, cross-sign or authenticate",
    r"volumes?\s+that\s+follows?": "replicated volume",
    r"(stands?|stood|standing)\s+still": "frozen or paused",
    r"tr(y|ies)\s+a\s+few\s+tasks\s+first": "canary deployment",
    r"jobs?\s+that\s+runs?\s+again\s+and\s+again": "cron job",
}
_BANNED = re.compile(rf"\b(?:{'|'.join(PARAPHRASES)})\b", re.IGNORECASE)
_MISUSED_RELEASE = re.compile(
    r"\bshoal release[ `]|\brelease (ls|promote|abort)\b"
    r"|\breleases? of Shoal\b|\breleases? (up to |before |since )?\d+\.\d+\.\d"
    r"|\b(Shoal|node|manager|leader)'s releases?\b"
    r"|\b(node|manager|leader|client)s? (of|with|runs?|has|have|is of|are of) (an? )?"
    r"(earlier|older|newer|later) releases?\b",
    re.IGNORECASE,
)
"""A release is a stack's. "An earlier release" alone may mean a stack's, so only clear misuses match."""
_NAME_OLDER_SPELLINGS = ("cli.md", "release-notes.md")


def paraphrases(text: str) -> Iterator[str]:
    """Yield a complaint, with the term to use, for each banned paraphrase in the text."""
    for found in _BANNED.finditer(text):
        term = next(term for each, term in PARAPHRASES.items() if re.fullmatch(each, found[0], re.IGNORECASE))
        yield f"write {term}, not {found[0]!r}"


def misused_releases(text: str) -> list[str]:
    """Return the phrases in which "release" means a version of Shoal, or the command `shoal canary`."""
    return [found[0] for found in _MISUSED_RELEASE.finditer(" ".join(text.split()))]


def messages(source: str) -> Iterator[str]:
    """Yield a module's strings. Of its docstrings, only those of commands and routes reach users."""
    nodes = list(ast.walk(ast.parse(source)))
    docstrings = {node.value for node in nodes if isinstance(node, ast.Expr)}
    for node in nodes:
        if isinstance(node, ast.Constant) and isinstance(node.value, str) and node not in docstrings:
            yield node.value
        elif isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef) and any(
            re.match(r"(\w+\.(command|group)|documented)\(", ast.unparse(each))
            for each in node.decorator_list
        ):
            yield ast.get_docstring(node) or ""


def top_level_names(module: ast.Module) -> Iterator[str]:
    for node in module.body:
        if isinstance(node, ast.ClassDef | ast.FunctionDef | ast.AsyncFunctionDef):
            yield node.name
        elif isinstance(node, ast.Assign | ast.AnnAssign):
            names = (each for each in ast.walk(node) if isinstance(each, ast.Name))
            yield from (each.id for each in names if isinstance(each.ctx, ast.Store))


def complaints(source: str) -> Iterator[str]:
    """Yield what is wrong with a module's words. Its strings include docstrings, help texts and messages."""
    module = ast.parse(source)
    if not ast.get_docstring(module):
        yield "the module has no docstring"
    elif re.search(r"\bThis (module|package)\b", ast.get_docstring(module)):
        yield "say what the module does, without 'This module'"
    for name in top_level_names(module):
        yield from (f"{name}: use {term}" for each, term in NAMES.items() if re.search(each, name))
    if _BANNED.search(source):
        for node in ast.walk(module):
            if isinstance(node, ast.Constant) and isinstance(node.value, str):
                yield from (f"line {node.lineno}: {each}" for each in paraphrases(node.value))


@pytest.mark.parametrize("package", PACKAGES)
def test_the_source_uses_the_fields_words(package: str) -> None:
    files = sorted((ROOT / package).rglob("*.py"))
    assert files
    found = [f"{file.relative_to(ROOT)}: {each}" for file in files for each in complaints(file.read_text())]
    assert not found, "\n".join(found)


def test_the_manual_uses_the_fields_words() -> None:
    pages = [ROOT / "README.md", *sorted((ROOT / "docs").rglob("*.md"))]
    found = [f"{page.relative_to(ROOT)}: {each}" for page in pages for each in paraphrases(page.read_text())]
    assert not found, "\n".join(found)


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        ("LIMIT = 1", ["the module has no docstring"]),
        ('"""This module reads."""', ["say what the module does, without 'This module'"]),
        ('"""A."""\n_MOST_TASKS, B = 1, 2', ["_MOST_TASKS: use MAX_"]),
        ('"""A."""\nJOIN_PATIENCE: int = 1', ["JOIN_PATIENCE: use TIMEOUT"]),
        ('"""A."""\noption(help="Mends it.")', ["line 2: write repair or fix, not 'Mends'"]),
        ('"""It stands\nstill."""', ["line 1: write frozen or paused, not 'stands\\nstill'"]),
        ('"""We recommend an amendment."""\nALMOST_FULL = 1', []),
    ],
)
def test_a_complaint_names_the_term_to_use(source: str, expected: list[str]) -> None:
    assert list(complaints(source)) == expected


def test_messages_say_release_only_of_stacks() -> None:
    found = [
        f"{file.relative_to(ROOT)}: {phrase}"
        for package in PACKAGES
        for file in sorted((ROOT / package).rglob("*.py"))
        if "release" in (source := file.read_text()).lower()
        for message in messages(source)
        for phrase in misused_releases(message)
    ]
    assert not found, "\n".join(["write 'version' or `shoal canary`:", *found])


def test_the_manual_says_release_only_of_stacks() -> None:
    found = [
        f"{page.relative_to(ROOT)}: {phrase}"
        for page in [ROOT / "README.md", *sorted((ROOT / "docs").rglob("*.md"))]
        for phrase in misused_releases(page.read_text())
        if not (page.name in _NAME_OLDER_SPELLINGS and phrase.startswith("shoal release"))
    ]
    assert not found, "\n".join(["write 'version' or `shoal canary`:", *found])


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        ('warn(f"run `shoal release abort {name}`")', ["shoal release "]),
        ('warn("nodes of earlier " "releases get no task")', ["nodes of earlier releases"]),
        ('@click.command()\ndef a(): "Needs release 0.3.0."', ["release 0.3.0"]),
        ('def a(): "Needs release 0.3.0."', []),
        ('warn("`shoal releases` lists an earlier release, such as release 3.")', []),
    ],
)
def test_a_misused_release_is_found(source: str, expected: list[str]) -> None:
    assert [phrase for message in messages(source) for phrase in misused_releases(message)] == expected
