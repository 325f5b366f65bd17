"""docs/how-to/disasters.md has no procedure and no command that no test types."""

import ast
import re
from pathlib import Path

import pytest

from tests.apps.real.disasters import page, procedures
from tests.manual.blocks import ROOT

SOURCE = Path(procedures.__file__)
NEED_SEVERAL_HOSTS = {procedures.INTRODUCTION, procedures.HOST, procedures.QUORUM}
TYPED_ELSEWHERE = {
    # The real applications have no replicated volumes and no autolock, and must never start empty.
    "shoal volume failover --force NAME": "tests/apps/test_failover.py",
    "shoal volume acknowledge NAME": "tests/apps/failover.py",
    "shoal volume abandon --node host3 NAME": "tests/apps/test_postgres_ha.py",
    "docker swarm unlock-key": "tests/playground/test_autolock.py",
    "docker node update --label-add KEY=VALUE NODE": "tests/unit/advice/test_rejoined_node.py",
    "shoal service explain": "tests/unit/advice/test_newest_copy.py",
}


def calls_from(test_module: str) -> list[ast.Call]:
    """Return the calls in a test module, and in all procedures that it reaches."""
    statements = ast.parse(SOURCE.read_text()).body
    unvisited = {each.name: each for each in statements if isinstance(each, ast.FunctionDef)}
    pending: list[ast.AST] = [ast.parse(SOURCE.with_name(test_module).read_text())]
    calls = []
    while pending:
        for call in (node for node in ast.walk(pending.pop()) if isinstance(node, ast.Call)):
            calls.append(call)
            if function := unvisited.pop(called(call), None):
                pending.append(function)
    return calls


def called(call: ast.Call) -> str:
    return ast.unparse(call.func).removeprefix("procedures.")


def function_of(heading: str) -> str:
    if heading == procedures.INTRODUCTION:
        return procedures.health.__name__
    return re.sub(r"[^\w ]", "", heading.lower()).replace(" ", "_")


@pytest.mark.parametrize(
    ("module", "exempt"), [("test_one_host.py", NEED_SEVERAL_HOSTS), ("test_three_hosts.py", set())]
)
def test_each_section_is_followed(module: str, exempt: set[str]) -> None:
    wanted = {function_of(heading) for heading in page.sections().keys() - exempt}
    assert wanted - set(map(called, calls_from(module))) == set(), f"write it in {SOURCE.name}, and call it"


def test_each_command_is_typed() -> None:
    untyped = page.sections()
    for call in calls_from("test_three_hosts.py"):
        if called(call) == "command":
            heading = getattr(procedures, ast.unparse(call.args[0]))
            untyped[heading].remove(page.command(heading, ast.literal_eval(call.args[1])))
    assert {each for commands in untyped.values() for each in commands} == TYPED_ELSEWHERE.keys()


@pytest.mark.parametrize(("command", "module"), TYPED_ELSEWHERE.items())
def test_the_other_commands_are_in_their_tests(command: str, module: str) -> None:
    _, noun, verb, *_ = command.split()
    assert re.search(rf"{noun}\W+{verb}", (ROOT / module).read_text())
