"""A failed test shows the value that was wrong."""

import ast
from pathlib import Path

import pytest

from tests.support.cluster import eventually

TESTS = Path(__file__).parents[2]
COMPUTED = ast.Compare | ast.BoolOp | ast.UnaryOp | ast.Call


def lines_that_hide_values(source):
    """Find assertions that would fail with no more than `(1, False) == (1, True)`."""
    for node in ast.walk(ast.parse(source)):
        match node:
            case ast.Assert(ast.Compare(ast.Tuple(actual), [ast.Eq()], [ast.Tuple(expected)])):
                for value, wanted in zip(actual, expected, strict=False):
                    if isinstance(value, COMPUTED) and ast.unparse(wanted) in ("True", "False"):
                        yield node.lineno


def test_a_condition_inside_a_tuple_is_found():
    source = "assert (code, task.ready) == (1, True)\nassert (code, 'full' in error) == (1, True)"
    assert list(lines_that_hide_values(source)) == [2]


def test_no_assertion_hides_a_value_in_a_tuple():
    sources = {path: text for path in TESTS.rglob("*.py") if ") == (" in (text := path.read_text())}
    found = [f"{path}:{line}" for path, text in sources.items() for line in lines_that_hide_values(text)]
    assert found == [], "give each condition an assertion of its own"


def test_a_wait_that_fails_shows_what_its_condition_saw():
    def tasks(service):
        return {"web": ["running"], "db": ["running", "failed"]}[service]

    def count(service):
        return len(tasks(service))

    with pytest.raises(AssertionError) as failure:
        eventually("one task each", lambda: all(count(name) == 1 for name in ("web", "db")), seconds=0)
    assert str(failure.value).splitlines()[1:] == ["  count() returned 1", "  count() returned 2"]
