"""Variables in Compose files."""

import pytest

from shoal.compose.syntax import environment
from shoal.compose.syntax.interpolation import Variables
from shoal.compose.syntax.node import ComposeError, Node, Remarks

_SET = {"A": "1", "EMPTY": "", "Other_2": "two"}


def _filled(text: str) -> tuple[str, list[str]]:
    remarks = Remarks()
    return Variables(_SET, remarks).fill(text, Node(text, "f", 3, "a.b")), list(remarks.warnings)


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("$A:${A}", "1:1"),
        ("$$A", "$A"),
        ("$$$A", "$1"),
        ("\\$$HOME", "\\$HOME"),
        ("${NO-d}${EMPTY-d}", "d"),
        ("${NO:-d}${EMPTY:-d}", "dd"),
        ("${NO:-a:b/c}", "a:b/c"),
        ("${NO:-admin:$$apr1$$x}", "admin:$$apr1$$x"),
        ("${other_2:-d}", "d"),
        ("$A-x", "1"),
        ("$NO:-x y", "x y"),
        ("${A:?needed}", "1"),
        ("{}", "{}"),
        ("${A:+yes}${NO:+yes}${EMPTY:+yes}${EMPTY+set}", "yesset"),
    ],
)
def test_forms(text: str, value: str) -> None:
    assert _filled(text) == (value, [])


@pytest.mark.parametrize(
    ("text", "value", "warning"),
    [
        ("${NO}x", "x", "the variable NO is not set: it counts as empty"),
        ("${NO:-${A}}", "${A}", "f:3: a.b: no variable is filled in within a default, as with docker"),
        ("${A:-${B:-c}}", "1}", "f:3: a.b: no variable is filled in within a default, as with docker"),
        ("${A:?set-it}", "it", "f:3: a.b: ${A:?set-it} has the default 'it', as with docker"),
        ("[ $? ] $A", "[ ? ] 1", "f:3: a.b: a $ that begins no variable is left out, as with docker"),
    ],
)
def test_what_docker_reads_oddly_is_read_so_and_told(text: str, value: str, warning: str) -> None:
    found, warnings = _filled(text)
    assert found == value
    assert [words.startswith(warning) for words in warnings] == [True]


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("${NO:?say it}", "required variable NO is missing a value: say it"),
        ("${EMPTY:?}", "required variable EMPTY is missing a value"),
        ("${NO?x}", "required variable NO is missing a value: x"),
        ("${", "invalid interpolation format '${': a ${ has no }"),
        ("$-", "invalid interpolation format '$-': write ${NAME}, and $$ for a dollar sign"),
        ("${A", "invalid interpolation format"),
        ("$", "invalid interpolation format"),
        ("$A $1", "invalid interpolation format"),
        ("${A!}", "invalid interpolation format"),
    ],
)
def test_mistakes(text: str, words: str) -> None:
    with pytest.raises(ComposeError) as caught:
        _filled(text)
    assert str(caught.value).startswith(f"f:3: a.b: {words}")


def test_the_file_beside_the_compose_file() -> None:
    text = (
        "# c\n\nA=1\nexport B='x y'\nC=\"q\"\nD=v # remark\nE\nF=a#b\n"
        'G="two\nlines\\n\\"three\\"" # remark\nH: h\n  I = i \nJ=\n'
    )
    text += "K=${A}-${HOST}-${NO}$A\nL='${A}'\n"
    assert environment.parse(text, "f", {"HOST": "h1"}) == {
        "A": "1", "B": "x y", "C": "q", "D": "v", "E": None, "F": "a#b", "G": 'two\nlines\n"three"',
        "H": "h", "I": "i", "J": "", "K": "1-h1-${NO}$A", "L": "${A}",
    }  # fmt: skip
