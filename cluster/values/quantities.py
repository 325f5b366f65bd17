"""Parses durations, sizes and CPUs into the Engine API's integers.

Everything that a user writes comes through here: flags, files, daemon.json, options and labels. What is taken
is what docker's flags take: time.ParseDuration of Go, RAMInBytes and FromHumanSize of docker/go-units, and
ParseCPUs of docker/cli's opts.
"""

import re
from contextlib import suppress
from fractions import Fraction
from functools import lru_cache

from cluster.errors import InvalidArgument
from cluster.seams import SECOND

_MAX_INT64 = (1 << 63) - 1

_DURATION_UNITS = {
    "ns": 1,
    "us": 10**3,
    "µs": 10**3,  # the micro sign
    "μs": 10**3,  # the Greek letter
    "ms": 10**6,
    "s": 10**9,
    "m": 60 * 10**9,
    "h": 3600 * 10**9,
}
_DURATION_PART = re.compile(rf"(?=\.?[0-9])([0-9]*)(?:\.([0-9]*))?({'|'.join(_DURATION_UNITS)})")
_DURATION = re.compile(rf"\+?(?:{_DURATION_PART.pattern})+")
_DAY = 24 * _DURATION_UNITS["h"]
_LIFETIME = re.compile(r"(?:([0-9]{1,9})d)?(.*)")

_NUMBER = r"[0-9]+(?:_[0-9]+)*"
_DECIMAL = rf"(?:{_NUMBER}(?:\.(?:{_NUMBER})?)?|\.{_NUMBER})(?:[eE][+-]?[0-9]{{1,3}})?"
_SIZE = re.compile(rf"(\+?{_DECIMAL}) ?(?:b|([kmgtp])(?:i?b)?)?", re.IGNORECASE | re.ASCII)
_CPUS = re.compile(rf"\+?(?:{_DECIMAL}|{_NUMBER}/{_NUMBER})")


def whole(text: str, most: int = _MAX_INT64) -> int | None:
    """Parse plain digits as a number from 0 to `most`. Return None for all else; the caller reports it."""
    digits = text.lstrip("0") or text[-1:]
    if not (text.isascii() and text.isdigit() and len(digits) <= 20 and int(digits) <= most):
        return None
    return int(digits)


@lru_cache(1000)
def duration(text: str) -> int:
    """Parse a Go duration into nanoseconds: `1m30s`, `.5s`, `1.5h`, `0`. Units are lower case.

    Raises:
        InvalidArgument: it is none, or negative, which means nothing anywhere.
    """
    if text in ("0", "+0", "-0"):
        return 0
    total = 0
    if _DURATION.fullmatch(text):
        for whole, decimals, unit in _DURATION_PART.findall(text):
            try:
                total += int(f"{whole}{decimals}") * _DURATION_UNITS[unit] // 10 ** len(decimals)
            except ValueError as error:  # Python bounds the digits of a number
                raise InvalidArgument(f"{text!r} is no duration: it has too many digits") from error
    elif text[:1] == "-" and _DURATION.fullmatch(text[1:]):
        raise InvalidArgument(f"{text!r} is no duration here: it can't be negative")
    else:
        raise InvalidArgument(f"{text!r} is no duration: write for example 500ms, 10s or 1m30s")
    if total > _MAX_INT64:
        raise InvalidArgument(f"{text!r} is no duration: the longest is 2562047h")
    return total


def duration_text(nanoseconds: int) -> str:
    """Format a duration as Go writes it (time.Duration.String): `1h0m0s`, `1.5s`, `20ms`, `0s`."""
    if nanoseconds < 10**9:
        unit = next((each for each in ("ms", "µs", "ns") if nanoseconds >= _DURATION_UNITS[each]), "s")
        return f"{_decimal(nanoseconds, _DURATION_UNITS[unit])}{unit}"
    minutes, left = divmod(nanoseconds, _DURATION_UNITS["m"])
    hours, minutes = divmod(minutes, 60)
    before = f"{hours}h{minutes}m" if hours else f"{minutes}m" if minutes else ""
    return f"{before}{_decimal(left, _DURATION_UNITS['s'])}s"


def lifetime(text: str) -> int:
    """Parse a duration that may begin with days into nanoseconds: `7d`, `1d12h`, `90m`.

    Raises:
        InvalidArgument: it is none, or not from a second to 366 days.
    """
    match, total = _LIFETIME.fullmatch(text), 0
    with suppress(InvalidArgument):
        total = int(match[1] or 0) * _DAY + duration(match[2] or "0") if match else 0
    if not 10**9 <= total <= 366 * _DAY:
        raise InvalidArgument(f"{text!r} is no duration from 1s to 366d: write for example 7d, 36h or 1d12h")
    return total


def lifetime_text(nanoseconds: int) -> str:
    """Format a duration as `lifetime` reads it: `7d`, `1d12h`, `1m30s`."""
    days, rest = divmod(nanoseconds, _DAY)
    return (f"{days}d" if days else "") + re.sub(r"(?<![0-9.])0[ms]", "", duration_text(rest))


def span(nanoseconds: int) -> str:
    """Format a duration in one unit: `0.4 s`, `12 s`, `5 min`, `3 h`, `2 days`."""
    seconds = max(0, nanoseconds) / SECOND
    if seconds < 10:
        return f"{seconds:.1f} s"
    if seconds < 120:
        return f"{seconds:.0f} s"
    if seconds < 2 * 3600:
        return f"{seconds / 60:.0f} min"
    if seconds < 48 * 3600:
        return f"{seconds / 3600:.0f} h"
    return f"{seconds / 86400:.0f} days"


def _decimal(value: int, unit: int) -> str:
    whole, rest = divmod(value, unit)
    return f"{whole}.{rest:0{len(str(unit)) - 1}}".rstrip("0").rstrip(".")


@lru_cache(1000)
def size(text: str, *, kilo: int = 1024) -> int:
    """Parse a size into bytes: `64m`, `.5g`, `10 MiB`, `512`, in any case.

    Args:
        kilo: 1024 as for memory, where 1k, 1kB and 1KiB are the same, or 1000 as for docker's log files.

    Raises:
        InvalidArgument: it is none, or negative.
    """
    match = _SIZE.fullmatch(text)
    if match is None:
        raise InvalidArgument(f"{text!r} is no size: write for example 64m, 1.5g or 512k")
    amount = float(match[1]) * kilo ** " kmgtp".index((match[2] or " ").lower())
    if amount > _MAX_INT64:
        raise InvalidArgument(f"{text!r} is no size: the largest is 8191p")
    return int(amount)


@lru_cache(1000)
def nano_cpus(text: str) -> int:
    """Parse CPUs into billionths of a CPU: `0.5`, `.5` and `1/2` are 500,000,000.

    Raises:
        InvalidArgument: it is no such number, or has more than nine decimals.
    """
    nanos = Fraction(-1)
    if _CPUS.fullmatch(text) and not re.search(r"/[0_]+$", text):
        nanos = Fraction(text) * 10**9
    if not 0 <= nanos <= _MAX_INT64:
        raise InvalidArgument(f"{text!r} is no number of CPUs: write for example 0.5 or 2")
    if nanos.denominator != 1:
        raise InvalidArgument(f"{text!r} is no number of CPUs: it is too precise, nine decimals count")
    return int(nanos)


def amount(count: int) -> str:
    """Format a number of bytes: `512 MiB`, `1.5 GiB`."""
    return f"{count / (1 << 30):.1f} GiB" if count >= 1 << 30 else f"{count / (1 << 20):.0f} MiB"
