"""Durations, sizes and CPUs: whatever docker's flags take means the same here."""

from contextlib import suppress
from decimal import Decimal
from fractions import Fraction

import pytest
from hypothesis import assume, given, settings
from hypothesis import strategies as st

from cluster.errors import InvalidArgument
from cluster.values.quantities import duration, duration_text, nano_cpus, size

MOST = (1 << 63) - 1
quick = settings(max_examples=300, deadline=None)
digits = st.text("0123456789", max_size=12)
numbers = st.tuples(digits, st.none() | digits).filter(lambda parts: parts[0] or parts[1])
"""Digits before and after a point, at least one on either side; None: no point."""
UNITS = {
    "ns": 1,
    "us": 10**3,
    "µs": 10**3,
    "μs": 10**3,
    "ms": 10**6,
    "s": 10**9,
    "m": 6 * 10**10,
    "h": 36 * 10**11,
}


def written(number: tuple[str, str | None]) -> str:
    whole, decimals = number
    return whole if decimals is None else f"{whole}.{decimals}"


def value(number: tuple[str, str | None]) -> Fraction:
    return Fraction(f"0{number[0]}.{number[1] or ''}0")


# What the docker CLI 29.7.2 sends for these.
@pytest.mark.parametrize(
    ("text", "nanoseconds"),
    [
        (".5s", 5 * 10**8),
        ("+5s", 5 * 10**9),
        ("1.5h", 5400 * 10**9),
        ("0", 0),
        ("-0", 0),
        ("00s", 0),
        ("1h30m", 5400 * 10**9),
        ("1m1m", 120 * 10**9),
        ("5.s", 5 * 10**9),
        ("1µs", 1000),
        ("0.0000000001s", 0),
        ("0.1234567891234567891234h", 444444440844),
        ("2562047h47m16.854775807s", MOST),
    ],
)
def test_durations(text: str, nanoseconds: int) -> None:
    assert duration(text) == nanoseconds


@pytest.mark.parametrize(
    "text",
    [
        "",
        "5",
        "s",
        ".s",
        "µs",
        "5 s",
        "1s ",
        "-1s",
        "5x",
        "1s2",
        "1H",
        "1d",
        "1e3s",
        "٣s",
        "2562047h47m16.854775808s",
    ],
)
def test_what_is_no_duration(text: str) -> None:
    with pytest.raises(InvalidArgument, match="no duration"):
        duration(text)


@quick
@given(
    st.sampled_from(["", "+"]),
    st.lists(st.tuples(numbers, st.sampled_from(sorted(UNITS))), min_size=1, max_size=4),
)
def test_a_duration_is_the_sum_of_its_parts(
    sign: str, parts: list[tuple[tuple[str, str | None], str]]
) -> None:
    expected = sum(int(value(number) * UNITS[unit]) for number, unit in parts)
    assume(expected <= MOST)
    assert duration(sign + "".join(written(number) + unit for number, unit in parts)) == expected


@pytest.mark.parametrize(
    ("text", "count"),
    [
        ("1_000", 1000),
        ("1e3k", 1024000),
        (".5g", 1 << 29),
        ("5.", 5),
        ("+5m", 5 << 20),
        ("10 MiB", 10 << 20),
        ("10MB", 10 << 20),
        ("10m", 10 << 20),
        ("10 ", 10),
        ("1.5", 1),
        ("7b", 7),
        ("0.1k", 102),
        ("8191p", 8191 << 50),
    ],
)
def test_sizes(text: str, count: int) -> None:
    assert size(text) == count


@pytest.mark.parametrize(
    "text", ["", "m", "1x", "-1m", "10  MB", " 10", "inf", "nan", "1Mi", "1ib", "1,5g", "１", "8192p"]
)
def test_what_is_no_size(text: str) -> None:
    with pytest.raises(InvalidArgument, match="no size"):
        size(text)


@quick
@given(
    numbers,
    st.sampled_from(["", " "]),
    st.sampled_from(["", *"kmgtp"]),
    st.sampled_from(["", "b", "ib"]),
    st.booleans(),
    st.sampled_from([1000, 1024]),
)
def test_a_size_is_a_number_of_units(
    number: tuple[str, str | None], blank: str, unit: str, end: str, upper: bool, kilo: int
) -> None:
    assume(unit or end != "ib")
    text = written(number) + blank + (unit + end).upper() if upper else written(number) + blank + unit + end
    # Sizes are read in floating point, as in Go.
    expected = float(written(number)) * kilo ** ("", *"kmgtp").index(unit)
    assume(expected <= MOST)
    assert size(text, kilo=kilo) == int(expected)


@pytest.mark.parametrize(
    ("text", "billionths"),
    [
        (".5", 5 * 10**8),
        ("1/2", 5 * 10**8),
        ("1e-1", 10**8),
        ("+1", 10**9),
        ("1.", 10**9),
        ("1_0", 10**10),
        ("9223372036.854775807", MOST),
    ],
)
def test_cpus(text: str, billionths: int) -> None:
    assert nano_cpus(text) == billionths


@pytest.mark.parametrize(
    "text",
    [
        "",
        "-1",
        "many",
        "NaN",
        "Infinity",
        " 1",
        "1/0",
        "1/-2",
        "1.5/2",
        "1/3",
        "0.0000000001",
        "1e999",
        "9223372037",
    ],
)
def test_what_is_no_number_of_cpus(text: str) -> None:
    with pytest.raises(InvalidArgument, match="no number of CPUs"):
        nano_cpus(text)


@quick
@given(st.integers(0, MOST))
def test_every_number_of_billionths_can_be_written(count: int) -> None:
    text = f"{Decimal(count).scaleb(-9):f}"
    assert nano_cpus(text) == nano_cpus(text.removeprefix("0")) == count


@quick
@given(st.text("0123456789.+-_/eE kKmMgGbBiIshnuµ", max_size=12) | st.text(max_size=8))
def test_any_text_is_read_or_refused(text: str) -> None:
    for read in (duration, size, nano_cpus):
        with suppress(InvalidArgument):
            assert 0 <= read(text) <= MOST


@given(st.integers(0, 10**15))
def test_a_duration_is_read_as_it_is_written(nanoseconds: int) -> None:
    assert duration(duration_text(nanoseconds)) == nanoseconds


@pytest.mark.parametrize(
    ("nanoseconds", "text"),
    [(0, "0s"), (3_600_000_000_000, "1h0m0s"), (90 * 10**9, "1m30s"), (1_500_000, "1.5ms"), (1, "1ns")],
)
def test_durations_are_written_as_go_does(nanoseconds: int, text: str) -> None:
    assert duration_text(nanoseconds) == text


@pytest.mark.parametrize("parse", [size, nano_cpus])
def test_a_long_number_with_a_wrong_end_is_refused_in_linear_time(parse) -> None:
    """A pattern that can split digits in two ways would take hours, and meet the tests' timeout."""
    with pytest.raises(InvalidArgument):
        parse("9" * 300_000 + "x")
