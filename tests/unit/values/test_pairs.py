"""KEY=VALUE lists and the comma-separated fields of flags."""

import csv
import io

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from cluster.errors import InvalidArgument
from cluster.values.pairs import fields, labels, pairs

quick = settings(max_examples=300, deadline=None)
keys = st.text("abcXYZ.-_/0", min_size=1, max_size=8)
values = st.text(st.characters(exclude_categories=["Cs", "Cc"]), max_size=12)


@quick
@given(st.dictionaries(keys, values))
def test_labels_keep_every_value(given_labels: dict[str, str]) -> None:
    assert labels([f"{key}={value}" for key, value in given_labels.items()], "--label") == given_labels


@quick
@given(st.lists(st.tuples(keys, st.none() | values), min_size=1))
def test_fields_may_hold_anything_in_quotes(given_fields: list[tuple[str, str | None]]) -> None:
    line = io.StringIO()
    csv.writer(line, lineterminator="").writerow(
        key if value is None else f"{key}={value}" for key, value in given_fields
    )
    assert fields(line.getvalue(), "--mount") == [(key.lower(), value) for key, value in given_fields]


def test_a_key_alone_and_a_key_twice() -> None:
    assert pairs(["a", "b=", "c=1=2", "c=3"], "--opt") == {"a": "", "b": "", "c": "3"}


@pytest.mark.parametrize("text", ["=1", "", " =1", "two words=1", "a\tb"])
def test_what_is_no_label(text: str) -> None:
    with pytest.raises(InvalidArgument, match="--label"):
        labels([text], "--label")


@pytest.mark.parametrize("text", ["", 'a="b', "a,,b", '"a'])
def test_what_are_no_fields(text: str) -> None:
    with pytest.raises(InvalidArgument, match="--mount"):
        fields(text, "--mount")
