"""Each `shoal …` command that a message suggests can be typed."""

import ast
import re
from collections.abc import Iterator

from tests.manual.blocks import ROOT
from tests.manual.commands import complaints

PACKAGES = ("cluster", "manager", "netplane", "shoal", "worker")
COMMAND = re.compile(r"`(shoal [^`]+)`")
FIELD = "FIELD"
WITH_FLAGS_IN_FIELDS = {
    "shoal service update FIELD FIELD",
    "shoal deployFIELD",
    "shoal ingress enable FIELD",
    "shoal restore resume FIELD",
    "shoal quota set FIELD --default-FIELD",
}
"""A field of these commands is a flag, or a part of one."""


def strings(node: ast.AST) -> Iterator[tuple[int, str]]:
    """Yield each string with its line. A field of an f-string becomes one word."""
    if isinstance(node, ast.JoinedStr):
        parts = (str(part.value) if isinstance(part, ast.Constant) else FIELD for part in node.values)
        yield node.lineno, "".join(parts)
    elif isinstance(node, ast.Constant) and isinstance(node.value, str):
        yield node.lineno, node.value
    else:
        for child in ast.iter_child_nodes(node):
            yield from strings(child)


def hints() -> Iterator[tuple[str, str]]:
    for package in PACKAGES:
        for path in sorted((ROOT / package).rglob("*.py")):
            source = path.read_text()
            if "`shoal" in source:
                for line, text in strings(ast.parse(source)):
                    for command in COMMAND.findall(text):
                        yield f"{path.relative_to(ROOT)}:{line}", " ".join(command.split())


def mistakes(command: str) -> list[str]:
    """A sentence may leave out a flag's value, or the rest by "…". A field may stand for a subcommand."""
    if command in WITH_FLAGS_IN_FIELDS:
        return []
    typed = re.sub(r"[][]", "", command)
    excused = rf"requires an argument|there is no ({FIELD}|[A-Z]*…)$"
    return [each for each in complaints(typed) if not re.search(excused, each)]


def test_each_suggested_command_exists_with_its_flags_and_arguments() -> None:
    commands = list(hints())
    wrong = [f"{place}: {c}" for place, command in commands for c in mistakes(command)]
    assert len(commands) > 100
    assert not wrong, "\n".join(wrong)


def test_an_argument_too_many_is_noticed() -> None:
    [(_, text)] = strings(ast.parse('f"`shoal release ls {stack}` says why"'))
    assert mistakes(COMMAND.findall(text)[0])
