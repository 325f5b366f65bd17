"""What `.dockerignore` leaves out."""

import pytest

from cluster.errors import InvalidArgument
from worker.build.syntax.patterns import Ignored, components, has_wildcards


@pytest.mark.parametrize(
    ("lines", "out", "kept"),
    [
        (["*", "!src", "src/*.o"], ["x", "src/a.o"], ["src", "src/a.c", "src/b/a.o"]),
        (["**/node_modules"], ["node_modules", "a/b/node_modules/x"], ["node_module", "a"]),
        (["/a/", "# no", "", "  b  "], ["a", "a/b", "b"], ["# no", "c/a"]),
        (["a/**", "!a/**/keep"], ["a/b", "a/b/c"], ["a", "a/b/c/keep"]),
        (["f?o", "x[a-c]", "y[^a]", r"\*z"], ["foo", "xb", "yb", "*z"], ["f/o", "xd", "ya", "az"]),
        (["docs", "!docs/README.md"], ["docs", "docs/x"], ["docs/README.md"]),
        (["**.log", "a**b", " #c"], ["x.log", "d/x.log", "ab", "ax/b", "#c"], ["axb"]),
        (["**/*.log", "!logs"], ["logs/x.log"], ["logs", "logs/x"]),
    ],
)
def test_the_last_rule_that_matches_decides(lines: list[str], out: list[str], kept: list[str]) -> None:
    ignored = Ignored(lines)
    assert [path for path in out if path not in ignored] == []
    assert [path for path in kept if path in ignored] == []


def test_a_pattern_that_can_not_be_read() -> None:
    with pytest.raises(InvalidArgument, match="] is missing"):
        Ignored(["a[b"])
    with pytest.raises(InvalidArgument, match="syntax error in pattern"):
        Ignored(["[z-a]"])


def test_wildcards_of_a_source() -> None:
    assert has_wildcards("a/*.c")
    assert not has_wildcards(r"a/\*.c")
    first, second = components("a*/[[]x].txt")
    assert first.fullmatch("ab")
    assert second.fullmatch("[x].txt")
