"""Programs are started through the C library as Python would start them."""

import pytest

from worker.runtime.spawn import run


def test_arguments_variables_and_streams_arrive() -> None:
    script = 'cat; echo lost; echo "$0|$1|$WORD" >&2; exit 3'
    assert run(["/bin/sh", "-c", script, "", "a ü"], {"WORD": "b=c", "PATH": "/bin"}) == (3, "|a ü|b=c")


def test_a_missing_program_is_named() -> None:
    with pytest.raises(FileNotFoundError, match="/no/such/program"):
        run(["/no/such/program"], {})


def test_no_argument_is_cut_short() -> None:
    with pytest.raises(ValueError, match="null byte"):
        run(["/bin/true", "a\0b"])
