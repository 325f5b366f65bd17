"""Whole numbers and booleans, wherever they are written: flags, files, options, queries."""

from contextlib import suppress

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from cluster.errors import InvalidArgument
from cluster.values.booleans import truth, yes_or_no
from cluster.values.quantities import whole
from manager.settings import parse_settings
from shoal.daemon.settings.kinds import Number, Switch

quick = settings(max_examples=300, deadline=None)
MOST = (1 << 63) - 1
# https://pkg.go.dev/strconv#ParseBool
GO = {
    **dict.fromkeys(("1", "t", "T", "true", "TRUE", "True"), True),
    **dict.fromkeys(("0", "f", "F", "false", "FALSE", "False"), False),
}


@quick
@given(st.integers(0, 1 << 70), st.integers(0, 1 << 70), st.integers(0, 30))
def test_a_number_within_its_bound(value: int, most: int, zeros: int) -> None:
    text = "0" * zeros + str(value)
    assert whole(text, most) == (value if value <= most and len(str(value)) <= 20 else None)
    assert Number().given([f"-{text}"]) == (-value if value <= MOST else f"-{text}")


@pytest.mark.parametrize("text", ["", "-1", "+1", "1.0", " 1", "1_000", "²", "٣", "１", "9" * 5000])
def test_what_is_no_number(text: str) -> None:
    assert whole(text) is None


@quick
@given(st.sampled_from(sorted(GO)) | st.text(max_size=5))
def test_booleans_are_those_of_go(text: str) -> None:
    found: bool | None = None
    with suppress(InvalidArgument):
        found = truth(text)
    assert found == GO.get(text)
    assert Switch().given([text]) == GO.get(text, text)


@quick
@given(st.sampled_from(["y", "n", "Yes", "NO", "on", "oFF", *GO]) | st.text(max_size=5))
def test_words_of_yaml_say_it_too(text: str) -> None:
    """https://yaml.org/type/bool.html"""
    words = {"y": True, "yes": True, "on": True, "n": False, "no": False, "off": False}
    assert yes_or_no(text) == {**words, **{word.lower(): value for word, value in GO.items()}}.get(
        text.lower()
    )


@pytest.mark.parametrize("address", ["", "192.0.2.1", "192.0.2.1:", ":2377", "192.0.2.1:0", "192.0.2.1:²"])
def test_a_manager_is_told_addresses_with_ports(address: str) -> None:
    place = ["--node-id", "n", "--state-dir", "/s", "--socket", "/s/x"]
    assert parse_settings([*place, "--listen", "[2001:db8::1]:2377"]).listen == "[2001:db8::1]:2377"
    with pytest.raises(SystemExit):
        parse_settings([*place, "--listen", address])
