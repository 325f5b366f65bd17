"""Reading a Dockerfile's text."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.errors import InvalidArgument
from worker.build.syntax.dockerfile import Dockerfile, Instruction, inline, read, trigger


def only(text: str) -> Instruction:
    (instruction,) = read(text).instructions
    return instruction


def test_lines_that_go_on_with_comments_and_gaps_between_them() -> None:
    text = "\n".join(
        (
            "# a comment",
            "",
            "run  one && \\",
            "    # why",
            "",
            "  two && \\  ",
            "three",
            "CMD x \\\\",
            "USER me \\",
        )
    )
    assert [(each.name, each.text, each.line) for each in read(text).instructions] == [
        ("RUN", "one &&   two && three", 3),
        ("CMD", "x \\\\", 8),
        ("USER", "me", 9),
    ]


def test_the_escape_character_is_the_files_own() -> None:
    found = read("# syntax=docker/dockerfile:1\n# escape=`\nRUN dir c:\\ && `\n  next\n")
    assert found == Dockerfile((Instruction("RUN", "dir c:\\ &&   next", 3, "RUN dir c:\\ &&   next"),), "`")


@pytest.mark.parametrize(
    ("text", "where", "why"),
    [
        ("FROM x\nRNU y", 2, "unknown instruction: RNU"),
        ("FROM x\nCOPY --form=a b c", 2, "unknown flag: --form"),
        ("# escape=x\nFROM y", 1, "invalid escape token"),
        ("# escape=`\n# Escape=`\nFROM y", 2, "only one escape"),
        ("FROM x\n\nRUN <<EOF\na", 3, "unterminated heredoc EOF"),
    ],
)
def test_mistakes_name_their_line(text: str, where: int, why: str) -> None:
    with pytest.raises(InvalidArgument, match=f"dockerfile parse error on line {where}: {why}"):
        read(text)


def test_an_empty_file_is_refused() -> None:
    with pytest.raises(InvalidArgument, match="no instructions"):
        read("# nothing\n\n")


def test_flags_stand_before_the_rest() -> None:
    found = only("COPY --chown=1:2 --exclude='a b' --exclude=c --link --parents=false -- --x /y")
    assert found.text == "--x /y"
    assert (found.flag("chown"), found.values("exclude")) == ("1:2", ("a b", "c"))
    assert found.switched("link") is True
    assert found.switched("parents", default=True) is False
    with pytest.raises(InvalidArgument, match="expecting boolean value for flag link, not: yes"):
        only("COPY --link=yes a b").switched("link")


def test_heredocs() -> None:
    text = (
        'COPY <<one <<-\'two\' /x/\n$A\n\tone\none\n\tb\n\ttwo\nRUN [ -f x ] && cat <<E\nE\nRUN ["a", "<<b"]'
    )
    copy, run, listed = read(text).instructions
    one, two = copy.heredocs
    assert (one.text, one.expands) == ("$A\n\tone\n", True)
    assert (two.text, two.raw, two.expands) == ("b\n", "\tb\n", False)
    assert inline("<<-'two'", copy.heredocs) == two
    assert inline("two", copy.heredocs) is None
    assert [each.raw for each in run.heredocs] == [""]
    assert listed.heredocs == ()


def test_a_trigger_is_one_instruction() -> None:
    kept = only("ONBUILD RUN <<EOF\nhi\nEOF")
    assert kept.heredocs[0].text == "hi\n"
    assert trigger("RUN <<EOF\nhi\nEOF", 7).line == 7
    with pytest.raises(InvalidArgument, match="line 7: ONBUILD wants one"):
        trigger("RUN a\nRUN b", 7)


@given(st.text(st.sampled_from("RUN COPY\\\n \"'<#EOF`-=$"), max_size=60))
def test_any_text_is_read_or_refused(text: str) -> None:
    try:
        found = read(f"FROM x\n{text}")
    except InvalidArgument:
        return
    assert found.instructions[0] == Instruction("FROM", "x", 1, "FROM x")
