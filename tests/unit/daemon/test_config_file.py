"""The configuration file's text: every value has its line."""

import json
from collections.abc import Iterator
from typing import Any

from hypothesis import given
from hypothesis import strategies as st

from shoal.daemon.settings.kinds import Place
from shoal.daemon.settings.loading import parse

_TEXT = st.text(st.sampled_from('ab"\\{}[],: \n\té'), max_size=4)
_VALUES = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False, allow_infinity=False) | _TEXT,
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(_TEXT, inner, max_size=3),
    max_leaves=12,
)


def places(value: Any, place: Place = ()) -> Iterator[Place]:
    """Of every key and item, in the order of the text."""
    inner = value.items() if isinstance(value, dict) else enumerate(value) if isinstance(value, list) else ()
    for name, each in inner:
        yield (*place, name)
        yield from places(each, (*place, name))


@given(st.dictionaries(_TEXT, _VALUES, max_size=4), st.sampled_from([None, 1]))
def test_every_value_has_its_line(values: dict[str, Any], indent: int | None) -> None:
    found = parse(json.dumps(values, indent=indent).encode(), "f")
    assert found.values == values
    assert list(found.lines) == list(places(values))
    assert found.twice == []
    lines = list(found.lines.values())
    assert lines == sorted(lines)
    assert indent is not None or set(lines) <= {1}


def test_of_a_key_that_comes_twice_the_last_one_holds() -> None:
    found = parse(b'{\n"a": 1,\n"b": [1,\n2],\n"a": 3}', "f.json")
    assert (found.values["a"], found.twice) == (3, [("a",)])
    assert found.where(("a",)) == "f.json:5: a"
    assert found.where(("b", 1)) == "f.json:4: b[1]"
    assert found.where(("b", 1, "missing")) == "f.json:4: b[1].missing"
